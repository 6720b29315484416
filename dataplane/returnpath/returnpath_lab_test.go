//go:build lab

package returnpath

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/dataplane/netfilter"
	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

const (
	entries = 3
	timeout = time.Minute
)

// site is a task and some entry nodes on one bridge. Each entry node routes for a client of its own, and all of these
// have the same addresses. So the task gets the same packets as from one client that calls all nodes.
type site struct {
	*testing.T
	dir string
	six bool
}

func (s site) task() string        { return s.dir + "/task" }
func (s site) entry(i int) string  { return fmt.Sprint(s.dir, "/entry", i) }
func (s site) client(i int) string { return fmt.Sprint(s.dir, "/client", i) }

func (s site) addrs() (task, client netip.Addr) {
	if s.six {
		return netip.MustParseAddr("fd00::5"), netip.MustParseAddr("2001:db8::1")
	}
	return netip.MustParseAddr("10.0.0.5"), netip.MustParseAddr("198.18.0.1")
}

func (s site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s site) sh(namespace, script string, args ...any) (out []byte) {
	s.Helper()
	script = fmt.Sprintf(script, args...)
	if err := netns.Do(namespace, func() (err error) {
		out, err = exec.Command("sh", "-ec", script).CombinedOutput()
		return err
	}); err != nil {
		s.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

func newSite(t *testing.T) site {
	need.Feature(t, "netns", netns.WithTemporary(func(string) error { return nil }))
	need.Feature(t, "fast-path", Probe())
	s := site{T: t, dir: t.TempDir()}
	create := func(path string) string {
		s.must(netns.Create(path))
		t.Cleanup(func() { s.must(netns.Delete(path)) })
		s.sh(path, `ip link set lo up; sysctl -qw net.ipv6.conf.default.accept_dad=0 net.ipv4.conf.all.rp_filter=0 \
			net.ipv4.conf.default.rp_filter=0`)
		return path
	}
	bridge := create(s.dir + "/bridge")
	s.sh(bridge, `ip link add br0 up type bridge
		ip link add task master br0 up type veth peer name eth0 address 02:42:0a:00:00:05 netns %s`, create(s.task()))
	s.sh(s.task(), `ip link set eth0 up; ip addr add 10.0.0.5/24 dev eth0; ip addr add fd00::5/64 dev eth0
		sysctl -qw net.ipv4.tcp_fwmark_accept=1 net.ipv4.fwmark_reflect=1 net.ipv6.fwmark_reflect=1
		for via in 10.0.0.99 fd00::99; do
			ip neigh add $via lladdr 02:42:a9:fe:40:00 dev eth0; ip route add default via $via table 8300
		done
		for family in -4 -6; do ip $family rule add fwmark %#x/%#x table 8300; done`,
		netfilter.MarkReply, netfilter.MarkReplyMask&^netfilter.MarkPortChoice)
	for i := 1; i <= entries; i++ {
		s.sh(bridge, "ip link add e%d master br0 up type veth peer name eth0 address 02:42:a9:fe:40:0%[1]d netns %s",
			i, create(s.entry(i)))
		s.sh(s.entry(i), `ip link add lan up type veth peer name eth0 netns %s; ip link set eth0 up
			sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
			ip addr add 10.0.0.10%d/24 dev eth0; ip addr add fd00::10%[2]d/64 dev eth0
			ip addr add 198.18.0.9/24 dev lan; ip addr add 2001:db8::9/64 dev lan`, create(s.client(i)), i)
		s.sh(s.client(i), `ip link set eth0 up; ip addr add 198.18.0.1/24 dev eth0; ip addr add 2001:db8::1/64 dev eth0
			ip route add default via 198.18.0.9; ip route add default via 2001:db8::9`)
	}
	s.must(Apply(s.task(), "eth0", true))
	var l net.Listener
	s.must(netns.Do(s.task(), func() (err error) { l, err = net.Listen("tcp", "[::]:80"); return err }))
	t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go converse(c)
		}
	}()
	return s
}

// converse answers each line with the client that the task sees. After "bye" it closes first, and after "echo" it sends
// everything back.
func converse(c net.Conn) {
	defer c.Close()
	lines := bufio.NewReader(c)
	for line, err := lines.ReadString('\n'); err == nil && line != "bye\n"; line, err = lines.ReadString('\n') {
		if fmt.Fprintln(c, c.RemoteAddr()); line == "echo\n" {
			_, _ = io.Copy(c, lines) // the client notices what is lost
		}
	}
}

// dial connects from a port of the client, through an entry node.
func (s site) dial(entry int, from, to uint16, multipath bool) (c net.Conn, err error) {
	task, client := s.addrs()
	d := net.Dialer{Timeout: timeout, LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(client, from)),
		Control: func(_, _ string, raw syscall.RawConn) error {
			return raw.Control(func(fd uintptr) {
				_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)
			})
		}}
	d.SetMultipathTCP(multipath)
	err = netns.Do(s.client(entry), func() (err error) {
		c, err = d.Dial("tcp", netip.AddrPortFrom(task, to).String())
		return err
	})
	if err == nil {
		s.Cleanup(func() { c.Close() })
		err = c.SetDeadline(time.Now().Add(timeout))
	}
	return c, err
}

func (s site) open(entry int, from uint16) net.Conn {
	s.Helper()
	c, err := s.dial(entry, from, 80, false)
	s.must(err)
	return c
}

// say sends a line, and returns the port by which the task knows the client.
func (s site) say(c net.Conn, line string) uint16 {
	s.Helper()
	s.must(c.SetDeadline(time.Now().Add(timeout))) // commands in between take long in an emulated machine
	fmt.Fprintln(c, line)
	answer, err := bufio.NewReader(c).ReadString('\n')
	s.must(err)
	seen, err := netip.ParseAddrPort(strings.TrimSpace(answer))
	if _, client := s.addrs(); err != nil || seen.Addr() != client {
		s.Fatalf("the task sees %q", answer)
	}
	return seen.Port()
}

// end has the task close a connection first, so that it keeps the socket for a minute.
func (s site) end(c net.Conn) {
	s.Helper()
	fmt.Fprintln(c, "bye")
	_, err := io.ReadAll(c)
	s.must(errors.Join(err, c.Close()))
}

func (s site) echo(c net.Conn) {
	s.Helper()
	s.say(c, "echo")
	want := make([]byte, 1<<17)
	rand.Read(want)
	go c.Write(want) // the reader notices what is lost
	got := make([]byte, len(want))
	if _, err := io.ReadFull(c, got); err != nil || !bytes.Equal(got, want) {
		s.Errorf("other bytes come back: %v", err)
	}
}

// openAll connects from one port through all entry nodes. The task must know the first connection by that port, and
// each by a port of its own that stays the same.
func (s site) openAll(from uint16) (open []net.Conn) {
	s.Helper()
	seen := map[uint16]bool{}
	for entry := 1; entry <= entries; entry++ {
		open = append(open, s.open(entry, from))
		for _, c := range open {
			seen[s.say(c, "?")] = true
		}
		if !seen[from] || len(seen) != len(open) {
			s.Fatalf("the task knows %d connections from port %d by %v", len(open), from, seen)
		}
	}
	return open
}

func TestLabReturnPath(t *testing.T) {
	s := newSite(t)
	for _, test := range []struct {
		name string
		run  func(site)
	}{
		{"one port", onePort}, {"closed connections", closedConnections}, {"refused", refused},
		{"multipath", multipath}, {"SYN cookies", cookies}, {"small MTU", smallMTU}, {"checksums", checksums},
		{"only answers", onlyAnswers},
	} {
		t.Run(test.name+"/IPv4", func(t *testing.T) { test.run(site{t, s.dir, false}) })
		t.Run(test.name+"/IPv6", func(t *testing.T) { test.run(site{t, s.dir, true}) })
	}
	if flows, err := netfilter.Flows(s.task()); err != nil || len(flows) > 0 {
		t.Errorf("the task's namespace tracks %v, %v", flows, err)
	}
}

// onePort: a connection keeps its other port when the first one goes, also if a client then comes from that very port.
func onePort(s site) {
	open := s.openAll(40000)
	other := s.say(open[1], "?")
	s.must(errors.Join(open[0].(*net.TCPConn).SetLinger(0), open[0].Close()))
	late := s.open(2, other)
	if s.say(late, "?") == other || s.say(open[1], "?") != other {
		s.Errorf("port %d has changed its connection", other)
	}
	if got := s.say(s.open(1, 40000), "?"); got != 40000 {
		s.Errorf("the task sees port %d although the client's own is free", got)
	}
}

// closedConnections: a socket in TIME-WAIT keeps its port from the connections through other nodes only.
func closedConnections(s site) {
	ports := map[int]uint16{}
	for range 3 {
		for entry := 1; entry <= entries; entry++ {
			c := s.open(entry, 40001)
			port := s.say(c, "?")
			if before, known := ports[entry]; known && port != before || (port == 40001) != (entry == 1) {
				s.Errorf("through node %d the task sees port %d, before %v", entry, port, ports)
			}
			ports[entry] = port
			s.end(c)
		}
	}
}

func refused(s site) {
	for entry := 1; entry <= entries; entry++ {
		if _, err := s.dial(entry, 40002, 81, false); !errors.Is(err, unix.ECONNREFUSED) {
			s.Errorf("a port at which nothing listens, through node %d: %v", entry, err)
		}
	}
}

// multipath: the socket of a Go server takes MPTCP, and keeps the mark with it.
func multipath(s site) {
	for entry := 1; entry <= entries; entry++ {
		c, err := s.dial(entry, 40003, 80, true)
		s.must(err)
		s.echo(c)
	}
}

// cookies: under a flood a connection has no socket until its handshake is over.
func cookies(s site) {
	s.sh(s.task(), "sysctl -qw net.ipv4.tcp_syncookies=2")
	defer s.sh(s.task(), "sysctl -qw net.ipv4.tcp_syncookies=1")
	s.openAll(40004)
}

// smallMTU: a router's error finds the connection that has another port.
func smallMTU(s site) {
	_, client := s.addrs()
	open := s.openAll(40005)
	s.sh(s.entry(2), "ip route add %s dev lan mtu lock 1300", client)
	s.must(errors.Join(open[0].(*net.TCPConn).SetLinger(0), open[0].Close()))
	s.sh(s.task(), "ethtool -K eth0 tso off gso off") // or else the router gets the segments joined
	s.echo(open[1])
	s.sh(s.entry(2), "ip route del %s dev lan", client)
}

// checksums: without offloads each receiver verifies them.
func checksums(s site) {
	s.sh(s.task(), "ethtool -K eth0 tx off rx off")
	s.sh(s.client(2), "ethtool -K eth0 tx off rx off")
	s.echo(s.openAll(40006)[1])
}

// onlyAnswers: nothing arrives that the task sends of its own accord, even if it knows the hardware address.
func onlyAnswers(s site) {
	to := netip.MustParseAddrPort(map[bool]string{false: "10.0.0.101:7", true: "[fd00::101]:7"}[s.six])
	var l net.PacketConn
	s.must(netns.Do(s.entry(1), func() (err error) { l, err = net.ListenPacket("udp", to.String()); return err }))
	defer l.Close()
	s.sh(s.task(), "ip neigh replace %s lladdr 02:42:a9:fe:40:01 dev eth0", to.Addr())
	for _, attached := range []bool{true, false} {
		s.must(Apply(s.task(), "eth0", attached))
		c, err := netns.Dial(s.Context(), s.task(), "udp", to.String())
		s.must(err)
		fmt.Fprint(c, attached)
		c.Close()
	}
	b := make([]byte, 16)
	s.must(l.SetReadDeadline(time.Now().Add(timeout)))
	if n, _, err := l.ReadFrom(b); err != nil || string(b[:n]) != "false" {
		s.Errorf("the first datagram that arrives says %q, %v", b[:n], err)
	}
	for _, want := range []int{1, 0} {
		if differences, err := Differences(s.task(), "eth0", true); err != nil || len(differences) != want {
			s.Errorf("differences %q, %v; want %d", differences, err, want)
		}
		s.must(Apply(s.task(), "eth0", true))
	}
}
