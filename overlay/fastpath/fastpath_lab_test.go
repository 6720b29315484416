//go:build lab

package fastpath_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"shoal/overlay/fastpath"
	"shoal/overlay/netns"
	"shoal/overlay/rtnl"
	"shoal/overlay/vxlan"
	"shoal/test/framework/need"
)

// host is a node with two tasks on one network, in namespaces of its own.
type host struct {
	*testing.T
	noTCX      bool
	underlay   underlay
	broken     bool
	dir, space string
	number     int
	links      *rtnl.Kernel
	fast       *fastpath.Datapath
	desired    fastpath.Desired
}

func (h *host) must(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

// run runs a command in a namespace and returns its output.
func (h *host) run(namespace, command string, args ...any) string {
	h.Helper()
	out, err := exec.Command("nsenter", "--net="+namespace, "sh", "-c", fmt.Sprintf(command, args...)).CombinedOutput()
	if err != nil {
		h.Fatalf("%s: %v\n%s", fmt.Sprintf(command, args...), err, out)
	}
	return string(out)
}

func (h *host) create(path string) string {
	h.Helper()
	h.must(netns.Create(path))
	h.Cleanup(func() { h.must(netns.Delete(path)) })
	return path
}

func vtep(host int) netip.Addr { return netip.AddrFrom4([4]byte{10, 77, 8, byte(host)}) }

// underlay is the network between the hosts. Its MTU is just large enough for the overlay network.
type underlay struct {
	vtep    func(host int) netip.Addr
	options string // the rest of the command "ip addr add ADDRESS"
	mtu     int
}

var (
	underlay4 = underlay{vtep, "/24", mtu + 50}
	underlay6 = underlay{func(host int) netip.Addr { return netip.MustParseAddr(fmt.Sprint("fd00:77::", host)) },
		"/64 nodad", mtu + 70}
)

func addrs(host, task int) []netip.Addr {
	return []netip.Addr{netip.AddrFrom4([4]byte{10, 21, byte(host), byte(task)}),
		netip.MustParseAddr(fmt.Sprintf("fd00:21::%d:%d", host, task))}
}

func mac(host, task int) string { return fmt.Sprintf("02:42:0a:15:%02x:%02x", host, task) }

func (h *host) task(n int) string { return fmt.Sprintf("%s/task-%d", h.dir, n) }

const (
	mtu     = 1450
	network = "network"

	echoPort = 7
)

// pair returns two hosts whose tasks are connected. useEBPF selects the hosts that use the fast path.
func pair(t *testing.T, noTCX bool, useEBPF ...bool) []*host {
	return pairOn(t, underlay4, noTCX, useEBPF...)
}

func pairOn(t *testing.T, u underlay, noTCX bool, useEBPF ...bool) []*host {
	if os.Geteuid() != 0 {
		need.Feature(t, "netns", errors.New("not root"))
	}
	need.Feature(t, "fast-path", fastpath.Probe(t.Context()))
	dir := t.TempDir()
	var hosts []*host
	for i := range useEBPF {
		h := &host{T: t, noTCX: noTCX, underlay: u, dir: fmt.Sprintf("%s/h%d", dir, i+1), number: i + 1}
		h.space = h.create(h.dir + "/host")
		hosts = append(hosts, h)
	}
	hosts[0].run(hosts[0].space, "ip link add wire type veth peer name wire netns %s", hosts[1].space)
	for i, h := range hosts {
		h.run(h.space, "ip link set lo up; ip addr add %s%s dev wire; ip link set wire mtu %d up", u.vtep(h.number),
			u.options, u.mtu)
		h.connect(useEBPF[i])
		var err error
		h.links, err = rtnl.New(rtnl.Config{Host: h.space, Directory: h.dir})
		h.must(err)
		t.Cleanup(func() { h.links.Close() })
		h.fresh()
		h.apply()
	}
	t.Cleanup(func() {
		for _, h := range hosts {
			h.desired = fastpath.Desired{}
			h.apply()
			h.must(errors.Join(h.fast.Close(), fastpath.Remove(h.config())))
		}
	})
	return hosts
}

func (h *host) bpf() string { return filepath.Join(h.dir, "bpf") }

// fresh gives the host new programs, as a new process does.
func (h *host) fresh() {
	h.Helper()
	if h.fast != nil {
		h.must(h.fast.Close())
	}
	h.fast = fastpath.New(h.config())
}

func (h *host) config() fastpath.Config {
	return fastpath.Config{Dir: h.bpf(), Host: h.space, Links: breakable{h.links, &h.broken}, NoTCX: h.noTCX}
}

// breakable fails to find routes while broken is set.
type breakable struct {
	*rtnl.Kernel
	broken *bool
}

func (b breakable) RoutesTo(addrs []netip.Addr) (map[netip.Addr]vxlan.Underlay, error) {
	if *b.broken {
		return nil, errors.New("broken")
	}
	return b.Kernel.RoutesTo(addrs)
}

// attachModes contains the value of NoTCX for each method of attaching programs. Debian 12's kernel has no tcx.
var attachModes = map[string]bool{"tcx": false, "filters": true}

func forEachAttachMode(t *testing.T, test func(t *testing.T, noTCX bool)) {
	for name, noTCX := range attachModes {
		t.Run(name, func(t *testing.T) { test(t, noTCX) })
	}
}

// connect puts the host's tasks on a network with those of the other one.
func (h *host) connect(useEBPF bool) {
	vtep := h.underlay.vtep
	n := vxlan.Network{ID: network, Namespace: h.dir + "/net-network", VNI: 4101, Local: vtep(h.number), Port: 4789,
		MTU: mtu, Subnets: []netip.Prefix{netip.MustParsePrefix("10.21.0.0/16")}, FastPath: useEBPF}
	other := 3 - h.number
	h.desired = fastpath.Desired{Nodes: []netip.Addr{vtep(1), vtep(2)}}
	for task := 1; task <= 2; task++ {
		n.Peers = append(n.Peers, &vxlan.Peer{Addrs: addrs(other, task), MAC: mac(other, task), VTEP: vtep(other)})
		if path := h.task(task); !netns.Exists(path) {
			h.create(path)
		}
		own := addrs(h.number, task)
		h.desired.Sandboxes = append(h.desired.Sandboxes, vxlan.Sandbox{ID: fmt.Sprint("task", task),
			Namespace: h.task(task), Interfaces: []vxlan.Interface{{Name: "eth0", NetworkID: network,
				MAC: mac(h.number, task), MTU: mtu,
				Addrs: []netip.Prefix{netip.PrefixFrom(own[0], 16), netip.PrefixFrom(own[1], 64)}}}})
	}
	h.desired.Networks = []vxlan.Network{n}
}

// relink gives the host the links that are desired.
func (h *host) relink() {
	h.Helper()
	ctx := context.Background() // it also cleans up
	actual, err := h.links.Read(ctx, h.desired.Desired)
	h.must(err)
	h.must(h.links.Apply(ctx, vxlan.Plan(h.desired.Desired, actual)))
}

// apply makes the kernel what is desired, links first. Doing it again changes nothing.
func (h *host) apply() []string {
	h.Helper()
	h.relink()
	ctx := context.Background() // it also cleans up
	changes, err := h.fast.Apply(ctx, h.desired, true)
	h.must(err)
	again, err := h.fast.Apply(ctx, h.desired, true)
	if h.must(err); len(again) > 0 {
		h.Errorf("applied again: %q", again)
	}
	if !h.fast.Intact(true) {
		h.Error("Intact reports a difference immediately after Apply")
	}
	return changes
}

// tunnelled returns how many packets the host's VXLAN device has sent and received.
func (h *host) tunnelled() string {
	h.Helper()
	return h.run(h.desired.Networks[0].Namespace, "awk '/vx4101/ {print $3, $11}' /proc/net/dev")
}

// tunnels asks a task at an address, and reports whether packets took the VXLAN device of h.
func (h *host) tunnels(client *host, at netip.AddrPort) bool {
	h.Helper()
	before := h.tunnelled()
	h.must(ask(client.task(1), at, 100))
	return h.tunnelled() != before
}

// receive makes a program in a task accept one connection and answer with the number of bytes that it got.
func (h *host) receive(namespace string, at netip.AddrPort) {
	h.Helper()
	var l net.Listener
	h.must(netns.Do(namespace, func() (err error) { l, err = net.Listen("tcp", at.String()); return err }))
	h.Cleanup(func() { l.Close() })
	go func() {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		n, _ := io.Copy(io.Discard, conn)
		fmt.Fprint(conn, n)
	}()
}

// send sends size bytes from a task and returns the answer.
func (h *host) send(namespace string, to netip.AddrPort, size int) string {
	h.Helper()
	var conn net.Conn
	h.must(netns.Do(namespace, func() (err error) {
		conn, err = net.DialTimeout("tcp", to.String(), 5*time.Second)
		return err
	}))
	defer conn.Close()
	h.must(conn.SetDeadline(time.Now().Add(10 * time.Second)))
	_, err := conn.Write(make([]byte, size))
	h.must(errors.Join(err, conn.(*net.TCPConn).CloseWrite()))
	answer, err := io.ReadAll(conn)
	h.must(err)
	return string(answer)
}

// echo makes a program in a task send each datagram back.
func (h *host) echo(namespace string, at netip.AddrPort) {
	h.Helper()
	var p net.PacketConn
	h.must(netns.Do(namespace, func() (err error) { p, err = net.ListenPacket("udp", at.String()); return err }))
	h.Cleanup(func() { p.Close() })
	go func() {
		b := make([]byte, 1<<16)
		for {
			n, from, err := p.ReadFrom(b)
			if err != nil {
				return
			}
			_, _ = p.WriteTo(b[:n], from) // the client notices what is lost
		}
	}()
}

// ask sends one datagram of size bytes and waits for its echo. It may not be fragmented.
func ask(namespace string, to netip.AddrPort, size int) error {
	var conn net.Conn
	err := netns.Do(namespace, func() (err error) { conn, err = net.Dial("udp", to.String()); return err })
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(2 * time.Second)); err != nil {
		return err
	}
	if _, err := conn.Write(make([]byte, size)); err != nil {
		return err
	}
	if n, err := conn.Read(make([]byte, 1<<16)); err != nil || n != size {
		return fmt.Errorf("%d of %d bytes came back: %w", n, size, err)
	}
	return nil
}

// meets waits until a task has found its neighbour. On links that are new, the kernel may lose its first questions.
func (h *host) meets(namespace string, to netip.AddrPort) {
	h.Helper()
	deadline := time.Now().Add(20 * time.Second)
	for err := errors.New("not asked"); err != nil; {
		if err = ask(namespace, to, 1); err != nil && time.Now().After(deadline) {
			h.Fatal(err)
		}
	}
}

// answering returns two hosts with programs, and where a task of the second one answers the first one's tasks.
func answering(t *testing.T, noTCX bool) (h []*host, at netip.AddrPort) {
	t.Helper()
	h, at = pair(t, noTCX, true, true), netip.AddrPortFrom(addrs(2, 1)[0], echoPort)
	h[1].echo(h[1].task(1), at)
	h[0].meets(h[0].task(1), at)
	return h, at
}

const bulk = 1 << 20 // bytes: the kernel sends segments of up to 64 KiB

// talk sends packets of all sizes from a task to another one, over both address families.
func talk(from *host, client string, to *host, task int) {
	from.Helper()
	for i, addr := range addrs(to.number, task) {
		headers := []int{28, 48}[i]
		for _, size := range []int{8, mtu - headers} {
			if err := ask(client, netip.AddrPortFrom(addr, echoPort), size); err != nil {
				from.Errorf("%d bytes to %s: %v", size, addr, err)
			}
		}
		at := netip.AddrPortFrom(addr, 7000)
		to.receive(to.task(task), at)
		if got := from.send(client, at, bulk); got != fmt.Sprint(bulk) {
			from.Errorf("%s received %s of %d bytes", at, got, bulk)
		}
	}
}

// Tasks on one host and on two hosts exchange packets. If both hosts use eBPF, no packet takes the VXLAN device.
func TestLabTrafficBypassesVXLANDevice(t *testing.T) { forEachAttachMode(t, testFrames) }

func testFrames(t *testing.T, noTCX bool) {
	for name, programs := range map[string][]bool{
		"programs at both": {true, true}, "one sends with programs": {true, false},
		"one receives with programs": {false, true},
	} {
		t.Run(name, func(t *testing.T) {
			h := pair(t, noTCX, programs...)
			for _, to := range h {
				for _, addr := range addrs(to.number, 2) {
					to.echo(to.task(2), netip.AddrPortFrom(addr, echoPort))
					h[0].meets(h[0].task(1), netip.AddrPortFrom(addr, echoPort))
				}
			}
			before := h[0].tunnelled()
			talk(h[0], h[0].task(1), h[1], 2)
			if after := h[0].tunnelled(); !noTCX && (before == after) != (programs[0] && programs[1]) {
				t.Errorf("packets through the VXLAN device: %s, then %s", before, after)
			}
			talk(h[0], h[0].task(1), h[0], 2)
		})
	}
}

// A new process adopts the programs while one task continuously queries another task.
func TestLabRestartLosesNoPackets(t *testing.T) { forEachAttachMode(t, testNewProcess) }

func testNewProcess(t *testing.T, noTCX bool) {
	h, at := answering(t, noTCX)
	stop, done := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			select {
			case <-stop:
				done <- nil
				return
			default:
				if err := ask(h[0].task(1), at, 100); err != nil {
					done <- err
					return
				}
			}
		}
	}()
	for range 5 {
		for _, host := range h {
			host.fresh()
			// An entry that is removed only briefly loses a frame too rarely for the client to notice.
			if changes, err := host.fast.Differences(t.Context(), host.desired); len(changes) > 0 || err != nil {
				t.Errorf("a new process would first change %q: %v", changes, err)
			}
			if changes := host.apply(); len(changes) > 0 {
				t.Errorf("a new process changed %q", changes)
			}
		}
	}
	close(stop)
	h[0].must(<-done)
}

// Apply restores the pins, map entries and attachments that were removed externally.
func TestLabRepairsDrift(t *testing.T) { forEachAttachMode(t, testHeals) }

func testHeals(t *testing.T, noTCX bool) {
	h, at := answering(t, noTCX)
	pins := h[0].bpf() + "/7/"
	for what, damage := range map[string]func(){
		"the shortcut": func() { h[0].run(h[0].space, "ip link del %s", vxlan.TransitPort(network)) },
		"a pin":        func() { h[0].run(h[0].space, "rm %sfrom_wire_*", pins) },
		"a map's pin":  func() { h[0].run(h[0].space, "rm %sways", pins) },
		"an entry": func() {
			m, err := ebpf.LoadPinnedMap(pins+"hosts", nil)
			h[0].must(err)
			defer m.Close()
			h[0].must(m.Delete(vtep(2).AsSlice()))
		},
	} {
		damage()
		if h[0].fast.Intact(true) {
			t.Errorf("Intact does not notice that %s is gone", what)
		}
		if len(h[0].apply()) == 0 {
			t.Errorf("nobody noticed that %s is gone", what)
		}
		h[0].must(ask(h[0].task(1), at, 100))
		if h[0].tunnels(h[0], at) {
			t.Errorf("%s is gone, and packets take the VXLAN device", what)
		}
	}
	left, err := os.ReadDir(pins)
	want := 23 + 4 + 1 // maps; two tasks, both ends of the transit veth, the NIC
	if noTCX {
		want = 23 + 1
	}
	if h[0].must(err); len(left) != want {
		t.Errorf("pins: %v", left)
	}
}

// Datagrams from outside the cluster must reach the VXLAN device, because the firewall filters them there.
func TestLabUnknownVTEPUsesSlowPath(t *testing.T) { forEachAttachMode(t, testStranger) }

func testStranger(t *testing.T, noTCX bool) {
	h, at := answering(t, noTCX)
	h[1].desired.Nodes = []netip.Addr{vtep(2)}
	h[1].apply()
	// there is no firewall in this test
	if !h[1].tunnels(h[0], at) {
		t.Error("packets of a stranger do not take the VXLAN device")
	}
}

// Neighbor discovery must use the bridge, whose filter checks the claimed address.
func TestLabNeighborDiscoveryUsesBridge(t *testing.T) { forEachAttachMode(t, testNeighbors) }

func testNeighbors(t *testing.T, noTCX bool) {
	h := pair(t, noTCX, true, true)
	to := addrs(2, 1)[1]
	at := netip.AddrPortFrom(to, echoPort)
	h[1].echo(h[1].task(1), at)
	h[0].meets(h[0].task(1), at)
	before := h[0].tunnelled()
	h[0].must(netns.Do(h[0].task(1), func() error {
		c, err := net.Dial("ip6:ipv6-icmp", to.String())
		if err != nil {
			return err
		}
		defer c.Close()
		const advertisement = 136
		_, err = c.Write(append([]byte{advertisement, 0, 0, 0, 0x20, 0, 0, 0}, addrs(2, 2)[1].AsSlice()...))
		return err
	}))
	if after := h[0].tunnelled(); before == after {
		t.Errorf("an advertisement for another task's address went past the bridge")
	}
}

// The route to another node moves to another NIC. Frames follow it without a call of Apply.
func TestLabFollowsRouteChange(t *testing.T) { forEachAttachMode(t, testRoutes) }

func testRoutes(t *testing.T, noTCX bool) {
	h, at := answering(t, noTCX)
	h[0].run(h[0].space, "ip link add wire2 type veth peer name wire2 netns %s", h[1].space)
	for i, one := range h {
		one.run(one.space, "sysctl -qw net.ipv4.conf.all.forwarding=1; ip link set wire2 up; "+
			"ip route add %s dev wire2 src %s", vtep(2-i), vtep(i+1))
	}
	h[0].run(h[0].space, "ip link set wire down")
	h[0].meets(h[0].task(1), at) // eBPF caches a next hop for a second
	if h[0].fast.Intact(true) {
		t.Error("Intact does not notice the new route")
	}
}

// After a failed Apply, the programs must not keep forwarding with outdated maps.
func TestLabErrorFallsBackToSlowPath(t *testing.T) { forEachAttachMode(t, testInDoubt) }

func testInDoubt(t *testing.T, noTCX bool) {
	h, at := answering(t, noTCX)
	h[0].broken = true
	if _, err := h[0].fast.Apply(t.Context(), h[0].desired, true); err == nil || errors.Is(err, fastpath.ErrStuck) {
		t.Errorf("got %v", err)
	}
	if !h[0].tunnels(h[0], at) {
		t.Error("frames still go past the VXLAN device")
	}
	h[0].broken = false
	h[0].apply()
	if h[0].tunnels(h[0], at) {
		t.Error("frames still take the VXLAN device")
	}
}

// A new process cannot use the pinned maps. The attached programs must not keep forwarding with those maps.
func TestLabIncompatibleMapsFallBackToSlowPath(t *testing.T) { forEachAttachMode(t, testForeignMaps) }

func testForeignMaps(t *testing.T, noTCX bool) {
	h, at := answering(t, noTCX)
	pin := h[0].bpf() + "/7/hosts"
	h[0].must(os.Remove(pin))
	other, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 4, MaxEntries: 1})
	h[0].must(err)
	defer other.Close()
	h[0].must(other.Pin(pin))
	h[0].fresh()
	if _, err := h[0].fast.Apply(t.Context(), h[0].desired, true); err == nil || errors.Is(err, fastpath.ErrStuck) {
		t.Errorf("got %v", err)
	}
	if !h[0].tunnels(h[0], at) {
		t.Error("frames still go past the VXLAN device")
	}
	h[0].must(h[0].fast.Attach(t.Context())) // there is nothing to attach
	h[0].apply()
}

// A network is re-created with the same link indexes. No frame may be lost before the programs are attached.
func TestLabRecreatedNetworkWorksBeforeAttach(t *testing.T) { forEachAttachMode(t, testLateLinks) }

func testLateLinks(t *testing.T, noTCX bool) {
	h, at := answering(t, noTCX)

	desired := h[1].desired
	for _, d := range []fastpath.Desired{{Nodes: desired.Nodes}, desired} {
		h[1].desired = d
		h[1].relink()
		_, err := h[1].fast.Apply(t.Context(), d, false)
		h[1].must(err)
	}
	h[0].meets(h[0].task(1), at)
	if !h[1].tunnels(h[0], at) {
		t.Error("frames go past the VXLAN device before programs are there")
	}
	if differences, err := h[1].fast.Differences(t.Context(), desired); err != nil || len(differences) > 0 {
		t.Errorf("%q (%v) although nobody has changed anything", differences, err)
	}
	h[1].must(h[1].fast.Attach(t.Context()))
	if h[1].tunnels(h[0], at) {
		t.Error("packets take the VXLAN device")
	}
}

func TestLabIncrementalPeerUpdateMatchesFullApply(t *testing.T) {
	h := pair(t, false, true, true)[0]
	third := &vxlan.Peer{Addrs: addrs(2, 3), MAC: mac(2, 3), VTEP: vtep(2)}
	first := h.desired.Networks[0].Peers
	unreachable := &vxlan.Peer{Addrs: addrs(2, 4), MAC: mac(2, 4), VTEP: netip.MustParseAddr("192.0.2.9")}
	for _, step := range []struct {
		what  string
		peers []*vxlan.Peer
	}{
		{"a task comes", []*vxlan.Peer{first[0], first[1], third}},
		{"one goes", []*vxlan.Peer{first[1], third}},
		{"one comes that no route leads to", []*vxlan.Peer{first[1], third, unreachable}},
		{"one goes where no route leads", []*vxlan.Peer{first[1],
			{Addrs: third.Addrs, MAC: third.MAC, VTEP: unreachable.VTEP}, unreachable}},
		{"one comes back", []*vxlan.Peer{first[1], third}},
		{"a task of this host appears there", []*vxlan.Peer{
			{Addrs: addrs(1, 1), MAC: mac(1, 1), VTEP: vtep(2)}, first[1]}},
		{"and is here again", first},
		{"all go", nil},
	} {
		d := h.desired
		d.Networks = slices.Clone(d.Networks)
		d.Networks[0].Peers = step.peers
		_, err := h.fast.Apply(t.Context(), d, false)
		h.must(err)
		if differences, err := h.fast.Differences(t.Context(), d); err != nil || len(differences) > 0 {
			t.Errorf("%s: %q (%v)", step.what, differences, err)
		}
	}
}
