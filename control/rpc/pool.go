package rpc

import (
	"net/http"
	"sync"

	"shoal/control/ca"
)

// Pool is an http.RoundTripper that reuses connections only while the node's credentials stay the same. A server reads
// the client's role from the certificate of the handshake, so an older connection would keep a promoted node a worker.
type Pool struct {
	source       *ca.Source
	newTransport func() *http.Transport

	mu          sync.Mutex
	transport   *http.Transport
	credentials *ca.Credentials
}

// NewPool returns a pool that calls newTransport for each set of credentials. source is nil for a client without any.
func NewPool(source *ca.Source, newTransport func() *http.Transport) *Pool {
	return &Pool{source: source, newTransport: newTransport}
}

// RoundTrip implements http.RoundTripper. Requests that started with older credentials keep running.
func (p *Pool) RoundTrip(req *http.Request) (*http.Response, error) {
	return p.current().RoundTrip(req)
}

func (p *Pool) current() *http.Transport {
	p.mu.Lock()
	defer p.mu.Unlock()
	var now *ca.Credentials
	if p.source != nil {
		now = p.source.Current()
	}
	if p.transport != nil && p.credentials == now {
		return p.transport
	}
	if p.transport != nil {
		p.transport.CloseIdleConnections()
	}
	p.transport, p.credentials = p.newTransport(), now
	return p.transport
}

// CloseIdleConnections closes the connections that no request uses.
func (p *Pool) CloseIdleConnections() { p.current().CloseIdleConnections() }
