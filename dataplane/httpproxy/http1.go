package httpproxy

import (
	"bufio"
	"context"
	"errors"
	"io"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// interimMax limits the 1xx responses before the final response.
const interimMax = 5

var errUnsolicited = errors.New("the task closed an idle connection or sent data on it")

// http1Transport sends HTTP/1.1 requests to one upstream. It replaces http.Transport, which escapes the request target,
// loses a response that arrives while a write fails, and passes each request through two more goroutines.
type http1Transport struct {
	upstream *upstream

	mu   sync.Mutex
	idle []*http1Conn
}

// http1Conn is a connection of an http1Transport.
type http1Conn struct {
	upstreamConn
	limit  io.LimitedReader
	reader *bufio.Reader
	writer *bufio.Writer
	expiry *time.Timer
	// copying is the exchange whose response body is being read.
	copying *exchange
}

// Read implements io.Reader. It first flushes the response, because the application may take long to continue it.
func (c *http1Conn) Read(p []byte) (int, error) {
	if c.copying != nil {
		c.copying.flushBeforeRead(c.upstreamConn)
	}
	return c.upstreamConn.Read(p)
}

// roundTrip returns a response whose body is an *http1Body.
func (t *http1Transport) roundTrip(x *exchange) (*http.Response, error) {
	for {
		c := t.takeIdle()
		reused := c != nil
		if !reused {
			dialed, err := t.upstream.dial()
			if err != nil {
				return nil, err
			}
			c = &http1Conn{upstreamConn: dialed, writer: bufio.NewWriter(dialed)}
			c.limit.R, c.reader = c, bufio.NewReader(&c.limit)
		}
		body := &http1Body{transport: t, conn: c}
		err := body.send(x, reused)
		if err == nil {
			err = body.receiveHead(x)
		}
		if err == nil {
			return body.response, nil
		}
		body.upload.noteResponse(http.StatusBadGateway) // it may still wait for status 100
		_ = body.Close()                                // it never fails
		if !reused || !errors.Is(err, errUnsolicited) {
			return nil, err
		}
	}
}

func (c *http1Conn) discard() { _ = c.Close() } // no data is waiting to be sent

// http1Body is one use of a connection, and the body of its response. It returns the connection to the transport when
// it is closed after the end of the request and the response.
type http1Body struct {
	io.Reader
	transport *http1Transport
	conn      *http1Conn
	// upload is nil if the request has no body.
	upload   *upload
	response *http.Response
	// unwatch is nil until the request is sent. It returns false if the client has already disconnected.
	unwatch func() bool
	ended   bool
}

// send sends the request and waits until the response begins. It first checks that the socket is silent, because late
// data of an earlier response would be taken for this response. The check replaces the read that would fail before the
// wait, so it costs no system call.
func (b *http1Body) send(x *exchange, reused bool) error {
	// A TLS 1.3 server sends session tickets after the handshake, so a new connection is not silent.
	expectsTickets := !reused && b.conn.usesTLS()
	raw, err := b.conn.socket.SyscallConn()
	if err != nil {
		return err
	}
	waitErr := raw.Read(func(fd uintptr) (done bool) {
		if b.unwatch != nil {
			return true
		}
		if err = errUnsolicited; expectsTickets || isSilent(fd) {
			err = b.conn.sendHead(x)
		}
		if err != nil {
			return true
		}
		if x.hasBody() {
			b.upload = startUpload(x, b.conn)
		}
		b.unwatch = context.AfterFunc(x.request.Context(), func() { b.passDisconnect(x.request) })
		return expectsTickets
	})
	return errors.Join(err, waitErr)
}

// passDisconnect tells the application that the client has disconnected. An HTTP/1 client may only have closed its
// sending side, or may not wait for a response. The application therefore gets the whole request and time to respond.
func (b *http1Body) passDisconnect(r *http.Request) {
	if r.ProtoMajor == 2 {
		b.conn.discard()
		return
	}
	// These calls fail only if the connection is closed.
	_ = b.conn.SetDeadline(time.Now().Add(stallTimeout))
	if b.upload != nil {
		<-b.upload.done
	}
	_ = b.conn.CloseWrite()
}

// receiveHead passes interim responses to the client, and reads the head of the final response.
func (b *http1Body) receiveHead(x *exchange) error {
	c := b.conn
	c.limit.N = responseHeaderBytesMax
	for range interimMax + 1 {
		response, err := http.ReadResponse(c.reader, x.request)
		switch {
		case err != nil:
			return err
		case response.StatusCode < http.StatusContinue:
			return errors.New("unexpected status " + response.Status)
		case response.StatusCode >= http.StatusOK || response.StatusCode == http.StatusSwitchingProtocols:
			if response.StatusCode != http.StatusSwitchingProtocols { // otherwise, the connection is never reused
				c.copying, b.ended = x, response.Body == http.NoBody
			}
			b.upload.noteResponse(response.StatusCode)
			c.limit.N, b.response, b.Reader = math.MaxInt64, response, response.Body
			response.Body = b
			return nil
		}
		x.sendInterim(response.StatusCode, response.Header)
		b.upload.noteResponse(response.StatusCode)
	}
	return errors.New("too many 1xx responses")
}

// Read implements io.Reader.
func (b *http1Body) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	b.ended = b.ended || err == io.EOF //nolint:errorlint // readers return io.EOF itself
	return n, err
}

// Close implements io.Closer. It does not close the inner body, which would read the rest of the response.
func (b *http1Body) Close() error {
	c := b.conn
	reusable := b.ended && b.upload.finish(b.response) && !b.response.Close && c.reader.Buffered() == 0
	if b.unwatch == nil || !b.unwatch() || !reusable || c.hasBufferedTLS() || !b.transport.putIdle(c) {
		c.discard()
	}
	return nil
}

// ownHeaders are the headers that sendHead writes itself.
var ownHeaders = map[string]bool{"Host": true, "Content-Length": true}

// sendHead sends the request line and the headers. checkRequest and net/http have validated their syntax.
func (c *http1Conn) sendHead(x *exchange) error {
	r := x.request
	write := func(parts ...string) {
		for _, part := range parts {
			_, _ = c.writer.WriteString(part) // Flush returns the error
		}
	}
	write(r.Method, " ", x.target, " HTTP/1.1\r\nHost: ", r.Host, "\r\n")
	switch {
	case isChunked(r):
		write("Transfer-Encoding: chunked\r\n")
		if len(r.Trailer) > 0 {
			write("Trailer: ", strings.Join(slices.Sorted(maps.Keys(r.Trailer)), ", "), "\r\n")
		}
	case x.hasBody() || r.Header["Content-Length"] != nil || r.ProtoMajor == 2 && usuallyHasBody(r.Method):
		write("Content-Length: ", strconv.FormatInt(r.ContentLength, 10), "\r\n")
	}
	if err := r.Header.WriteSubset(c.writer, ownHeaders); err != nil {
		return err
	}
	write("\r\n")
	return c.writer.Flush()
}

// isChunked reports whether the request's body needs the chunked encoding. HTTP/2 allows trailers after a known length.
func isChunked(r *http.Request) bool {
	return r.ContentLength < 0 || r.ContentLength > 0 && len(r.Trailer) > 0
}

// usuallyHasBody reports whether HTTP/1.1 servers may require a length for the method, even if it is 0.
func usuallyHasBody(method string) bool {
	return method == http.MethodPost || method == http.MethodPut || method == http.MethodPatch
}

// takeIdle returns the connection that was used last, or nil.
func (t *http1Transport) takeIdle() *http1Conn {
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

func (t *http1Transport) putIdle(c *http1Conn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.idle) >= idleConnsMax {
		return false
	}
	c.copying, t.idle = nil, append(t.idle, c)
	if c.expiry != nil {
		c.expiry.Reset(upstreamIdleTimeout)
		return true
	}
	c.expiry = time.AfterFunc(upstreamIdleTimeout, func() {
		if c.usesTLS() {
			_ = c.CloseWrite() // without this alert, OpenSSL reports an error and forgets the session
		}
		c.discard()
		t.mu.Lock()
		defer t.mu.Unlock()
		t.idle = slices.DeleteFunc(t.idle, func(other *http1Conn) bool { return other == c })
	})
	return true
}

func (t *http1Transport) closeIdle() {
	for c := t.takeIdle(); c != nil; c = t.takeIdle() {
		c.discard()
	}
}
