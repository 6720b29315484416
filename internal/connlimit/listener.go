package connlimit

import (
	"maps"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// Listener is a net.Listener whose connections are Conns.
type Listener struct {
	net.Listener
	limits Limits
	// members returns how many nodes of the cluster are known to be at an address; may be nil.
	members func(netip.Addr) int
	readers *rate.Limiter
	turns   *fairLimiter
	done    chan struct{}
	once    sync.Once

	mu      sync.Mutex
	unknown map[*Conn]struct{}
	sources map[netip.Addr]*source
	nodes   map[string]int
}

// source is how many connections an address holds, and how fast it may open more.
type source struct {
	unknown, admitted int
	opening           *rate.Limiter
}

func (s *source) idle() bool { return s.unknown+s.admitted == 0 }

// Listen applies the limits to a bound port. members may be nil. It is called with the listener's lock held, and must
// not block.
func Listen(l net.Listener, limits Limits, members func(netip.Addr) int) *Listener {
	return &Listener{
		Listener: l, limits: limits.orDefault(), members: members, done: make(chan struct{}),
		unknown: map[*Conn]struct{}{}, sources: map[netip.Addr]*source{}, nodes: map[string]int{},
		readers: rate.NewLimiter(readRate, readRate), turns: newTurns(),
	}
}

// Accept returns the next connection, a *Conn, as soon as there is room for it.
func (l *Listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	for err == nil && !l.allow(sourceOf(raw.RemoteAddr())) {
		raw.Close()
		raw, err = l.Listener.Accept()
	}
	if err != nil {
		return nil, err
	}
	c := &Conn{Conn: raw, listener: l, source: sourceOf(raw.RemoteAddr())}
	c.left.Store(l.limits.Bytes)
	if !l.makeRoom(c) {
		raw.Close()
		return nil, net.ErrClosed
	}
	return c, nil
}

// Close ends Accept. Accepted connections stay open.
func (l *Listener) Close() error {
	l.once.Do(func() { close(l.done) })
	return l.Listener.Close()
}

// allow reports whether the address may open another connection now.
func (l *Listener) allow(address netip.Addr) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.sources) > 2*l.limits.Unknown+len(l.nodes) {
		l.sweep()
	}
	s := l.sourceEntry(address)
	s.opening.SetLimit(connectionRate * rate.Limit(1+l.nodesAt(address, s.admitted)))
	return s.opening.Allow()
}

// sweep removes the entries of addresses that hold no connection. The caller holds mu.
func (l *Listener) sweep() {
	maps.DeleteFunc(l.sources, func(_ netip.Addr, s *source) bool { return s.idle() })
}

// makeRoom counts a new connection as unknown, as soon as there is room for it. It returns false if the listener is
// closed first.
func (l *Listener) makeRoom(c *Conn) bool {
	for {
		victim, entered := l.enter(c)
		if victim != nil {
			victim.Close()
		}
		if entered {
			return true
		}
		select {
		case <-l.done:
			return false
		case <-time.After(recheck):
		}
	}
}

// enter counts the connection as unknown. If there are as many as allowed, the caller has to close the victim. If no
// connection can give way yet, entered is false.
func (l *Listener) enter(c *Conn) (victim *Conn, entered bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.unknown) >= l.limits.Unknown {
		if victim = l.victim(c.source); victim == nil {
			return nil, false
		}
		l.forget(victim)
	}
	l.unknown[c] = struct{}{}
	// not before: an expired connection would be counted for ever
	c.expiry = time.AfterFunc(l.limits.Lifetime, c.expire)
	l.sourceEntry(c.source).unknown++
	return victim, true
}

// victim returns the unknown connection that gives way to one from newcomer, nil if none has been silent for long
// enough. The caller holds mu.
func (l *Listener) victim(newcomer netip.Addr) *Conn {
	var found *Conn
	var foundShare float64
	var foundSilence time.Duration
	shares := make(map[netip.Addr]float64, len(l.sources))
	for address, s := range l.sources {
		shares[address] = l.share(address, s.unknown, s.admitted)
	}
	own := l.share(newcomer, l.sourceEntry(newcomer).unknown+1, l.sourceEntry(newcomer).admitted)
	now := time.Now()
	for c := range l.unknown {
		share, silence := shares[c.source], c.silence(now)
		needed := evictAfter
		switch {
		case c.source == newcomer:
			needed = evictOwnAfter
		case share > own:
			needed = 1
		}
		if silence < needed {
			continue
		}
		if found == nil || share > foundShare || share == foundShare && silence > foundSilence {
			found, foundShare, foundSilence = c, share, silence
		}
	}
	return found
}

// share returns how many unknown connections an address holds in proportion to the nodes there. The caller holds mu.
func (l *Listener) share(address netip.Addr, unknown, admitted int) float64 {
	return float64(unknown) / float64(1+memberShare*l.nodesAt(address, admitted))
}

// nodesAt returns how many nodes are known to be at an address that holds the given number of admitted connections.
func (l *Listener) nodesAt(address netip.Addr, admitted int) int {
	if l.members == nil {
		return admitted
	}
	return max(admitted, l.members(address))
}

// sourceEntry returns the entry of an address, a new one if there is none. The caller holds mu.
func (l *Listener) sourceEntry(address netip.Addr) *source {
	s := l.sources[address]
	if s == nil {
		s = &source{opening: rate.NewLimiter(connectionRate, connectionBurst)}
		l.sources[address] = s
	}
	return s
}

// forget stops counting a connection. The caller holds mu.
func (l *Listener) forget(c *Conn) {
	s := l.sourceEntry(c.source)
	if _, there := l.unknown[c]; there {
		delete(l.unknown, c)
		s.unknown--
	}
	if c.node != "" {
		if l.nodes[c.node]--; l.nodes[c.node] == 0 {
			delete(l.nodes, c.node)
		}
		c.node = ""
		s.admitted--
	}
}

// Unknown returns how many connections are unknown now.
func (l *Listener) Unknown() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.unknown)
}

// sourceOf returns the address that a peer's connections count for: an IPv4 address, or the /64 of an IPv6 address,
// since one machine can have all addresses of a /64.
func sourceOf(a net.Addr) netip.Addr {
	at, err := netip.ParseAddrPort(a.String())
	if err != nil {
		return netip.Addr{}
	}
	return SourceOf(at.Addr())
}

// SourceOf returns the address under which Listener counts a peer's connections.
func SourceOf(addr netip.Addr) netip.Addr {
	addr = addr.Unmap().WithZone("")
	if addr.Is4() || !addr.IsValid() {
		return addr
	}
	prefix, err := addr.Prefix(64)
	if err != nil {
		return addr
	}
	return prefix.Addr()
}
