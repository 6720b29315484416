package connlimit

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"shoal/test/framework/stall"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// port is a listener that admits each peer that sends a name, and answers with the name.
type port struct {
	*Listener
	serving sync.WaitGroup
	refused atomic.Int64
}

func open(t *testing.T, limits Limits, members func(netip.Addr) int) *port {
	p := &port{Listener: Listen(must(net.Listen("tcp4", "0.0.0.0:0")), limits, members)}
	p.serving.Go(func() {
		for {
			conn, err := p.Accept()
			if err != nil {
				return
			}
			p.serving.Go(func() { p.serve(conn.(*Conn)) })
		}
	})
	t.Cleanup(func() {
		p.Close()
		p.serving.Wait()
		p.sweep()
		if len(p.unknown)+len(p.sources)+len(p.nodes) != 0 {
			t.Errorf("nothing is open, and yet the accounts hold %d connections, %d addresses and %d nodes",
				len(p.unknown),
				len(p.sources), len(p.nodes))
		}
	})
	return p
}

func (p *port) serve(conn *Conn) {
	defer conn.Close()
	name := make([]byte, 4)
	if _, err := io.ReadFull(conn, name); err != nil {
		return
	}
	if string(name) != "fill" {
		if err := conn.Admit(string(name)); err != nil {
			p.refused.Add(1)
			return
		}
		conn.Write(name)
	}
	io.Copy(io.Discard, conn)
}

// dial connects from an address of the loopback.
func (p *port) dial(from string) (net.Conn, error) {
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}, Timeout: 5 * time.Second}
	return d.Dial("tcp4", fmt.Sprint("127.0.0.1:", p.Addr().(*net.TCPAddr).Port))
}

// call connects like a node that proves its identity.
func (p *port) call(from, name string) (net.Conn, error) {
	conn, err := p.dial(from)
	if err != nil {
		return nil, err
	}
	conn.SetDeadline(time.Now().Add(5 * time.Second))
	if _, err = conn.Write([]byte(name)); err == nil {
		_, err = io.ReadFull(conn, make([]byte, len(name)))
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// flood holds silent connections from an address until the returned function is called, and replaces each one at once
// when it is closed.
func (p *port) flood(from string, connections int) (stop func()) {
	done := make(chan struct{})
	var wg sync.WaitGroup
	for range connections {
		wg.Go(func() {
			for {
				conn, err := p.dial(from)
				if err == nil {
					gone := make(chan struct{})
					go func() { defer close(gone); conn.Read(make([]byte, 1)) }()
					select {
					case <-gone:
					case <-done:
					}
					conn.Close()
					<-gone
				}
				select {
				case <-done:
					return
				default:
				}
			}
		})
	}
	return func() { close(done); wg.Wait() }
}

// TestNodesGetPastAFlood: some addresses open more silent connections than the port takes, and replace each at once.
// Nodes still get in, even from one of these addresses.
func TestNodesGetPastAFlood(t *testing.T) {
	for name, from := range map[string][]string{
		"one address": {"127.0.1.1"},
		"ten addresses": {"127.0.1.1", "127.0.1.2", "127.0.1.3", "127.0.1.4", "127.0.1.5", "127.0.1.6", "127.0.1.7",
			"127.0.1.8", "127.0.1.9", "127.0.1.10"},
	} {
		t.Run(name, func(t *testing.T) {
			p := open(t, Limits{Unknown: 64}, nil)
			for _, address := range from {
				defer p.flood(address, 200/len(from))()
			}
			for timeout := stall.After(5 * time.Second); p.Unknown() < 64 && !timeout.Expired(); {
				time.Sleep(time.Millisecond)
			}
			var wg sync.WaitGroup
			for i := range 100 {
				wg.Go(func() {
					address := "127.0.2.1" // many nodes behind one address
					if i%10 == 0 {
						address = from[0]
					}
					var err error
					for range 10 { // as a node does
						var conn net.Conn
						if conn, err = p.call(address, fmt.Sprintf("n%03d", i)); err == nil {
							conn.Close()
							return
						}
					}
					t.Errorf("node %d from %s does not get in: %v", i, address, err)
				})
			}
			wg.Wait()
		})
	}
}

// TestAnAdmittedConnectionStays: unknown peers, time and the amount of data do not end it.
func TestAnAdmittedConnectionStays(t *testing.T) {
	p := open(t, Limits{Unknown: 8, Bytes: 64, Lifetime: 200 * time.Millisecond}, nil)
	node := must(p.call("127.0.0.1", "node"))
	defer node.Close()
	stop := p.flood("127.0.0.1", 50)
	time.Sleep(300 * time.Millisecond) // longer than an unknown one may stay
	stop()
	if _, err := node.Write(make([]byte, 1<<20)); err != nil {
		t.Error(err)
	}
	node.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
	var late net.Error
	if _, err := node.Read(make([]byte, 1)); !errors.As(err, &late) || !late.Timeout() {
		t.Errorf("it ended: %v", err)
	}
}

// TestUnknownPeersEnd: they are closed after a time, or after too much data.
func TestUnknownPeersEnd(t *testing.T) {
	p := open(t, Limits{Bytes: 1 << 10, Lifetime: 300 * time.Millisecond}, nil)
	for name, says := range map[string]int{"silent": 0, "talkative": 1 << 20} {
		conn := must(p.dial("127.0.0.1"))
		began := time.Now()
		if says > 0 {
			conn.Write(append([]byte("fill"), make([]byte, says)...))
		}
		conn.SetReadDeadline(time.Now().Add(10 * time.Second))
		if _, err := conn.Read(make([]byte, 1)); errors.Is(err, errors.ErrUnsupported) ||
			time.Since(began) > 5*time.Second {
			t.Errorf("%s: %v after %s", name, err, time.Since(began))
		}
		conn.Close()
	}
}

// TestANodeHoldsItsShare: the holder of one certificate cannot use up all connections of the port.
func TestANodeHoldsItsShare(t *testing.T) {
	p := open(t, Limits{PerNode: 4}, nil)
	for range 4 {
		defer must(p.call("127.0.0.1", "evil")).Close()
	}
	if _, err := p.call("127.0.0.1", "evil"); err == nil || p.refused.Load() != 1 {
		t.Errorf("a fifth connection: %v, %d refused", err, p.refused.Load())
	}
	must(p.call("127.0.0.1", "good")).Close()
}

// TestMembersHaveRoom: of two addresses with equally many connections, the one with fewer known nodes gives way.
func TestMembersHaveRoom(t *testing.T) {
	member := netip.MustParseAddr("127.0.3.1")
	l := Listen(nil, Limits{Unknown: 4}, func(a netip.Addr) int {
		if a == member {
			return 1
		}
		return 0
	})
	silent := func(address string, since time.Duration) *Conn {
		c := &Conn{Conn: &net.TCPConn{}, listener: l, source: netip.MustParseAddr(address)}
		c.waiting.Store(int64(time.Since(epoch)-since) | 1)
		return c
	}
	for range 2 {
		for _, address := range []string{"127.0.3.1", "127.0.3.2"} {
			if victim, entered := l.enter(silent(address, 100*time.Millisecond)); victim != nil || !entered {
				t.Fatal("refused while there is room")
			}
		}
	}
	if victim, _ := l.enter(silent("127.0.3.1", 0)); victim == nil || victim.source == member {
		t.Errorf("a member's connection takes the place of %+v", victim)
	}
	if victim, entered := l.enter(silent("127.0.3.3", 0)); victim != nil || entered {
		t.Errorf("a stranger's takes the place of %+v, of whom no one holds more", victim)
	}
}

// TestAnAddressOpensAtItsRate: after its burst an address is refused, while others are not.
func TestAnAddressOpensAtItsRate(t *testing.T) {
	l := Listen(nil, Limits{}, nil)
	flood, other := netip.MustParseAddr("127.0.4.1"), netip.MustParseAddr("127.0.4.2")
	allowed := 0
	for range 2 * connectionBurst {
		if l.allow(flood) {
			allowed++
		}
	}
	if allowed < connectionBurst || allowed > connectionBurst+connectionBurst/2 {
		t.Errorf("%d connections at once are allowed", allowed)
	}
	if !l.allow(other) {
		t.Error("another address waits too")
	}
	for i := range 4 * DefaultUnknown {
		l.allow(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}))
	}
	if len(l.sources) > 2*DefaultUnknown+1 {
		t.Errorf("%d addresses are remembered", len(l.sources))
	}
}

// TestOneMachineIsOneAddress: an IPv6 host has a whole /64 to itself.
func TestOneMachineIsOneAddress(t *testing.T) {
	for given, want := range map[string]string{
		"192.0.2.7": "192.0.2.7", "::ffff:192.0.2.7": "192.0.2.7", "2001:db8:1:2:3:4:5:6": "2001:db8:1:2::",
		"fe80::1%eth0": "fe80::",
	} {
		if got := SourceOf(netip.MustParseAddr(given)); got != netip.MustParseAddr(want) {
			t.Errorf("%s counts as %s", given, got)
		}
	}
}

// pipes is a listener whose connections are in memory.
type pipes chan net.Conn

func (p pipes) Accept() (net.Conn, error) { return <-p, nil }
func (p pipes) Close() error              { return nil }
func (p pipes) Addr() net.Addr            { return &net.TCPAddr{} }

// TestLifetimeBeginsWithAccept: a connection that has waited for room is still open when it is accepted.
func TestLifetimeBeginsWithAccept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := make(pipes, 2)
		l := Listen(in, Limits{Unknown: 1, Lifetime: recheck / 2}, nil)
		var peers, accepted [2]net.Conn
		for i := range peers {
			var server net.Conn
			peers[i], server = net.Pipe()
			in <- server
		}
		for i := range accepted { // the first reads nothing, so it gives way only when its lifetime is over
			accepted[i] = must(l.Accept())
		}
		go peers[1].Write([]byte("x"))
		if n, err := accepted[1].Read(make([]byte, 1)); n != 1 {
			t.Errorf("read from a new connection: %v", err)
		}
		time.Sleep(recheck)
		if n := l.Unknown(); n != 0 {
			t.Errorf("%d connections are counted after their lifetime", n)
		}
	})
}
