package httpproxy

import (
	"net/http"
	"net/netip"
	"sync"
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
	// earlierPrefix is the header X-Forwarded-Prefix of a trusted proxy.
	earlierPrefix []string
	// target is the path and the query for the upstream.
	target string
	// upgrade contains the protocols to which the client wants to switch.
	upgrade []string
	// authCookies contains the Set-Cookie headers of the authentication service.
	authCookies []string
	// authorization is the client's own Authorization header on a protected route.
	authorization []string
	// preflight is set if the request has skipped authentication because it is a CORS preflight.
	preflight bool

	// These fields are nil until the request is routed.
	site     *Site
	spec     *Pool
	pool     *pool
	counters *counters
	upstream *upstream

	// ratedBy contains the IDs of the services whose rate limits have counted the request.
	ratedBy []string
	// cachedETags is the client's own If-None-Match. compressor is set while the response is compressed.
	cachedETags string
	compressor  *compressor

	body requestBody
	// uploading contains the goroutines that read the body.
	uploading sync.WaitGroup
	writing   progress
	status    int
	written   int64
	// unflushed is set while a part of the response may be in a buffer.
	unflushed bool
	// gathering is set while the client's socket joins writes. It implies unflushed.
	gathering bool
	// closes makes the response ask the client to reconnect.
	closes bool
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

// abortIfStalled makes a read or write fail if it has waited for the client for stallTimeout.
func (x *exchange) abortIfStalled(now time.Time) bool {
	if !x.writing.stalled(now) && (x.body.mayPause.Load() || !x.body.reading.stalled(now)) {
		return false
	}
	control, past := http.NewResponseController(x.ResponseWriter), time.Unix(1, 0)
	_, _ = control.SetReadDeadline(past), control.SetWriteDeadline(past) // they fail if the connection is closed
	return true
}

// WriteHeader implements http.ResponseWriter for final responses.
func (x *exchange) WriteHeader(status int) {
	x.record(status)
	header := x.Header()
	x.setHSTS(header)
	if _, has := header["Content-Type"]; !has {
		header["Content-Type"] = nil // net/http would guess a type
	}
	// After a response that interrupts an upload, the rest of the body would precede the next request. With this
	// header, net/http also leaves the body alone while the response is sent.
	if x.closes || x.bodyRemains() || x.server.retiring.Load() {
		header.Set("Connection", "close") // for HTTP/2, net/http sends GOAWAY instead
	}
	x.addAuthCookies(header)
	x.unflushed = true
	x.ResponseWriter.WriteHeader(status)
}

// bodyRemains reports whether an HTTP/1 connection contains unread parts of the request.
func (x *exchange) bodyRemains() bool {
	return x.request.ProtoMajor == 1 && x.hasBody() && !x.body.ended.Load()
}

// Write implements http.ResponseWriter.
func (x *exchange) Write(p []byte) (int, error) {
	x.writing.steps.Add(1)
	n, err := x.ResponseWriter.Write(p)
	x.writing.steps.Add(1)
	x.written, x.unflushed = x.written+int64(n), true
	return n, err
}

func (x *exchange) flush() { x.flushOrGather(false) }

// flushOrGather empties the buffers of net/http. If more data follows immediately, the socket may keep the content.
func (x *exchange) flushOrGather(more bool) {
	if !x.unflushed {
		return
	}
	x.writing.steps.Add(1)
	if more && !x.gathering {
		x.conn.gather(&x.writing)
	}
	_ = http.NewResponseController(x.ResponseWriter).Flush() // a failure cancels the request's context
	if !more && x.gathering {
		x.conn.sendGathered()
	}
	x.unflushed, x.gathering = more, more
	x.writing.steps.Add(1)
}

// flushBeforeRead ensures that the client has the response so far while the proxy waits for the task.
func (x *exchange) flushBeforeRead(task upstreamConn) {
	switch {
	case x.compressor == nil:
		// HTTP/2 has batchingConn. With TLS, a read can wait although the task's socket has data.
		x.flushOrGather(x.unflushed && x.request.ProtoMajor == 1 && !x.bodyRemains() && !task.usesTLS() &&
			task.socket.hasUnreadData())
	case !task.socket.hasUnreadData(): // each flush makes a compressed response larger
		x.compressor.flush()
	}
}

// record counts the response when its headers are known, so that a long stream counts immediately.
func (x *exchange) record(status int) {
	if x.status != 0 {
		return
	}
	if x.status = status; x.counters != nil {
		x.counters.add(status, time.Since(x.began))
	}
}

// finish also runs when a panic aborts the response.
func (x *exchange) finish(log bool) {
	if x.upstream != nil {
		x.upstream.release()
	}
	if x.gathering {
		x.flush()
	}
	if x.request.ProtoMajor == 2 {
		// The request must count against the client's limit for as long as it waits for that client.
		if x.written > 0 {
			x.flush()
		}
		x.conn.awaitRoom()
	}
	x.limitRest()
	x.conn.end(x)
	if log {
		x.server.log.Load().add(x)
	}
}

// limitRest ends the request body, and limits what net/http does with an HTTP/1 connection after the handler has
// returned, where Sweep cannot see it. net/http then sends the buffered end of the response.
func (x *exchange) limitRest() {
	if x.status == http.StatusSwitchingProtocols {
		return
	}
	if x.hasBody() {
		x.interruptBody()
		x.uploading.Wait()
	}
	if x.request.ProtoMajor == 1 {
		x.conn.lingers.Store(x.bodyRemains() && (!x.body.failed.Load() || x.body.tooLarge.Load()))
		// The call fails only if the connection is closed.
		_ = http.NewResponseController(x.ResponseWriter).SetWriteDeadline(time.Now().Add(stallTimeout))
	}
}
