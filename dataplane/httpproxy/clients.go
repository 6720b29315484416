package httpproxy

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Limits of all clients and of one client. A client is an IPv4 address or an IPv6 /64. Trusted proxies have only the
// total limits.
const (
	connsMax, connsPerClient       = 16384, 1024
	requestsMax, requestsPerClient = 16384, 2048
	// reservedRequests is how many requests a client may have even while other clients use up requestsMax.
	reservedRequests = 4
	// evictionSample is how many clients are compared to find one with many connections.
	evictionSample = 32
	// stallTimeout is how long a client may send no byte of a request body, or read no byte of a response.
	stallTimeout = time.Minute
)

// clients counts the connections and requests of each client.
type clients struct {
	requests atomic.Int64

	mu     sync.Mutex
	conns  int
	byAddr map[netip.Addr]*client
}

type client struct {
	key   netip.Addr
	conns map[*conn]bool // guarded by clients.mu

	mu       sync.Mutex
	requests map[*exchange]bool
}

// conn is a client's connection.
type conn struct {
	batchingConn
	all    *clients
	client *client
	addr   netip.Addr
	// addrText is addr as the value of a header.
	addrText []string
}

// Close implements net.Conn.
func (c *conn) Close() error {
	return c.closeThen(func() {
		c.all.mu.Lock()
		defer c.all.mu.Unlock()
		c.all.forget(c)
	})
}

type connKey struct{}

func withConn(ctx context.Context, c net.Conn) context.Context {
	if secure, is := c.(*tls.Conn); is {
		c = secure.NetConn()
	}
	return context.WithValue(ctx, connKey{}, c)
}

// listener closes the connections that exceed a limit before it reads from them.
type listener struct {
	*net.TCPListener
	server *Server
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	for {
		raw, err := l.AcceptTCP()
		if err != nil {
			return nil, err
		}
		settings := &l.server.state.Load().Settings
		remote, _ := raw.RemoteAddr().(*net.TCPAddr)
		addr := remote.AddrPort().Addr().Unmap().WithZone("")
		if slices.Contains(settings.HostAddrs, addr) {
			addr = loopbackLike(addr)
		}
		c := &conn{all: &l.server.clients, addr: addr, addrText: []string{addr.String()}}
		c.TCPConn = raw
		closed := c.all.admit(c, contains(settings.TrustedProxies, addr))
		if closed != nil {
			l.server.rejected.connections.Add(1)
			_ = closed.TCPConn.Close() // nothing was written that could be lost
		}
		if closed != c {
			return c, nil
		}
	}
}

func loopbackLike(addr netip.Addr) netip.Addr {
	if addr.Is4() {
		return netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	return netip.IPv6Loopback()
}

func contains(prefixes []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// admit registers a connection. It returns the connection to close, if any. When the proxy is full, that is a
// connection of a client that has more connections than the new client, so a flood cannot lock out other clients.
func (all *clients) admit(c *conn, trusted bool) (closed *conn) {
	key := c.addr
	if key.Is6() {
		key = netip.PrefixFrom(key, 64).Masked().Addr()
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if c.client = all.byAddr[key]; c.client == nil {
		c.client = &client{key: key, conns: map[*conn]bool{}, requests: map[*exchange]bool{}}
	}
	if len(c.client.conns) >= connsPerClient && !trusted {
		return c
	}
	if all.conns >= connsMax {
		if closed = all.victim(len(c.client.conns) + 1); closed == nil {
			return c
		}
		all.forget(closed)
	}
	if all.byAddr == nil {
		all.byAddr = map[netip.Addr]*client{}
	}
	all.byAddr[key], c.client.conns[c] = c.client, true
	all.conns++
	return closed
}

// victim returns a connection of a client with more than the given number of connections, or nil. Map iteration
// starts at a random client.
func (all *clients) victim(above int) (found *conn) {
	sampled := 0
	for _, candidate := range all.byAddr {
		if len(candidate.conns) > above {
			above = len(candidate.conns)
			for found = range candidate.conns {
				break
			}
		}
		if sampled++; sampled >= evictionSample && found != nil || sampled >= 8*evictionSample {
			break
		}
	}
	return found
}

// forget removes a connection, unless it was removed before. The caller holds mu.
func (all *clients) forget(c *conn) {
	if !c.client.conns[c] {
		return
	}
	delete(c.client.conns, c)
	all.conns--
	if len(c.client.conns) == 0 {
		delete(all.byAddr, c.client.key)
	}
}

func (all *clients) open() int {
	all.mu.Lock()
	defer all.mu.Unlock()
	return all.conns
}

// begin registers a request, unless it exceeds a limit.
func (c *conn) begin(x *exchange) bool {
	c.client.mu.Lock()
	defer c.client.mu.Unlock()
	own := len(c.client.requests)
	if own >= requestsPerClient && !x.trusted || own >= reservedRequests && c.all.requests.Load() >= requestsMax {
		return false
	}
	c.client.requests[x] = true
	c.all.requests.Add(1)
	return true
}

func (c *conn) end(x *exchange) {
	c.client.mu.Lock()
	defer c.client.mu.Unlock()
	delete(c.client.requests, x)
	c.all.requests.Add(-1)
}

// Sweep aborts the requests whose clients have stalled. A deadline for each read and write would cost more.
func (s *Server) Sweep(now time.Time) {
	s.clients.mu.Lock()
	all := make([]*client, 0, len(s.clients.byAddr))
	for _, c := range s.clients.byAddr {
		all = append(all, c)
	}
	s.clients.mu.Unlock()
	for _, c := range all {
		c.mu.Lock() // a request cannot end while it is aborted
		for x := range c.requests {
			if x.abortIfStalled(now) {
				s.rejected.stalled.Add(1)
			}
		}
		c.mu.Unlock()
	}
}
