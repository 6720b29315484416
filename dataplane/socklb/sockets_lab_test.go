//go:build lab

package socklb

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/nft"
	"shoal/overlay/bpffs"
	"shoal/overlay/netns"
	"shoal/overlay/netns/netnstest"
	"shoal/test/framework/need"
)

// The backends are on the loopback link. Packets to the IPv4 frontend go there too, where nobody has that address.
var (
	frontend4, frontend6 = netip.MustParseAddr("10.9.0.100"), netip.MustParseAddr("fd09::100")
	backend4, backend6   = netip.MustParseAddr("10.9.0.11"), netip.MustParseAddr("fd09::11")
)

const servedPort = 80

// newNamespace returns a namespace with two backends, which answer each datagram with itself, and a driver that
// balances there.
func newNamespace(t *testing.T) (ns string, d *Driver) {
	t.Helper()
	need.Feature(t, "socket-hooks", Probe(t.Context()))
	ns = filepath.Join(t.TempDir(), "ns")
	if err := netns.Create(ns); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := netns.Delete(ns); err != nil {
			t.Error(err)
		}
	})
	err := netns.Do(ns, func() error {
		return exec.Command("sh", "-ec", `ip link set lo up; ip addr add 10.9.0.11/32 dev lo
			ip addr add fd09::11/128 dev lo nodad; ip route add 10.9.0.0/24 dev lo src 10.9.0.11`).Run()
	})
	if err != nil {
		t.Fatal(err)
	}
	p, err := netnstest.ListenPacket(t.Context(), ns, "udp", "[::]:80")
	if err != nil {
		t.Fatal(err)
	}
	l, err := netns.Listen(t.Context(), ns, "tcp", "[::]:80")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close(); l.Close() })
	go func() {
		b := make([]byte, 64)
		for {
			n, from, err := p.ReadFrom(b)
			if err != nil {
				return
			}
			p.WriteTo(b[:n], from)
		}
	}()
	d = newDriver(t)
	balance(t, d, ns)
	return ns, d
}

func balance(t *testing.T, d lb.Driver, ns string) {
	t.Helper()
	if _, err := d.Apply(t.Context(), lb.Desired{Namespace: ns, FromSockets: true, Services: []*lb.Service{
		{Frontend: lb.Frontend{Addr: frontend4}, Backends: []lb.Backend{{Addr: backend4}}},
		{Frontend: lb.Frontend{Addr: frontend6}, Backends: []lb.Backend{{Addr: backend6}}},
	}}); err != nil {
		t.Fatal(err)
	}
}

// TestLabPeerAddresses checks that programs see the frontend as their peer, on sockets of both families.
func TestLabPeerAddresses(t *testing.T) {
	ns, _ := newNamespace(t)
	mapped := netip.AddrFrom16(frontend4.As16())
	for _, tt := range []struct {
		name   string
		family int
		to     netip.Addr
	}{{"IPv4", unix.AF_INET, frontend4}, {"IPv6", unix.AF_INET6, frontend6},
		{"IPv4 on a socket of IPv6", unix.AF_INET6, mapped}} {
		t.Run(tt.name, func(t *testing.T) {
			for _, kind := range []int{unix.SOCK_STREAM, unix.SOCK_DGRAM} {
				fd := open(t, ns, tt.family, kind)
				if err := unix.Connect(fd, sockaddr(tt.family, tt.to)); err != nil {
					t.Fatal(err)
				}
				if got, err := unix.Getpeername(fd); err != nil || addrOf(got) != tt.to {
					t.Errorf("socket type %d: the peer is %v, %v; want %s", kind, addrOf(got), err, tt.to)
				}
			}
			fd := open(t, ns, tt.family, unix.SOCK_DGRAM)
			for range 3 {
				if err := unix.Sendto(fd, []byte("?"), 0, sockaddr(tt.family, tt.to)); err != nil {
					t.Fatal(err)
				}
				if _, from, err := receive(fd, make([]byte, 8)); err != nil || addrOf(from) != tt.to {
					t.Errorf("the answer comes from %v, %v; want %s", addrOf(from), err, tt.to)
				}
			}
		})
	}
}

// open opens a socket in the namespace.
func open(t *testing.T, ns string, family, kind int) (fd int) {
	t.Helper()
	err := netns.Do(ns, func() (err error) {
		fd, err = unix.Socket(family, kind|unix.SOCK_CLOEXEC, 0)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(fd) })
	return fd
}

func receive(fd int, b []byte) (n int, from unix.Sockaddr, err error) {
	return netnstest.Receive(fd, b, 5*time.Second)
}

func sockaddr(family int, a netip.Addr) unix.Sockaddr {
	if family == unix.AF_INET {
		return &unix.SockaddrInet4{Addr: a.As4(), Port: servedPort}
	}
	return &unix.SockaddrInet6{Addr: a.As16(), Port: servedPort}
}

func addrOf(s unix.Sockaddr) netip.Addr {
	switch s := s.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrFrom4(s.Addr)
	case *unix.SockaddrInet6:
		return netip.AddrFrom16(s.Addr)
	}
	return netip.Addr{}
}

func connect(t *testing.T, ns string) error {
	c, err := netns.Dial(t.Context(), ns, "tcp", netip.AddrPortFrom(frontend4, servedPort).String())
	if err == nil {
		c.Close()
	}
	return err
}

// startConnecting connects to the frontend again and again until end is called, which fails the test if one attempt
// failed.
func startConnecting(t *testing.T, ns string) (end func()) {
	over, failed := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			select {
			case <-over:
				failed <- nil
				return
			default:
			}
			if err := connect(t, ns); err != nil {
				failed <- err
				return
			}
		}
	}()
	return func() {
		t.Helper()
		close(over)
		if err := <-failed; err != nil {
			t.Errorf("a client that connected meanwhile: %v", err)
		}
	}
}

// The programs keep running without a driver. The next driver adopts them and their tables while clients connect.
// nftables can then take over, which leaves nothing behind.
func TestLabProgramsSurviveRestart(t *testing.T) {
	ns, first := newNamespace(t)
	end := startConnecting(t, ns)
	for range 5 {
		if err := first.Close(); err != nil {
			t.Fatal(err)
		}
		next := New(first.dir)
		if have, err := next.Read(t.Context(), ns); err != nil || len(have.Services) != 2 {
			t.Fatalf("the next process finds %v, %v", have, err)
		}
		first = next
	}
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	former, err := Leftover(first.dir)
	if err != nil || former == nil {
		t.Fatalf("the hooks are not found: %v", err)
	}
	defer former.Close()
	other := lb.NewSelector(nft.New())
	other.Replace(former)
	balance(t, other, ns)
	if got := lb.DriverIn(other, ns).Name(); got != "nft" {
		t.Errorf("the namespace is balanced by %s, want nft", got)
	}
	if err := connect(t, ns); err != nil {
		t.Errorf("nftables has taken over: %v", err)
	}
	end()
	if left, err := Leftover(first.dir); left != nil || err != nil || bpffs.Mounted(first.dir) {
		t.Errorf("the hooks that balance nothing are still there (%v)", err)
	}
}

func TestLabConnectionsSurviveDriverChange(t *testing.T) {
	ns, d := newNamespace(t)
	c, err := netns.Dial(t.Context(), ns, "tcp", netip.AddrPortFrom(frontend4, servedPort).String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := d.Apply(t.Context(), lb.Desired{Namespace: ns}, lb.KeepFlows); err != nil {
		t.Fatal(err)
	}
	end := time.Now().Add(connectGracePeriod + 500*time.Millisecond) // some are cut only after connectTime
	for ; time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if _, err := c.Write([]byte("?")); err != nil {
			t.Fatal(err)
		}
	}
}

// A process removed a backend, and exited before it aborted the connections to it. The next process must abort them.
func TestLabAbortsStaleConnectionsAfterRestart(t *testing.T) {
	ns, first := newNamespace(t)
	c, err := netns.Dial(t.Context(), ns, "tcp", netip.AddrPortFrom(frontend4, servedPort).String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	other := lb.Desired{Namespace: ns, FromSockets: true, Services: []*lb.Service{
		{Frontend: lb.Frontend{Addr: frontend4}, Backends: []lb.Backend{{Addr: backend4.Next()}}}}}
	if _, err := first.Apply(t.Context(), other, lb.KeepFlows); err != nil { // this cuts nothing
		t.Fatal(err)
	}
	write := func() error { _, err := c.Write([]byte("?")); return err }
	if err := write(); err != nil {
		t.Fatalf("the connection has ended too early: %v", err)
	}
	next := New(first.dir)
	defer next.Close()
	if _, err := next.Apply(t.Context(), other); err != nil {
		t.Fatal(err)
	}
	for until := time.Now().Add(20 * time.Second); write() == nil; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(until) {
			t.Fatal("the connection to the removed backend goes on")
		}
	}
}

// Two nodes on one machine each have a driver.
func TestLabDriversAreIndependent(t *testing.T) {
	one, d := newNamespace(t)
	two, _ := newNamespace(t)
	if _, err := d.Apply(t.Context(), lb.Desired{Namespace: one}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	to := netip.AddrPortFrom(frontend4, servedPort).String()
	if c, err := netns.Dial(ctx, one, "tcp", to); err == nil {
		c.Close()
		t.Error("a namespace that balances nothing reaches a frontend")
	}
	c, err := netns.Dial(t.Context(), two, "tcp", to)
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
}

// TestLabPing checks that a ping, which passes no hook, reaches a backend and is answered by the frontend.
func TestLabPing(t *testing.T) {
	ns, _ := newNamespace(t)
	var fd int
	if err := netns.Do(ns, func() (err error) {
		fd, err = unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_ICMP)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	const request, header = 8, 20
	echo := []byte{request, 0, 255 - request, 255, 0, 0, 0, 0} // type, code, checksum, identifier, number
	if err := unix.Sendto(fd, echo, 0, &unix.SockaddrInet4{Addr: frontend4.As4()}); err != nil {
		t.Fatal(err)
	}
	for {
		b := make([]byte, 128)
		n, from, err := receive(fd, b)
		if err != nil {
			t.Fatalf("no answer: %v", err)
		}
		if n > header && b[header] == 0 && addrOf(from) == frontend4 {
			return
		}
	}
}

// TestLabFlowCounts checks that flows are counted where connection tracking does not see them.
func TestLabFlowCounts(t *testing.T) {
	ns, d := newNamespace(t)
	to := sockaddr(unix.AF_INET, frontend4)
	err := errors.Join(unix.Connect(open(t, ns, unix.AF_INET, unix.SOCK_STREAM), to),
		unix.Connect(open(t, ns, unix.AF_INET, unix.SOCK_STREAM), sockaddr(unix.AF_INET, backend4)))
	datagram := open(t, ns, unix.AF_INET, unix.SOCK_DGRAM)
	for range 3 {
		err = errors.Join(err, connect(t, ns), unix.Sendto(datagram, []byte("?"), 0, to))
	}
	if err != nil {
		t.Fatal(err)
	}
	counts, err := d.FlowCounts()
	if err != nil {
		t.Fatal(err)
	}
	for i := range counts { // see TestLabTraffic
		counts[i].Sent, counts[i].Received = lb.Traffic{}, lb.Traffic{}
	}
	frontend, backend := netip.AddrPortFrom(frontend4, servedPort), netip.AddrPortFrom(backend4, servedPort)
	want := []lb.FlowCount{
		{Namespace: ns, Open: 1, Total: 4, Flow: lb.Flow{Protocol: lb.TCP, Dest: frontend, Server: backend}},
		{Namespace: ns, Open: 0, Total: 1, Flow: lb.Flow{Protocol: lb.UDP, Dest: frontend, Server: backend}},
		{Namespace: ns, Open: 1, Total: 1, Flow: lb.Flow{Protocol: lb.TCP, Dest: backend, Server: backend}},
	}
	for _, w := range want {
		if !slices.Contains(counts, w) {
			t.Errorf("no %+v", w)
		}
	}
	if len(counts) != len(want) {
		t.Errorf("%+v", counts)
	}
}

// TestLabTraffic checks that the traffic of a connection is counted while it is open, and once when it is closed. The
// first connection is there before anybody counts.
func TestLabTraffic(t *testing.T) {
	ns, d := newNamespace(t)
	const size = 10_000
	for n := range uint64(2) {
		c, err := netns.Dial(t.Context(), ns, "tcp", netip.AddrPortFrom(frontend4, servedPort).String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.Write(make([]byte, size)); err != nil {
			t.Fatal(err)
		}
		counted := func() bool { // the kernel also counts the beginning and the end of a connection as bytes
			sent := sentOver(t, d)
			data := sent.Bytes - headerBytes4*sent.Packets
			return data >= (n+1)*size && data < (n+1)*(size+5) && sent.Packets >= 3
		}
		eventually(t, "the traffic of an open connection", counted)
		// Nobody accepts the connection, so only a reset ends it.
		if err := errors.Join(c.(*net.TCPConn).SetLinger(0), c.Close()); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the traffic of a closed connection", counted)
	}
}

// sentOver returns what was sent to the frontend so far.
func sentOver(t *testing.T, d *Driver) (sum lb.Traffic) {
	t.Helper()
	counts, err := d.FlowCounts()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range counts {
		sum.Bytes, sum.Packets = sum.Bytes+c.Sent.Bytes, sum.Packets+c.Sent.Packets
		if c.Received.Packets == 0 || c.Dest.Addr() != frontend4 {
			t.Errorf("%+v", c)
		}
	}
	return sum
}

// A UDP socket can use more frontends than fit into its socket storage. Replies, even late ones, must appear to come
// from the frontends, and each frontend must keep its backend.
func TestLabUDPSocketWithManyFrontends(t *testing.T) {
	const count, firstPort = 30, 9000
	ns, d := newNamespace(t)
	desired := lb.Desired{Namespace: ns, FromSockets: true}
	for i := range count {
		s := &lb.Service{Frontend: lb.Frontend{Addr: frontend4, Port: uint16(100 + i), Protocol: lb.UDP}}
		for j := range 2 {
			port := firstPort + 2*i + j
			s.Backends = append(s.Backends, lb.Backend{Addr: backend4, Port: uint16(port)})
			repeatAt(t, ns, port)
		}
		desired.Services = append(desired.Services, s)
	}
	if _, err := d.Apply(t.Context(), desired); err != nil {
		t.Fatal(err)
	}
	fd := open(t, ns, unix.AF_INET, unix.SOCK_DGRAM)
	backends := map[int]string{}
	for range 3 {
		for i := range count {
			to := &unix.SockaddrInet4{Addr: frontend4.As4(), Port: 100 + i}
			if err := unix.Sendto(fd, []byte("?"), 0, to); err != nil {
				t.Fatal(err)
			}
		}
		for range count {
			b := make([]byte, 8)
			n, from, err := receive(fd, b)
			if err != nil {
				t.Fatal(err)
			}
			port := from.(*unix.SockaddrInet4).Port
			backend, before := string(b[:n]), backends[port]
			if addrOf(from) != frontend4 || before != "" && before != backend {
				t.Errorf("backend %s answers as %s port %d, whose backend was %q", backend, addrOf(from), port, before)
			}
			backends[port] = string(b[:n])
		}
	}
	if len(backends) != count {
		t.Errorf("%d frontends have answered, want %d", len(backends), count)
	}
}

// repeatAt answers each datagram to a port of the backend with that port's number, until the end of the test.
func repeatAt(t *testing.T, ns string, port int) {
	t.Helper()
	at := netip.AddrPortFrom(backend4, uint16(port)).String()
	p, err := netnstest.ListenPacket(t.Context(), ns, "udp4", at)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	go func() {
		for {
			_, from, err := p.ReadFrom(make([]byte, 8))
			if err != nil {
				return
			}
			_, _ = p.WriteTo([]byte(strconv.Itoa(port)), from)
		}
	}()
}

// If an application first uses a frontend and then the backend's own address, it must see that address in replies.
func TestLabDirectlyAddressedBackendKeepsItsAddress(t *testing.T) {
	ns, _ := newNamespace(t)
	fd := open(t, ns, unix.AF_INET, unix.SOCK_DGRAM)
	for _, to := range []netip.Addr{frontend4, backend4, backend4, frontend4} {
		if err := unix.Sendto(fd, []byte("?"), 0, sockaddr(unix.AF_INET, to)); err != nil {
			t.Fatal(err)
		}
		if _, from, err := receive(fd, make([]byte, 8)); err != nil || addrOf(from) != to {
			t.Errorf("%s was asked, and the answer comes from %v, %v", to, addrOf(from), err)
		}
	}
	for _, to := range []netip.Addr{frontend4, backend4} {
		if err := unix.Connect(fd, sockaddr(unix.AF_INET, to)); err != nil {
			t.Fatal(err)
		}
		if got, err := unix.Getpeername(fd); err != nil || addrOf(got) != to {
			t.Errorf("connected to %s, the peer is %v, %v", to, addrOf(got), err)
		}
	}
}

// The eBPF program release misses some sockets, such as the subflows of MPTCP.
func TestLabSweepRemovesOnlyClosedConnections(t *testing.T) {
	ns, d := newNamespace(t)
	to := sockaddr(unix.AF_INET, frontend4)
	kept := []int{open(t, ns, unix.AF_INET, unix.SOCK_STREAM), open(t, ns, unix.AF_INET, unix.SOCK_DGRAM)}
	for _, fd := range kept {
		if err := unix.Connect(fd, to); err != nil {
			t.Fatal(err)
		}
	}
	const unseen = 3
	for socket := range uint64(unseen) {
		err := d.hooks.objects.Connections.Put(socket, bpfFlow{Netns: 1, Protocol: unix.IPPROTO_TCP})
		if err != nil {
			t.Fatal(err)
		}
	}
	now := time.Now().Add(sweepInterval)
	for i, want := range []int{len(kept) + unseen, len(kept)} {
		if err := d.sweeper.sweep(d.hooks, now.Add(time.Duration(i)*sweepInterval)); err != nil {
			t.Fatal(err)
		}
		if have, err := d.hooks.scanConnections(); err != nil || len(have) != want {
			t.Errorf("after look %d there are %d connections, %v; want %d", i+1, len(have), err, want)
		}
	}
}
