package rpc

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/ca"
	"shoal/internal/roundtrip"
)

// Client calls the routes of managers. Connections are kept and shared; after the
// credentials were swapped, new calls use new connections.
type Client struct {
	dial   DialFunc
	source *ca.Source  // nil for a client that joins
	joins  *tls.Config // nil for a client with credentials
	ctx    context.Context
	cancel context.CancelFunc

	roundTrips *roundTrips
	// slowPool replaces pool on a slow link, because an HTTP/2 connection cannot change its ping timeout.
	pool, slowPool *Pool
	conns          Conns
}

// NewClient makes a client that shows the node's certificate and accepts only
// managers of its cluster. dial may be nil for the ordinary one.
func NewClient(source *ca.Source, dial DialFunc) *Client { return newClient(source, nil, dial) }

// NewJoinClient makes a client for a node that has only a token: it accepts only
// managers whose root the token pins, and reaches only open routes.
func NewJoinClient(token ca.Token, dial DialFunc) *Client {
	return newClient(nil, ca.JoinConfig(token, protocolHTTP), dial)
}

func newClient(source *ca.Source, joins *tls.Config, dial DialFunc) *Client {
	c := &Client{dial: dial.OrDefault(), source: source, joins: joins}
	c.pool, c.slowPool = c.newPool(pingAfter, pingTimeout), c.newPool(pingAfter, slowPingTimeout)
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.roundTrips = &roundTrips{Table: roundtrip.Table{MaxAge: roundTripAge}, ctx: c.ctx}
	return c
}

// Clone returns a client for the same managers with connections of its own, so that its calls never wait behind the
// bodies and streams of c. The caller closes it. It cannot dial after c is closed.
func (c *Client) Clone() *Client {
	clone := newClient(c.source, c.joins, c.dial)
	clone.roundTrips = c.roundTrips
	return clone
}

// CloneForSession is Clone for a caller that detects a dead manager with heartbeats. The connections are pinged rarely,
// so the caller must replace the client after a heartbeat has failed.
func (c *Client) CloneForSession() *Client {
	clone := c.Clone()
	clone.pool = clone.newPool(sessionPingAfter, slowPingTimeout)
	clone.slowPool = clone.pool
	return clone
}

// Close ends every connection, and with them the calls and streams on them.
func (c *Client) Close() {
	c.cancel()
	c.conns.CloseAll()
	c.pool.CloseIdleConnections()
	c.slowPool.CloseIdleConnections()
}

// Call sends in (nil for no body) as JSON to a route of the manager at addr (host:port) and decodes the answer into
// out (nil to ignore it). If the route returned an error, Call returns it with its kind. If the manager cannot be
// reached, the error is of kind api.Unavailable.
func (c *Client) Call(ctx context.Context, addr, method, path string, in, out any) error {
	what := method + " " + path + " at " + addr
	res, err := c.send(ctx, addr, method, path, in)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(res.Body, maxBody+1))
	if err != nil {
		return unavailable(what, err)
	}
	if len(raw) > maxBody {
		return fmt.Errorf("%s: response is larger than %d bytes", what, maxBody)
	}
	if out == nil {
		return nil
	}
	if err := json.Unmarshal(raw, out); err != nil {
		return fmt.Errorf("%s: decode response: %w", what, err)
	}
	return nil
}

// CallUnless is Call, but gives up with a NotSentError if moot ends while there is no connection yet. A machine without
// power would keep the caller waiting for dialTimeout.
func (c *Client) CallUnless(ctx, moot context.Context, addr, method, path string, in, out any) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var connected atomic.Bool
	defer context.AfterFunc(moot, func() {
		if !connected.Load() {
			cancel()
		}
	})()
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	err := c.Call(httptrace.WithClientTrace(ctx, trace), addr, method, path, in, out)
	if err != nil && moot.Err() != nil && !connected.Load() {
		return &NotSentError{unavailable(method+" "+path+" at "+addr, err)}
	}
	return err
}

// Stream calls a route that answers with a stream of JSON lines. The caller must end it, by ending ctx or with the
// stream's Close.
func (c *Client) Stream(ctx context.Context, addr, path string, in any) (*Stream, error) {
	res, err := c.send(ctx, addr, http.MethodPost, path, in)
	if err != nil {
		return nil, err
	}
	return newStream("POST "+path+" at "+addr, res.Body), nil
}

// send returns an answer with status 200, whose body the caller closes.
func (c *Client) send(ctx context.Context, addr, method, path string, in any) (*http.Response, error) {
	what := method + " " + path + " at " + addr
	var body []byte
	if in != nil {
		var err error
		if body, err = json.Marshal(in); err != nil {
			return nil, fmt.Errorf("%s: encode %T: %w", what, in, err)
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, "https://"+addr+path, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	req.Header.Set("Content-Type", "application/json")
	pool := c.pool
	if c.IsSlow(addr) {
		pool = c.slowPool
	}
	res, err := pool.RoundTrip(req)
	var dial *net.OpError
	if errors.As(err, &dial) && dial.Op == "dial" {
		return nil, &NotSentError{unavailable(what, err)}
	}
	if err != nil {
		return nil, unavailable(what, err)
	}
	if res.StatusCode != http.StatusOK {
		defer res.Body.Close()
		return nil, decodeError(what, res)
	}
	return res, nil
}

func (c *Client) newPool(pingAfter, pingTimeout time.Duration) *Pool {
	return NewPool(c.source, func() *http.Transport { return c.newTransport(pingAfter, pingTimeout) })
}

func (c *Client) newTransport(pingAfter, pingTimeout time.Duration) *http.Transport {
	t := &http.Transport{
		DialTLSContext:     c.connect,
		ForceAttemptHTTP2:  true,
		Protocols:          new(http.Protocols),
		DisableCompression: true,
		IdleConnTimeout:    0, // the server closes idle connections
		HTTP2: &http.HTTP2Config{
			SendPingTimeout:  pingAfter,
			PingTimeout:      pingTimeout,
			WriteByteTimeout: 2 * pingTimeout,
		},
	}
	t.Protocols.SetHTTP2(true)
	return t
}

// connect dials a manager and does the TLS handshake.
func (c *Client) connect(ctx context.Context, network, addr string) (net.Conn, error) {
	raw, err := c.dialKept(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout(addr, dialTimeout))
	defer cancel()
	if c.joins == nil {
		return ca.Connect(ctx, raw, c.source, ca.ExpectedPeer{Role: swarm.NodeRoleManager}, protocolHTTP)
	}
	conn := tls.Client(raw, c.joins)
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, raw.Close())
	}
	return conn, nil
}

// dialKept dials a manager. Close ends the dial and the connection.
func (c *Client) dialKept(ctx context.Context, network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	raw, err := c.dialMeasured(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return c.conns.Keep(raw)
}
