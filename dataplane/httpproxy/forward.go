package httpproxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"sync"

	"golang.org/x/net/http/httpguts"
)

// resendsMax limits how often a request is sent again after an upstream has received it.
const resendsMax = 2

// statusClientClosed is the status that nginx made customary for a client that disconnected before the response.
const statusClientClosed = 499

// buffers implements httputil.BufferPool.
type buffers struct{ sync.Pool }

type buffer = [32 << 10]byte

var copyBuffers = &buffers{sync.Pool{New: func() any { return new(buffer) }}}

func (b *buffers) Get() []byte  { return b.Pool.Get().(*buffer)[:] }
func (b *buffers) Put(p []byte) { b.Pool.Put((*buffer)(p)) }

// forward passes the request to an upstream of the exchange's pool, and the response to the client.
func (x *exchange) forward() {
	if x.request.ContentLength != 0 {
		// net/http would otherwise discard a part of the body when the response begins.
		_ = http.NewResponseController(x.ResponseWriter).EnableFullDuplex() // both HTTP versions support it
	}
	proxy := httputil.ReverseProxy{
		Rewrite: x.rewrite, Transport: x, ErrorHandler: x.fail, BufferPool: copyBuffers, ErrorLog: x.server.errorLog,
	}
	proxy.ServeHTTP(x, x.request)
}

var schemes = map[bool][]string{false: {"http"}, true: {"https"}}

func (x *exchange) rewrite(r *httputil.ProxyRequest) {
	path := x.path
	if x.spec.Strip {
		if path = path[len(x.prefix):]; path == "" {
			path = "/"
		}
	}
	// Each upstream has its own transport, which ignores the URL's host. The query is forwarded as it is, because the
	// proxy does not interpret it.
	*r.Out.URL = url.URL{Scheme: "http", Host: "upstream", Path: path, RawQuery: r.In.URL.RawQuery,
		ForceQuery: r.In.URL.ForceQuery}
	if decoded, err := url.PathUnescape(path); err == nil && decoded != path {
		r.Out.URL.Path, r.Out.URL.RawPath = decoded, path
	}
	if r.Out.Body != nil {
		x.body.Reader = r.Out.Body
		x.body.mayPause.Store(x.spec.H2C)
		r.Out.Body, r.Out.Trailer = &x.body, r.In.Trailer // net/http fills In.Trailer at the end of the body
	}
	// After an upgrade to h2c, the client could send requests that bypass the routes and the forwarded headers.
	if httpguts.HeaderValuesContainsToken(r.Out.Header["Upgrade"], "h2c") {
		r.Out.Header.Del("Upgrade")
		r.Out.Header.Del("Connection")
	}
	x.setForwarded(r.In.Header, r.Out.Header)
}

// setForwarded describes the original request to the application. It drops the values of an untrusted client.
func (x *exchange) setForwarded(in, out http.Header) {
	for name := range out {
		if isForwarded(name) && (!x.trusted || strings.Contains(name, "_")) {
			delete(out, name)
		}
	}
	out["X-Forwarded-For"], out["X-Real-Ip"] = x.conn.addrText, x.conn.addrText
	out["X-Forwarded-Proto"], out["X-Forwarded-Host"] = schemes[x.secure], []string{x.request.Host}
	if x.spec.Strip && x.prefix != "" {
		out["X-Forwarded-Prefix"] = []string{x.prefix}
	}
	if !x.trusted {
		return
	}
	out["X-Real-Ip"] = []string{x.client.String()}
	if earlier := in["X-Forwarded-For"]; len(earlier) > 0 {
		out["X-Forwarded-For"] = []string{strings.Join(earlier, ", ") + ", " + x.conn.addrText[0]}
	}
	for _, name := range []string{"Forwarded", "X-Forwarded-Host"} {
		if values := in[name]; len(values) > 0 {
			out[name] = values
		}
	}
}

// isForwarded reports whether an application may take the header for one from its proxy. CGI and WSGI servers read an
// underscore as a hyphen.
func isForwarded(name string) bool {
	if name[0] != 'X' {
		return false
	}
	name = strings.ReplaceAll(strings.ToLower(name), "_", "-")
	return strings.HasPrefix(name, "x-forwarded-") || name == "x-real-ip"
}

// RoundTrip implements http.RoundTripper. It tries other upstreams while that cannot repeat a request's effect.
func (x *exchange) RoundTrip(r *http.Request) (*http.Response, error) {
	var failed []netip.AddrPort
	var lastErr error // of an upstream that received the request
	for {
		u, err := x.pool.acquire(r.Context(), x.client, x.began, failed)
		if err != nil {
			return nil, cmp.Or(lastErr, err)
		}
		response, err := u.roundTrip(r)
		if err == nil {
			x.upstream = u
			if response.StatusCode < http.StatusContinue { // net/http would panic when it writes the status
				return nil, errors.Join(fmt.Errorf("invalid status %d", response.StatusCode), response.Body.Close())
			}
			if response.StatusCode == http.StatusSwitchingProtocols {
				x.record(response.StatusCode)
				u.closeOnDrain(r.Context(), response.Body, x.spec.Drain)
			}
			return response, nil
		}
		u.release()
		switch {
		case r.Context().Err() != nil || x.body.touched():
			return nil, err
		case errors.As(err, new(dialError)):
		case r.Body != nil || !isIdempotent(r.Method) || len(failed) == resendsMax:
			return nil, err
		default:
			failed, lastErr = append(failed, u.addr), err
		}
	}
}

// isIdempotent reports whether a request may be repeated (RFC 9110, 9.2.2).
func isIdempotent(method string) bool {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodPut, http.MethodDelete:
		return true
	}
	return false
}

// fail responds when no upstream has. The response names no internal address.
func (x *exchange) fail(_ http.ResponseWriter, r *http.Request, err error) {
	x.failure = err
	switch {
	case r.Context().Err() != nil:
		x.record(statusClientClosed)
		panic(http.ErrAbortHandler) // a client that has only closed its sending side must not read an empty 200
	case x.body.failed.Load():
		x.reject(http.StatusBadRequest, "the request body is incomplete")
		return
	case errors.Is(err, errNoUpstream):
		x.reject(http.StatusServiceUnavailable, err.Error())
		return
	case errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded):
		x.reject(http.StatusGatewayTimeout, "the service did not accept a connection in time")
	case errors.As(err, new(dialError)):
		x.reject(http.StatusBadGateway, "the service does not accept connections on its port")
	default:
		x.reject(http.StatusBadGateway, "the service did not send a valid response")
	}
	x.counters.noteFailure(err)
}
