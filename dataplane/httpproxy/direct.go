package httpproxy

import (
	"bufio"
	"context"
	"errors"
	"io"
	"math"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"slices"
	"sync"
	"time"
)

// interimMax limits the 1xx responses before the final response.
const interimMax = 5

var errUnsolicited = errors.New("the task closed an idle connection or sent data on it")

// isDirect reports whether a request can use directTransport.
func isDirect(r *http.Request) bool {
	return r.Body == nil && (r.Method == http.MethodGet || r.Method == http.MethodHead) && r.Header["Upgrade"] == nil
}

// directTransport sends HTTP/1.1 requests on the caller's goroutine. http.Transport passes each request through two
// more goroutines, because a response can arrive while it sends a body. Most requests have no body.
type directTransport struct {
	upstream *upstream

	mu   sync.Mutex
	idle []*directConn
}

// directConn is a connection of a directTransport.
type directConn struct {
	upstreamConn
	limit  io.LimitedReader
	reader *bufio.Reader
	writer *bufio.Writer
	expiry *time.Timer
}

// RoundTrip implements http.RoundTripper for the requests that isDirect accepts.
func (t *directTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	for {
		c := t.takeIdle()
		reused := c != nil
		if !reused {
			dialed, err := t.upstream.dial()
			if err != nil {
				return nil, err
			}
			c = &directConn{upstreamConn: dialed, writer: bufio.NewWriter(dialed)}
			c.limit.R, c.reader = dialed, bufio.NewReader(&c.limit)
		}
		stop := context.AfterFunc(r.Context(), c.discard)
		response, err := c.exchange(r)
		if err == nil {
			response.Body = &directBody{response.Body, t, c, stop, !response.Close, response.Body == http.NoBody}
			return response, nil
		}
		stop()
		c.discard()
		if !reused || !errors.Is(err, errUnsolicited) {
			return nil, err
		}
	}
}

func (c *directConn) discard() { _ = c.Close() } // no data is waiting to be sent

func (c *directConn) exchange(r *http.Request) (*http.Response, error) {
	if err := c.sendAndAwait(r); err != nil {
		return nil, err
	}
	c.limit.N = responseHeaderBytesMax
	for range interimMax + 1 {
		response, err := http.ReadResponse(c.reader, r)
		switch {
		case err != nil:
			return nil, err
		case response.StatusCode >= http.StatusOK:
			c.limit.N = math.MaxInt64
			return response, nil
		case response.StatusCode < http.StatusContinue || response.StatusCode == http.StatusSwitchingProtocols:
			return nil, errors.New("unexpected status " + response.Status)
		}
		if trace := httptrace.ContextClientTrace(r.Context()); trace != nil && trace.Got1xxResponse != nil {
			if err := trace.Got1xxResponse(response.StatusCode, textproto.MIMEHeader(response.Header)); err != nil {
				return nil, err
			}
		}
	}
	return nil, errors.New("too many 1xx responses")
}

// sendAndAwait sends the request and waits until the response begins. It first checks that the socket is silent,
// because late data of an earlier response would be taken for this response. The check replaces the read that would
// fail before the wait, so it costs no system call.
func (c *directConn) sendAndAwait(r *http.Request) (err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	sent := false
	waitErr := raw.Read(func(fd uintptr) (done bool) {
		if sent {
			return true
		}
		if sent, err = true, errUnsolicited; isSilent(fd) {
			if err = r.Write(c.writer); err == nil {
				err = c.writer.Flush()
			}
		}
		return err != nil
	})
	return errors.Join(err, waitErr)
}

// directBody returns its connection to the transport when it is closed after the end of the response.
type directBody struct {
	io.Reader
	transport *directTransport
	conn      *directConn
	// stop keeps the request's end from closing the connection. It returns false if that has already happened.
	stop             func() bool
	keepAlive, ended bool
}

// Read implements io.Reader.
func (b *directBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	b.ended = b.ended || err == io.EOF //nolint:errorlint // readers return io.EOF itself
	return n, err
}

// Close implements io.Closer. It does not close the inner body, which would read the rest of the response.
func (b *directBody) Close() error {
	c := b.conn
	if b.conn = nil; c == nil {
		return nil
	}
	if !b.stop() || !b.ended || !b.keepAlive || c.reader.Buffered() > 0 || !b.transport.putIdle(c) {
		c.discard()
	}
	return nil
}

// takeIdle returns the connection that was used last, or nil.
func (t *directTransport) takeIdle() *directConn {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.idle) > 0 {
		c := t.idle[len(t.idle)-1]
		t.idle = slices.Delete(t.idle, len(t.idle)-1, len(t.idle))
		if c.expiry.Stop() {
			return c
		}
	}
	return nil
}

func (t *directTransport) putIdle(c *directConn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.idle) >= idleConnsMax {
		return false
	}
	t.idle = append(t.idle, c)
	if c.expiry != nil {
		c.expiry.Reset(upstreamIdleTimeout)
		return true
	}
	c.expiry = time.AfterFunc(upstreamIdleTimeout, func() {
		c.discard()
		t.mu.Lock()
		defer t.mu.Unlock()
		t.idle = slices.DeleteFunc(t.idle, func(other *directConn) bool { return other == c })
	})
	return true
}

func (t *directTransport) closeIdle() {
	for c := t.takeIdle(); c != nil; c = t.takeIdle() {
		c.discard()
	}
}
