package httpproxy

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"
)

// lingerTotal and lingerIdle limit how long the proxy reads the rest of an upload after the response. Many clients read
// the response only after they have sent the whole body, and fail if the connection is reset before that.
const lingerTotal, lingerIdle = 30 * time.Second, 5 * time.Second

// origin says where the address of a connection comes from.
type origin int

const (
	fromSocket origin = iota
	// fromHeader is the client's address from a header of the PROXY protocol.
	fromHeader
	// fromBalancer is the load balancer's own address, because its header named no client.
	fromBalancer
	// headerMissing is the address of a load balancer that should have sent a header.
	headerMissing
)

// conn is a client's connection.
type conn struct {
	batchingConn
	all    *clients
	client *client
	addr   netip.Addr
	origin origin
	// addrText is addr as the value of a header.
	addrText []string
	// unread was received together with the header of the PROXY protocol.
	unread []byte
	// unlisted receives the address if the first read of an ordinary connection has a header of the PROXY protocol.
	unlisted *atomic.Pointer[netip.Addr]
	// lingers is set if the client may still be sending a request body when the connection is closed.
	lingers atomic.Bool
}

func (c *conn) setAddr(addr netip.Addr) { c.addr, c.addrText = addr, []string{addr.String()} }

// isTrusted reports whether the forwarded headers on the connection count. A TCP load balancer passes the headers of
// its clients unchanged, so its own address is never trusted.
func (c *conn) isTrusted(trusted []netip.Prefix) bool {
	return (c.origin == fromSocket || c.origin == fromHeader) && contains(trusted, c.addr)
}

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	if len(c.unread) > 0 {
		n := copy(p, c.unread)
		c.unread = c.unread[n:]
		return n, nil
	}
	n, err := c.TCPConn.Read(p)
	if c.unlisted != nil {
		if bytes.HasPrefix(p[:n], proxyproto.SIGV1) || bytes.HasPrefix(p[:n], proxyproto.SIGV2) {
			c.unlisted.Store(new(c.addr))
		}
		c.unlisted = nil
	}
	return n, err
}

// Close implements net.Conn.
func (c *conn) Close() error {
	if c.lingers.Swap(false) {
		go c.linger()
		return nil
	}
	return c.closeThen(func() {
		c.all.mu.Lock()
		defer c.all.mu.Unlock()
		c.all.forget(c)
	})
}

// linger discards what the client still sends, and then closes the connection.
func (c *conn) linger() {
	buf, _ := copyBuffers.Get().(*buffer)
	defer copyBuffers.Put(buf)
	err := c.CloseWrite()
	for end := time.Now().Add(lingerTotal); err == nil && time.Now().Before(end); {
		if err = c.SetReadDeadline(time.Now().Add(lingerIdle)); err == nil {
			_, err = c.TCPConn.Read(buf[:])
		}
	}
	_ = c.Close() // the response has been sent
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
	secure bool
}

// Accept implements net.Listener. It returns the connections of ordinary clients, and serves the connections of load
// balancers itself.
func (l *listener) Accept() (net.Conn, error) {
	for {
		// Go enables TCP keepalives. They must stay on, because the eBPF datapath forgets a connection to the proxy
		// after ten minutes of silence (PROXY_TIMEOUT).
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
		c := &conn{all: &l.server.clients}
		c.socket = newSocket(raw)
		c.setAddr(addr)
		if contains(settings.ProxyProtocol, addr) {
			c.origin = headerMissing
		} else {
			c.unlisted = &l.server.unlistedBalancer
		}
		balancer := c.origin == headerMissing || c.isTrusted(settings.TrustedProxies)
		switch {
		case !l.admit(c, balancer):
		case balancer:
			go l.serveBalancer(c, settings.TrustedProxies)
		default:
			return l.wrap(c), nil
		}
	}
}

func (l *listener) wrap(c *conn) net.Conn {
	if l.secure {
		return tls.Server(c, l.server.tls)
	}
	return c
}

// admit applies the connection limits, and reports whether c stays open.
func (l *listener) admit(c *conn, unlimited bool) bool {
	closed := c.all.admit(c, unlimited)
	if closed != nil {
		l.server.rejected.connections.Add(1)
		_ = closed.TCPConn.Close() // nothing was written that could be lost
	}
	return closed != c
}

// serveBalancer serves a connection of a trusted proxy, or of a load balancer that uses the PROXY protocol.
func (l *listener) serveBalancer(c *conn, trusted []netip.Prefix) {
	if c.origin == headerMissing {
		if err := c.readProxyHeader(); err != nil {
			if !errors.As(err, new(*net.OpError)) { // a TCP health check ends with a reset
				l.server.rejected.proxyHeader.Add(1)
			}
			_ = c.Close() // nothing was written
			return
		}
		if c.origin == fromHeader && !l.admit(c, c.isTrusted(trusted)) {
			return
		}
	}
	server := l.server.public
	if c.isTrusted(trusted) {
		server = l.server.trusted
	}
	single := &singleListener{l, l.wrap(c)}
	_ = server.Serve(single) // it always ends with an error, and leaves the connection open
	if single.conn != nil {
		_ = c.Close() // the server has shut down
	}
}

// readProxyHeader reads a header of the PROXY protocol, version 1 or 2, if the connection begins with one.
func (c *conn) readProxyHeader() error {
	if err := c.SetReadDeadline(time.Now().Add(headerTimeout)); err != nil {
		return err
	}
	reader := bufio.NewReaderSize(c.TCPConn, 256)
	header, err := proxyproto.Read(reader)
	switch {
	case errors.Is(err, proxyproto.ErrNoProxyProtocol):
	case err != nil:
		return err
	default:
		c.origin = fromBalancer
		if source, _, isTCP := header.TCPAddrs(); isTCP && header.Command.IsProxy() {
			c.origin = fromHeader
			c.setAddr(source.AddrPort().Addr().Unmap())
		}
	}
	c.unread, _ = reader.Peek(reader.Buffered())
	return c.SetReadDeadline(time.Time{})
}

// singleListener passes one connection to an http.Server.
type singleListener struct {
	net.Listener
	conn net.Conn
}

// Accept implements net.Listener.
func (l *singleListener) Accept() (net.Conn, error) {
	c := l.conn
	if l.conn = nil; c == nil {
		return nil, net.ErrClosed
	}
	return c, nil
}

// Close implements net.Listener. It leaves the real listener open.
func (*singleListener) Close() error { return nil }

func loopbackLike(addr netip.Addr) netip.Addr {
	if addr.Is4() {
		return netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	return netip.IPv6Loopback()
}

func contains(prefixes []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(addr) })
}
