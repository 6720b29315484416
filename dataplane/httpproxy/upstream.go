package httpproxy

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// dialTimeout is how long a request waits for a connection before it tries another upstream.
	dialTimeout = 300 * time.Millisecond
	// handshakeTimeout is the additional time for a TLS handshake.
	handshakeTimeout = 3 * time.Second
	// upstreamIdleTimeout is below the keep-alive timeouts of application servers (2 s in gunicorn). A request is
	// therefore never sent on a connection that the application is just closing.
	upstreamIdleTimeout    = time.Second
	idleConnsMax           = 1024
	responseHeaderBytesMax = 4 * headerBytesMax
	// An upstream that failed a dial is probed every probeInterval while requests may wait for it, and then every
	// probeTimeout. TCP alone would retry only after one second.
	probeInterval, probeTimeout = 50 * time.Millisecond, time.Second
	// refusedWait and silentWait are how long requests wait for an upstream that refuses or ignores connections, if
	// no other upstream is usable. The node of a task that has exited withdraws it within refusedWait.
	refusedWait, silentWait = time.Second, 5 * time.Second
)

var errDraining = errors.New("the task is draining")

// dialError means that the request was not sent.
type dialError struct{ error }

func (e dialError) Unwrap() error { return e.error }

// upstream is a task with the connections to it.
type upstream struct {
	pool  *pool
	addr  netip.AddrPort
	http1 http1Transport
	// h2c is nil unless the pool uses HTTP/2.
	h2c *http.Transport
	// accepting ends when the upstream starts to drain.
	accepting     context.Context
	stopAccepting context.CancelFunc

	// pool.mu guards these fields.
	spec   Upstream
	active int
	credit float64
	// failure is the error of the last dial while the upstream is being probed. Requests may wait for the upstream
	// until expectedUntil.
	failure       error
	expectedUntil time.Time
	// latency is a moving average of the time to connect. It extends dialTimeout for a distant node.
	latency time.Duration
	// sessions saves most full TLS handshakes, which the short upstreamIdleTimeout would make frequent.
	sessions tls.ClientSessionCache

	connsMu sync.Mutex
	conns   map[*socket]bool
}

func newUpstream(p *pool, addr netip.AddrPort, h2c bool) *upstream {
	u := &upstream{pool: p, addr: addr, conns: map[*socket]bool{}}
	u.accepting, u.stopAccepting = context.WithCancel(context.Background())
	u.http1.upstream = u
	if h2c {
		u.h2c = newH2CTransport(u)
	}
	return u
}

// roundTrip sends upgrades over HTTP/1.1 in every pool, because HTTP/2 has no upgrades.
func (u *upstream) roundTrip(x *exchange) (*http.Response, error) {
	if u.h2c != nil && x.upgrade == nil {
		return roundTripH2C(u.h2c, x)
	}
	return u.http1.roundTrip(x)
}

func (u *upstream) closeIdle() {
	u.http1.closeIdle()
	if u.h2c != nil {
		u.h2c.CloseIdleConnections()
	}
}

func (u *upstream) draining() bool { return u.accepting.Err() != nil }

// usable reports whether the upstream can take a request. The caller holds pool.mu.
func (u *upstream) usable() bool { return u.failure == nil && !u.draining() }

// drain stops new connections. The task's node stops the task once the remaining connections are closed.
func (u *upstream) drain() {
	u.stopAccepting()
	go u.closeIdle()
}

// abort fails the requests that wait for a task that no longer exists. It does not close the sockets, because they may
// still contain the end of a response.
func (u *upstream) abort() {
	u.drain()
	u.connsMu.Lock()
	defer u.connsMu.Unlock()
	for c := range u.conns {
		_, _ = c.CloseRead(), c.CloseWrite() // they fail if the task has reset the connection
	}
}

// release ends a request that acquire began.
func (u *upstream) release() {
	u.pool.mu.Lock()
	u.active--
	u.pool.mu.Unlock()
	if u.draining() {
		u.closeIdle()
	}
}

// upstreamConn removes itself from its upstream when it is closed.
type upstreamConn struct {
	// stream is socket itself, or TLS on top of it.
	stream
	socket   *socket
	upstream *upstream
}

type stream interface {
	net.Conn
	CloseWrite() error
}

// Close implements net.Conn.
func (c upstreamConn) Close() error {
	c.upstream.connsMu.Lock()
	delete(c.upstream.conns, c.socket)
	c.upstream.connsMu.Unlock()
	return c.socket.Close()
}

// dial never returns a connection that was established after the drain began. The task's node could not have seen
// that connection, and might already be stopping the task.
func (u *upstream) dial() (none upstreamConn, _ error) {
	u.pool.mu.Lock()
	timeout := dialTimeout + 2*u.latency
	u.pool.mu.Unlock()
	began := time.Now()
	c, err := u.connect(timeout)
	u.connsMu.Lock()
	draining := u.draining()
	if err == nil && !draining {
		u.conns[c.socket] = true
	}
	u.connsMu.Unlock()
	switch {
	case draining && err == nil:
		return none, dialError{errors.Join(errDraining, c.Close())}
	case draining:
		return none, dialError{errDraining}
	case err != nil:
		if failed, is := errors.AsType[*net.OpError](err); is {
			failed.Source = nil // the text would contain an empty local address
		}
		u.suspend(dialError{err})
		return none, dialError{err}
	}
	u.pool.mu.Lock()
	defer u.pool.mu.Unlock()
	u.latency = (u.latency + time.Since(began)) / 2
	return c, nil
}

// connect includes the TLS handshake, so that a request can still use another upstream if the handshake fails.
func (u *upstream) connect(timeout time.Duration) (upstreamConn, error) {
	tcp, err := (&net.Dialer{Timeout: timeout}).DialTCP(u.accepting, "tcp", netip.AddrPort{}, u.addr)
	if err != nil {
		return upstreamConn{}, err
	}
	socket, config := newSocket(tcp), u.tlsConfig()
	if config == nil {
		return upstreamConn{socket, socket, u}, nil
	}
	ctx, cancel := context.WithTimeout(u.accepting, handshakeTimeout)
	defer cancel()
	secured := tls.Client(socket, config)
	if err = secured.HandshakeContext(ctx); err != nil {
		_ = socket.Close() // a timeout has already closed it
		err = handshakeError{err}
	}
	return upstreamConn{secured, socket, u}, err
}

// suspend takes the upstream out of the rotation until a probe connects.
func (u *upstream) suspend(cause error) {
	p := u.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if u.failure != nil {
		return
	}
	timeout := silentWait
	switch {
	case errors.Is(cause, syscall.ECONNREFUSED) || errors.As(cause, new(tls.RecordHeaderError)):
		timeout = refusedWait
	case p.spec.Wakes:
		timeout = startTimeout
	}
	u.failure, u.expectedUntil = cause, time.Now().Add(timeout)
	p.announce()
	go u.probe(u.expectedUntil)
}

// probe connects until it succeeds. All waiting requests share this loop. It gives up after startTimeout and lets
// the next request try again, because endless probes would keep a service from scaling to zero.
func (u *upstream) probe(expectedUntil time.Time) {
	connected, end := make(chan time.Duration, 1), time.After(startTimeout+probeTimeout)
	var latency time.Duration
	var waiting atomic.Bool
	for probing := true; probing; {
		go func() {
			timeout := probeTimeout
			if waiting.CompareAndSwap(false, true) { // one probe at a time waits long enough for a slow link
				defer waiting.Store(false)
				timeout = silentWait
			}
			began := time.Now()
			if c, err := u.connect(timeout); err == nil {
				_ = c.Close() // nothing was sent
				select {
				case connected <- time.Since(began):
				default:
				}
			}
		}()
		interval := probeInterval
		if time.Now().After(expectedUntil) {
			interval = probeTimeout
		}
		select {
		case <-time.After(interval):
		case latency = <-connected:
			probing = false
		case <-end:
			probing = false
		case <-u.accepting.Done():
			return
		}
	}
	u.pool.mu.Lock()
	defer u.pool.mu.Unlock()
	u.failure, u.latency = nil, latency
	u.pool.announce()
}
