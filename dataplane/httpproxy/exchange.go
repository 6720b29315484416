package httpproxy

import (
	"io"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"
)

// exchange is one request with its response. It wraps the ResponseWriter to count the response and to detect a client
// that has stalled.
type exchange struct {
	http.ResponseWriter
	server  *Server
	request *http.Request
	conn    *conn
	began   time.Time
	// client and secure describe the original request. They come from headers if the peer is a trusted proxy.
	client          netip.Addr
	secure, trusted bool
	// path is the normalized escaped path, and prefix the path of its route.
	path, prefix string

	// These fields are nil until the request is routed.
	spec     *Pool
	pool     *pool
	counters *counters
	upstream *upstream

	body    requestBody
	writing progress
	status  int
	written int64
	// interrupts is set if the response began before the end of a forwarded HTTP/1 body.
	interrupts bool
	// failure is the reason for a 502, 503 or 504.
	failure error
}

// progress detects an operation that makes no progress between sweeps.
type progress struct {
	// steps is odd during an operation.
	steps atomic.Uint64
	// Only Sweep uses seen and since.
	seen  uint64
	since time.Time
}

func (p *progress) stalled(now time.Time) bool {
	if steps := p.steps.Load(); steps%2 == 0 || steps != p.seen {
		p.seen, p.since = steps, now
	}
	if now.Sub(p.since) < stallTimeout {
		return false
	}
	p.since = now
	return true
}

// requestBody is the client's body. It stays readable when an attempt fails before it has read anything.
type requestBody struct {
	io.Reader
	reading progress
	// mayPause is set for gRPC, whose client streams can be silent for a long time.
	mayPause atomic.Bool
	// failed and ended are set by the last read.
	failed, ended atomic.Bool
}

// Read implements io.Reader.
func (b *requestBody) Read(p []byte) (int, error) {
	b.reading.steps.Add(1)
	n, err := b.Reader.Read(p)
	b.reading.steps.Add(1)
	if err == io.EOF { //nolint:errorlint // readers return io.EOF itself
		b.ended.Store(true)
	} else if err != nil {
		b.failed.Store(true)
	}
	return n, err
}

// Close implements io.Closer. net/http closes the client's body.
func (*requestBody) Close() error { return nil }

func (b *requestBody) touched() bool { return b.reading.steps.Load() > 0 }

// abortIfStalled makes a read or write fail if it has waited for the client for stallTimeout.
func (x *exchange) abortIfStalled(now time.Time) bool {
	if !x.writing.stalled(now) && (x.body.mayPause.Load() || !x.body.reading.stalled(now)) {
		return false
	}
	control, past := http.NewResponseController(x.ResponseWriter), time.Unix(1, 0)
	_, _ = control.SetReadDeadline(past), control.SetWriteDeadline(past) // they fail if the connection is closed
	return true
}

// WriteHeader implements http.ResponseWriter.
func (x *exchange) WriteHeader(status int) {
	if status >= http.StatusOK {
		x.record(status)
		header := x.Header()
		if _, has := header["Content-Type"]; !has {
			header["Content-Type"] = nil // net/http would guess a type
		}
		// After a response that interrupts an upload, the rest of the body would precede the next request.
		x.interrupts = x.request.ProtoMajor == 1 && x.body.Reader != nil && !x.body.ended.Load()
		if x.interrupts || x.server.retiring.Load() {
			header.Set("Connection", "close") // for HTTP/2, net/http sends GOAWAY instead
		}
	}
	x.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (x *exchange) Write(p []byte) (int, error) {
	x.writing.steps.Add(1)
	n, err := x.ResponseWriter.Write(p)
	x.writing.steps.Add(1)
	x.written += int64(n)
	return n, err
}

// FlushError is for http.ResponseController.
func (x *exchange) FlushError() error {
	x.writing.steps.Add(1)
	defer x.writing.steps.Add(1)
	return http.NewResponseController(x.ResponseWriter).Flush()
}

// Unwrap is for http.ResponseController.
func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

// record counts the response when its headers are known, so that a long stream counts immediately.
func (x *exchange) record(status int) {
	if x.status != 0 {
		return
	}
	if x.status = status; x.counters != nil {
		x.counters.add(status, time.Since(x.began))
	}
}

// finish also runs when ReverseProxy aborts the response with a panic.
func (x *exchange) finish(log bool) {
	if x.upstream != nil {
		x.upstream.release()
	}
	if x.request.ProtoMajor == 2 {
		// The request must count against the client's limit for as long as it waits for that client.
		if x.written > 0 {
			_ = x.FlushError() // the client has disconnected or stalled
		}
		x.conn.awaitRoom()
	}
	x.conn.end(x)
	if log {
		x.server.log.Load().add(x)
	}
	x.limitRest()
}

// limitRest limits what net/http does with an HTTP/1 connection after the handler has returned, where Sweep cannot see
// it. net/http then sends the buffered end of the response, and reads the rest of the request body.
func (x *exchange) limitRest() {
	if x.request.ProtoMajor != 1 || x.status == http.StatusSwitchingProtocols {
		return
	}
	// These calls fail only if the connection is closed.
	control := http.NewResponseController(x.ResponseWriter)
	_ = control.SetWriteDeadline(time.Now().Add(stallTimeout))
	switch {
	case x.interrupts && !x.body.ended.Load():
		// net/http clears the read deadline when it interrupts the transport's read.
		time.AfterFunc(lingerTime, func() { _ = x.conn.CloseRead() })
	case x.request.ContentLength != 0 && x.body.Reader == nil:
		_ = control.SetReadDeadline(time.Now().Add(headerTimeout))
	}
}
