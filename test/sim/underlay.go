package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"shoal/overlay/gossip"
)

// Underlay is the network between the hosts. Hosts on different sides do not
// hear each other: packets vanish, streams stall and go on when the sides meet
// again, as TCP would. Streams of a host that has lost its power stall for ever,
// those of a killed process are reset.
type Underlay struct {
	mu      sync.Mutex
	side    map[netip.Addr]int
	off     map[netip.Addr]bool
	cut     map[[2]netip.Addr]bool // pairs of hosts, in both orders
	conns   map[*stream]struct{}
	changed chan struct{} // closed and replaced when hosts can meet again
	loss    float64
	// streamLoss is the share of writes to streams that arrive only after retransmitTime.
	streamLoss float64
	// delays contains the time that the packets of a host need in each direction.
	delays  map[netip.Addr]time.Duration
	rng     *rand.Rand
	flushes sync.WaitGroup
}

// stalledBytes is what a stream takes while nobody hears it: beyond it the
// stream breaks, as when a socket's buffer is full for too long.
const stalledBytes = 4 << 20

var errUnreachable = errors.New("the host cannot be reached")

// NewUnderlay returns a network in which everyone hears everyone.
func NewUnderlay(rng *rand.Rand) *Underlay {
	return &Underlay{
		side: map[netip.Addr]int{}, off: map[netip.Addr]bool{}, conns: map[*stream]struct{}{},
		cut: map[[2]netip.Addr]bool{}, changed: make(chan struct{}), rng: rng,
		delays: map[netip.Addr]time.Duration{},
	}
}

// cutLocked says whether nothing gets from one host to the other.
func (u *Underlay) cutLocked(a, b netip.Addr) bool {
	return u.off[a] || u.off[b] || u.side[a] != u.side[b] || u.cut[[2]netip.Addr{a, b}]
}

// Reachable says whether two hosts hear each other.
func (u *Underlay) Reachable(a, b netip.Addr) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return !u.cutLocked(a, b)
}

// Split puts the hosts on a side of their own.
func (u *Underlay) Split(side int, hosts ...netip.Addr) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, h := range hosts {
		u.side[h] = side
	}
}

// Cut disconnects two hosts from each other until Heal is called. Both still reach all other hosts.
func (u *Underlay) Cut(a, b netip.Addr) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.cut[[2]netip.Addr{a, b}], u.cut[[2]netip.Addr{b, a}] = true, true
}

// Heal brings all sides together; what stalled goes on.
func (u *Underlay) Heal() {
	u.mu.Lock()
	defer u.mu.Unlock()
	clear(u.side)
	clear(u.cut)
	u.wakeLocked()
}

func (u *Underlay) wakeLocked() {
	close(u.changed)
	u.changed = make(chan struct{})
	for c := range u.conns {
		if !u.cutLocked(c.own, c.peer) {
			u.flushes.Go(c.flush)
		}
	}
}

// SetLoss makes a share of all packets, 0 to 1, vanish.
func (u *Underlay) SetLoss(share float64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.loss = share
}

// SetDelay delays the packets from and to a host. A write to a stream may arrive together with an earlier write.
func (u *Underlay) SetDelay(host netip.Addr, delay time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.delays[host] = delay
}

func (u *Underlay) delay(a, b netip.Addr) time.Duration {
	u.mu.Lock()
	defer u.mu.Unlock()
	if a == b {
		return 0
	}
	return u.delays[a] + u.delays[b]
}

// retransmitTime is the least that a lost segment costs a stream on Linux.
const retransmitTime = 200 * time.Millisecond

// SetStreamLoss makes a share of all writes to streams, 0 to 1, as late as if their first packet had vanished.
func (u *Underlay) SetStreamLoss(share float64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.streamLoss = share
}

func (u *Underlay) losesSegment() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.streamLoss > 0 && u.rng.Float64() < u.streamLoss
}

// Off takes a host off the network; with reset its peers are told at once.
func (u *Underlay) Off(host netip.Addr, reset bool) {
	u.mu.Lock()
	u.off[host] = true
	var ends []*stream
	for c := range u.conns {
		if c.own == host || reset && c.peer == host {
			ends = append(ends, c)
		}
	}
	u.mu.Unlock()
	for _, c := range ends {
		if reset {
			_ = c.Close() // the other side sees what a dead process leaves
		}
	}
}

// On brings a host back.
func (u *Underlay) On(host netip.Addr) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.off, host)
	u.wakeLocked()
}

// Wait returns when nothing that stalled is being delivered any more.
func (u *Underlay) Wait() { u.flushes.Wait() }

// sockets are those of one host. They implement gossip.Sockets.
type sockets struct {
	*Underlay
	own netip.Addr
}

// Dial opens a stream from the host's own address, and waits like TCP where nobody answers.
func (s sockets) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", addr, err)
	}
	for {
		s.mu.Lock()
		cut, changed := s.cutLocked(s.own, to.Addr()), s.changed
		s.mu.Unlock()
		if !cut {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("dial %s from %s: %w: %w", addr, s.own, errUnreachable, ctx.Err())
		}
	}
	if delay := s.delay(s.own, to.Addr()); delay > 0 {
		select { // the handshake takes a round trip
		case <-time.After(2 * delay):
		case <-ctx.Done():
		}
	}
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: s.own.AsSlice()}}
	conn, err := d.DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return s.track(conn, s.own, to.Addr()), nil
}

// Listen opens a host's stream listener.
func (u *Underlay) Listen(network, addr string) (net.Listener, error) {
	l, err := net.Listen(network, addr)
	if err != nil {
		return nil, err
	}
	return listener{l, u, l.Addr().(*net.TCPAddr).AddrPort().Addr().Unmap()}, nil
}

type listener struct {
	net.Listener
	u   *Underlay
	own netip.Addr
}

// Accept returns the next stream.
func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.u.track(conn, l.own, conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()), nil
}

func (u *Underlay) track(conn net.Conn, own, peer netip.Addr) net.Conn {
	s := &stream{Conn: conn, u: u, own: own, peer: peer}
	u.mu.Lock()
	u.conns[s] = struct{}{}
	u.mu.Unlock()
	return s
}

// stream is one end of a TCP connection between two hosts.
type stream struct {
	net.Conn
	u         *Underlay
	own, peer netip.Addr

	mu      sync.Mutex
	pending []byte // written while nobody heard it
}

// Write delivers at once, or keeps the bytes until the hosts meet again.
func (s *stream) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if delay := s.u.delay(s.own, s.peer); len(s.pending) == 0 && delay > 0 {
		time.AfterFunc(delay, s.flush)
	} else if len(s.pending) == 0 && s.u.losesSegment() {
		time.AfterFunc(retransmitTime, s.flush)
	} else if len(s.pending) == 0 && s.u.Reachable(s.own, s.peer) {
		return s.Conn.Write(b)
	}
	if len(s.pending)+len(b) > stalledBytes {
		return 0, fmt.Errorf("write to %s: %w", s.peer, errUnreachable)
	}
	s.pending = append(s.pending, b...)
	return len(b), nil
}

func (s *stream) flush() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.pending) == 0 || !s.u.Reachable(s.own, s.peer) {
		return
	}
	_, _ = s.Conn.Write(s.pending) // a stream that broke meanwhile tells its reader
	s.pending = nil
}

// Close ends the stream. The far end hears of it only if it hears anything: the
// kernel's own farewell cannot be held back, which makes a cut look shorter to
// whoever waits on a read, never longer.
func (s *stream) Close() error {
	s.u.mu.Lock()
	delete(s.u.conns, s)
	s.u.mu.Unlock()
	if s.u.delay(s.own, s.peer) > 0 {
		s.flush() // the kernel still delivers what was written
	}
	return s.Conn.Close()
}

// ListenPacket opens a host's datagram socket.
func (u *Underlay) ListenPacket(at netip.AddrPort) (net.PacketConn, error) {
	c, err := gossip.SystemSockets{}.ListenPacket(at)
	if err != nil {
		return nil, err
	}
	return packets{c, u, at.Addr()}, nil
}

type packets struct {
	net.PacketConn
	u   *Underlay
	own netip.Addr
}

// WriteTo sends or loses a packet.
func (p packets) WriteTo(b []byte, to net.Addr) (int, error) {
	peer := to.(*net.UDPAddr).AddrPort().Addr().Unmap()
	if p.u.loses(p.own, peer) {
		return len(b), nil
	}
	if delay := p.u.delay(p.own, peer); delay > 0 {
		packet := slices.Clone(b)
		time.AfterFunc(delay, func() { p.PacketConn.WriteTo(packet, to) }) //nolint:errcheck // The packet is lost.
		return len(b), nil
	}
	return p.PacketConn.WriteTo(b, to)
}

func (u *Underlay) loses(a, b netip.Addr) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.cutLocked(a, b) || u.loss > 0 && u.rng.Float64() < u.loss
}
