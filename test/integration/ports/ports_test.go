//go:build lab

package ports

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"shoal/control/api/labels"
	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/overlay/endpoint"
	"shoal/overlay/netns"
)

var (
	protocols = []string{"tcp", "udp"}
	all       = []string{"beside", "far", "near"}
)

// TestLabConnections is about connections that the programs decide about, and those that they must leave to the kernel.
func TestLabConnections(t *testing.T) {
	n := newNode(t)
	n.each("past the packet filter", pastFilter)
	n.each("transfer", transfer)
	n.each("hashes", hashes)
	n.each("shares", shares)
	n.each("sticky", sticky)
	n.each("host mode", hostMode)
	n.each("one port of a client", onePort)
	n.each("chosen addresses", chosenAddresses)
	n.each("masqueraded", masqueraded)
	n.each("a task goes", taskGoes)
	n.run("one task for another", replaced)
	n.each("small MTU", smallMTU)
	n.each("unanswered SYN", unansweredSYN)
	n.each("reused port", reusedPort)
	n.run("checksums", func(n node) { // without offloads each receiver verifies them
		n.sh("", "ethtool -K up0 tx off")
		n.sh(n.lan, "ethtool -K br0 tx off")
		for task := range homes {
			n.sh(n.space(task), "ethtool -K eth0 tx off")
		}
		n.each("past the packet filter", pastFilter)
	})
}

// pastFilter: no packet of a short connection reaches the host's stack, the task sees the client, and connection
// tracking knows the connection and its end.
func pastFilter(n node, six bool) {
	const port, times = 8080, 5
	for _, task := range []string{"near", "far"} {
		n.publish([]string{task}, nil, port)
		packets := n.watch(port)
		for _, protocol := range protocols {
			from := newClient(six)
			began := time.Now()
			for i := range uint16(times) {
				from := netip.AddrPortFrom(from.Addr(), 2000+i)
				if got := n.ask(protocol, from, at(six, port)); got != (answer{task, from}) {
					n.Errorf("%s from %s: %v answers", protocol, from, got)
				}
			}
			// On a busy machine a connection may last so long that the kernel gets one of its segments.
			if seen, may := packets(), int(time.Since(began)/(2*time.Second)); seen > may {
				n.Errorf("%s to %s: the packet filter saw %d packets", protocol, task, seen)
			}
			for _, namespace := range []string{"", n.mesh()} {
				if got := n.flowsFrom(namespace, from.Addr()); len(got) != times {
					n.Errorf("%s to %s: namespace %q tracks %v", protocol, task, namespace, got)
				}
			}
			n.eventually("the connections have ended", func() error {
				for _, f := range n.flowsFrom(n.mesh(), from.Addr()) {
					if protocol == "tcp" && !f.Ended {
						return fmt.Errorf("%+v", f)
					}
				}
				return nil
			})
		}
	}
}

func (n node) flowsFrom(namespace string, client netip.Addr) []netfilter.Tracked {
	n.Helper()
	flows, err := netfilter.Flows(namespace)
	n.must(err)
	return slices.DeleteFunc(flows, func(f netfilter.Tracked) bool { return f.Source.Addr() != client })
}

// transfer: segments that the kernel has joined arrive whole, in both directions, and are counted.
func transfer(n node, six bool) {
	const port = 8081
	for _, task := range []string{"near", "far"} {
		n.publish([]string{task}, nil, port)
		n.echo(n.open("tcp", newClient(six), at(six, port)), 1<<20)
		traffic, err := n.programs.Traffic()
		n.must(err)
		var in, out uint64
		for _, t := range traffic {
			backend := t.Backend.Addr()
			if t.PublishedPort == port && slices.Contains(addrsOf(task), backend) && backend.Is6() == six {
				in, out = t.BytesIn, t.BytesOut
			}
		}
		if in < 1<<19 || out < 1<<19 {
			n.Errorf("%s: the programs have carried %d bytes there and %d back", task, in, out)
		}
	}
}

// echo sends so many bytes and closes its half. All must come back.
func (n node) echo(c client, size int) {
	n.Helper()
	n.say(c, "echo")
	want := make([]byte, size)
	rand.Read(want)
	n.must(c.SetDeadline(time.Now().Add(4 * patient())))
	sent := make(chan error, 1)
	go func() {
		_, err := c.Write(want)
		sent <- errors.Join(err, c.Conn.(*net.TCPConn).CloseWrite())
	}()
	got, err := io.ReadAll(c.lines)
	if err = errors.Join(err, <-sent); err != nil || !bytes.Equal(got, want) {
		n.Errorf("%d of %d bytes came back: %v", len(got), size, err)
	}
}

// marks is a rule for which the kernel decides about all new connections.
var marks = nftChain("inet", forward, "ct state new meta mark set 0")

// hashes: a client gets the same task from the programs as from the balancer.
func hashes(n node, six bool) {
	const port = 8082
	for _, algorithm := range []string{"sh", "mh"} {
		n.publish(all, map[string]string{labels.Algorithm: algorithm}, port)
		packets, chosen := n.watch(port), map[netip.AddrPort]string{}
		for range 12 {
			from := newClient(six)
			chosen[from] = n.ask("udp", from, at(six, port)).task
		}
		if seen := packets(); seen > 0 || len(slices.Compact(slices.Sorted(maps.Values(chosen)))) < 2 {
			n.Errorf("%s: the packet filter saw %d packets, and the programs chose %v", algorithm, seen, chosen)
		}
		n.changeRules("%s", marks)
		for from, want := range chosen {
			if got := n.ask("tcp", from, at(six, port)).task; got != want {
				n.Errorf("%s: %s gets %s from the programs, and %s from the kernel", algorithm, from.Addr(), want, got)
			}
		}
		if packets() == 0 {
			n.Errorf("%s: the balancer has not chosen", algorithm)
		}
		n.changeRules("nft delete table inet x")
	}
}

// shares: the programs give tasks the shares that the labels say.
func shares(n node, six bool) {
	const port = 8083
	for _, row := range []struct {
		labels map[string]string
		want   map[string]int
	}{
		{nil, map[string]int{"near": 4, "beside": 4, "far": 4}},
		{map[string]string{labels.Algorithm: "wrr", labels.Weight: "h2=4"},
			map[string]int{"near": 2, "beside": 2, "far": 8}},
		{map[string]string{labels.Prefer: "local"}, map[string]int{"near": 6, "beside": 6}},
	} {
		n.publish(all, row.labels, port)
		packets, got, from := n.watch(port), map[string]int{}, newClient(six).Addr()
		for i := range uint16(12) {
			got[n.ask("udp", netip.AddrPortFrom(from, 2000+i), at(six, port)).task]++
		}
		if !maps.Equal(got, row.want) {
			n.Errorf("%v: %v", row.labels, got)
		}
		if seen := packets(); seen > 0 {
			n.Errorf("%v: the packet filter saw %d packets", row.labels, seen)
		}
	}
}

// sticky: the balancer chooses a client's task, and the programs repeat that: while the task takes new connections, and
// for so short a time that the balancer does not forget the client.
func sticky(n node, six bool) {
	const port = 8091
	n.publish(all, map[string]string{labels.Sticky: "168h"}, port)
	packets, from := n.watch(port), netip.AddrPortFrom(newClient(six).Addr(), 2000)
	ask := func(protocol string) string {
		from = netip.AddrPortFrom(from.Addr(), from.Port()+1)
		return n.ask(protocol, from, at(six, port)).task
	}
	for _, protocol := range protocols {
		first := ask(protocol)
		for i := range len(all) {
			if again := ask(protocol); again != first {
				n.Errorf("%s: a client gets %s and then %s", protocol, first, again)
			} else if flows := n.flowsAt(from); protocol == "tcp" && (len(flows) != 1 || !flows[0].Unseen) {
				n.Errorf("the programs have not opened connection %d: %+v", i+2, flows)
			}
		}
	}
	first := ask("udp")
	if packets(); ask("udp") != first || packets() > 0 {
		n.Errorf("the programs do not repeat the choice of %s", first)
	}
	n.setTask(first, service, endpoint.Draining)
	n.sync()
	if next := ask("udp"); next == first || ask("udp") != next {
		n.Errorf("%s drains, and its client gets %s", first, next)
	}
	n.publish(all, map[string]string{labels.Sticky: "10s"}, port)
	packets()
	n.eventually("with a shorter time the balancer sees the client again", func() error {
		ask("udp")
		if packets() == 0 {
			return errors.New("the programs still repeat its choice")
		}
		return nil
	})
}

func (n node) flowsAt(client netip.AddrPort) []netfilter.Tracked {
	return slices.DeleteFunc(n.flowsFrom(n.mesh(), client.Addr()),
		func(f netfilter.Tracked) bool { return f.Source != client })
}

// onePort: a client uses one port for several connections to the same task at once, and again when they are closed.
func onePort(n node, six bool) {
	const port, other = 8084, 8085
	n.publish([]string{"far"}, nil, port, other)
	for _, protocol := range protocols {
		from := netip.AddrPortFrom(newClient(six).Addr(), 2000)
		var open []client
		seen := map[netip.AddrPort]bool{}
		for _, to := range []netip.AddrPort{at(six, port), at(six, other), netip.AddrPortFrom(second[six], port)} {
			open = append(open, n.open(protocol, from, to))
			for _, c := range open {
				a := n.say(c, "?")
				if seen[a.client] = true; a.client.Addr() != from.Addr() {
					n.Errorf("%s: the task sees %s", protocol, a.client)
				}
			}
		}
		if len(seen) != len(open) || !seen[from] {
			n.Errorf("%s: the task sees %v", protocol, seen)
		}
	}
	n.publish(all, nil, port)
	packets, from, tasks := n.watch(port), netip.AddrPortFrom(newClient(six).Addr(), 2000), map[string]bool{}
	began := time.Now()
	for range 2 * len(all) {
		c := n.open("tcp", from, at(six, port))
		tasks[n.say(c, "?").task] = true
		n.must(errors.Join(c.Conn.(*net.TCPConn).SetLinger(0), c.Close())) // a reset frees the port at once
	}
	if seen := packets(); len(tasks) != len(all) || seen > int(time.Since(began)/(2*time.Second)) {
		n.Errorf("a port that is used again leads to %v, and the packet filter saw %d packets", tasks, seen)
	}
}

// chosenAddresses: a port is not open at other addresses of the host than its label says, nor at those of other hosts.
func chosenAddresses(n node, six bool) {
	const port = 8086
	n.publish([]string{"near"}, map[string]string{labels.Publish: second[six].String()}, port)
	packets := n.watch(port)
	n.ask("udp", newClient(six), netip.AddrPortFrom(second[six], port))
	if seen := packets(); seen > 0 {
		n.Errorf("the packet filter saw %d packets", seen)
	}
	a, err := askOnce(n.lan, "tcp", newClient(six), at(six, port), patient())
	if !errors.Is(err, syscall.ECONNREFUSED) {
		n.Errorf("at another address: %v, %v", a, err)
	}
	n.publish([]string{"near"}, nil, port)
	behind := map[bool]string{false: "203.0.113.1", true: "2001:db8:2::1"}[six]
	n.sh(n.lan, "ip route add %s via %s", behind, own[six])
	to := netip.AddrPortFrom(netip.MustParseAddr(behind), port)
	if a, err := askOnce(n.lan, "udp", newClient(six), to, brief()); err == nil {
		n.Errorf("%v answers for an address behind the host", a)
	}
}

// masqueraded: clients that a task could not answer by their own address get the balancer's. Such are tasks that call a
// port of their own node, and hosts with an address of the ingress network. A task of another node comes as its host.
func masqueraded(n node, six bool) {
	const port = 8087
	for _, task := range []string{"near", "far"} {
		n.publish([]string{task}, nil, port)
		for _, from := range []string{"near", "beside", "far"} {
			if a, err := askOnce(n.space(from), "tcp", netip.AddrPort{}, at(six, port), patient()); err != nil {
				n.Errorf("%s asks %s: %v, %v", from, task, a, err)
			}
		}
	}
	alike := netip.MustParseAddr(map[bool]string{false: "10.0.0.200", true: "fd00::200"}[six])
	n.sh(n.lan, "ip route add local %s dev lo", alike)
	packets := n.watch(port)
	if _, _ = askOnce(n.lan, "udp", netip.AddrPortFrom(alike, 0), at(six, port), brief()); packets() == 0 {
		n.Errorf("the task gets a datagram from %s as it is", alike)
	}
	n.publish([]string{"far"}, map[string]string{labels.Source: "nat"}, port)
	from := newClient(six)
	c := n.open("tcp", from, at(six, port))
	if a := n.say(c, "?"); a.client.Addr() == from.Addr() {
		n.Errorf("the task sees %s in spite of the label", a.client)
	}
	n.echo(c, 1<<16)
}

// taskGoes: a draining task keeps its connections and gets no new one. Those to a task that is gone are cut.
func taskGoes(n node, six bool) {
	const port = 8088
	n.publish([]string{"far"}, nil, port)
	c := n.open("tcp", newClient(six), at(six, port))
	silent := newClient(six)
	idle := n.open("tcp", silent, at(six, port))
	n.say(c, "?")
	n.say(idle, "?")
	n.setTask("near", service, endpoint.Ready)
	n.setTask("far", service, endpoint.Draining)
	n.sync()
	for range 3 {
		if old, fresh := n.say(c, "?"), n.ask("tcp", newClient(six), at(six, port)); old.task != "far" ||
			fresh.task != "near" {
			n.Errorf("the open connection has %s, a new one %s", old.task, fresh.task)
		}
	}
	n.publish([]string{"near"}, nil, port)
	if a, err := c.ask("?"); !errors.Is(err, syscall.ECONNRESET) {
		n.Errorf("the connection to the task that is gone: %v, %v", a, err)
	}
	n.must(idle.Close())
	n.eventually("the host does not remember a connection for days that was cut and closed", func() error {
		if flows := n.flowsFrom("", silent.Addr()); len(flows) > 0 && flows[0].Unseen {
			return fmt.Errorf("%+v", flows)
		}
		return nil
	})
	n.publish(nil, nil, port)
	a, err := askOnce(n.lan, "tcp", newClient(six), at(six, port), patient())
	if !errors.Is(err, syscall.ECONNREFUSED) {
		n.Errorf("without tasks: %v, %v", a, err)
	}
}

// replaced: whenever the balancer changes, and cuts the connections to all tasks that it does not have, the programs
// open none to these.
func replaced(n node) {
	const port = 8090
	n.publish([]string{"beside", "far"}, nil, port)
	var changes atomic.Int32
	from := netip.AddrPortFrom(newClient(false).Addr(), 2000)
	check := func(d lb.Desired) {
		changes.Add(1)
		for range 4 {
			from = netip.AddrPortFrom(from.Addr(), from.Port()+1) // a repeated port would continue an old flow
			a, err := askOnce(n.lan, "udp", from, at(false, port), patient())
			is := func(b lb.Backend) bool { return b.Task == a.task }
			if err != nil || !slices.ContainsFunc(d.Services[0].Backends, is) {
				n.Errorf("%v answers (%v), and the balancer is about to have %v", a, err, d.Services[0].Backends)
			}
		}
	}
	// One step must see both changes. Stopping the syncer could cancel a step, which ends the eBPF programs' lease.
	n.mu.Lock()
	n.setTask("far", "other", endpoint.Ready)
	n.setTask("near", service, endpoint.Ready)
	n.balancing.Store(&check)
	defer n.balancing.Store(nil)
	n.mu.Unlock()
	n.sync()
	if changes.Load() < 2 {
		n.Errorf("the balancer has changed %d times: one task should go before the other comes", changes.Load())
	}
}

// smallMTU: a router's error about a packet that is too large finds the task, and a route of the host with a small MTU
// lowers the size of segments.
func smallMTU(n node, six bool) {
	const port = 8089
	n.publish([]string{"far"}, nil, port)
	net, bits := map[bool]string{false: "203.0.113.", true: "2001:db8:3::"}[six], map[bool]int{false: 24, true: 64}[six]
	home := n.dir + "/home"
	n.must(netns.Create(home))
	defer func() { n.sh(n.lan, "ip link del home"); n.must(netns.Delete(home)) }()
	n.sh(n.lan, `ip link add home type veth peer name eth0 netns %[1]s; sysctl -qw net.ipv6.conf.home.accept_dad=0
		ip link set home up; ip addr add %[2]s9/%[3]d dev home
		ip route add %[2]s7 dev home mtu lock 1300`, home, net, bits)
	n.sh(home, `sysctl -qw net.ipv6.conf.eth0.accept_dad=0; ip link set eth0 up
		for i in 7 8; do ip addr add %[1]s$i/%[2]d dev eth0; done; ip route add default via %[1]s9`, net, bits)
	router := map[bool]string{false: "192.0.2.9", true: "2001:db8::9"}[six]
	n.sh("", "ip route add %s8 via %s mtu lock 1300", net, router)
	for _, last := range []string{"7", "8"} {
		c, err := dial(home, "tcp", netip.AddrPortFrom(netip.MustParseAddr(net+last), 0), at(six, port), patient())
		n.must(err)
		defer c.Close()
		if last == "8" {
			n.say(c, "?")
			if got := n.sh(home, "ss -tiH src [%s8]", net); !strings.Contains(got, " mss:12") {
				n.Errorf("the client may send segments that are too large: %s", got)
			}
		}
		n.echo(c, 1<<17)
	}
}
