package httpproxy

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"net/url"
	"strings"
	"sync"

	"golang.org/x/net/http2"
)

// sharedBodyMax is the largest announced body that shares a connection with other requests. The bodies that an
// application has not read count against the connection's flow control window, so they could block other clients.
const sharedBodyMax = 64 << 10

func newH2CTransport(u *upstream) *http.Transport {
	t := &http.Transport{
		DialContext:        func(context.Context, string, string) (net.Conn, error) { return u.dial() },
		DisableCompression: true, MaxIdleConnsPerHost: idleConnsMax,
		IdleConnTimeout: upstreamIdleTimeout, ExpectContinueTimeout: continueTimeout,
		MaxResponseHeaderBytes: responseHeaderBytesMax, Protocols: new(http.Protocols),
	}
	t.Protocols.SetUnencryptedHTTP2(true)
	return t
}

// roundTripH2C sends the request over HTTP/2 without TLS.
func roundTripH2C(t *http.Transport, x *exchange) (response *http.Response, err error) {
	in, attempt := x.request, &h2cAttempt{x: x}
	// The transport ignores the URL's host, and sends an opaque path without escaping it.
	target := &url.URL{Scheme: "http", Host: "upstream", Opaque: x.target}
	if strings.HasPrefix(x.target, "//") {
		target.Opaque = "//" + in.Host + x.target
	}
	if _, has := in.Header["User-Agent"]; !has {
		in.Header["User-Agent"] = nil // the transport would add its own
	}
	out := &http.Request{
		Method: in.Method, URL: target, Host: in.Host, Header: in.Header, ContentLength: in.ContentLength,
		Trailer: in.Trailer, // net/http fills it at the end of the body
	}
	if x.hasBody() {
		out.Body = attempt
	}
	out = out.WithContext(httptrace.WithClientTrace(in.Context(), &httptrace.ClientTrace{
		Got1xxResponse: attempt.interim,
	}))
	var sender http.RoundTripper = t
	if in.ContentLength > sharedBodyMax {
		own, err := t.NewClientConn(in.Context(), "http", "upstream:80")
		if err != nil {
			return nil, err
		}
		context.AfterFunc(in.Context(), func() { _ = own.Close() }) // the exchange has ended
		sender = own
	}
	response, err = sender.RoundTrip(out)
	attempt.mu.Lock()
	attempt.responded = true
	attempt.mu.Unlock()
	if err != nil {
		return nil, errors.Join(err, attempt.Close())
	}
	return response, nil
}

// h2cAttempt is the request body for one upstream. The transport cannot end a stream while it reads the body, so Close
// interrupts a read. It leaves the client's body intact if nothing was read.
type h2cAttempt struct {
	x *exchange

	mu                sync.Mutex
	responded, closed bool
	// source is nil until the first read.
	source io.Reader
}

// interim is called by a goroutine of the transport.
func (a *h2cAttempt) interim(status int, header textproto.MIMEHeader) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.responded {
		a.x.sendInterim(status, http.Header(header))
	}
	return nil
}

// Read implements io.Reader.
func (a *h2cAttempt) Read(p []byte) (int, error) {
	a.mu.Lock()
	if a.source == nil && !a.closed {
		a.source = a.open()
	}
	source := a.source
	a.mu.Unlock()
	if source == nil {
		return 0, http.ErrBodyReadAfterClose
	}
	return source.Read(p)
}

// open returns the client's body. An HTTP/1 body passes through a pipe, because interrupting it would cancel the
// response.
func (a *h2cAttempt) open() io.Reader {
	x := a.x
	x.body.reading.steps.Add(2) // another upstream must not get the body from now on
	if x.request.ProtoMajor == 2 {
		return &x.body
	}
	r, w := io.Pipe()
	context.AfterFunc(x.request.Context(), func() { _ = r.Close() })
	x.uploading.Go(func() {
		_, err := io.Copy(w, &x.body)
		w.CloseWithError(err)
	})
	return r
}

// Close implements io.Closer.
func (a *h2cAttempt) Close() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	if pipe, is := a.source.(*io.PipeReader); is {
		return pipe.Close()
	}
	if a.source != nil {
		a.x.interruptBody()
	}
	return nil
}

// reportGRPCFailure ends a gRPC response whose connection has failed with the status UNAVAILABLE, as the client would
// see it without a proxy. Clients retry that status, but not the INTERNAL of a reset stream.
func reportGRPCFailure(header http.Header, cause error) (reported bool) {
	kind, _, _ := strings.Cut(header.Get("Content-Type"), "+")
	if kind != "application/grpc" || errors.As(cause, new(http2.StreamError)) {
		return false
	}
	header.Set(http.TrailerPrefix+"Grpc-Status", "14")
	header.Set(http.TrailerPrefix+"Grpc-Message", "the connection from the proxy to the service failed")
	return true
}
