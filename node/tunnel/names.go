package tunnel

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
)

const (
	// resolveInterval is the minimum time between two DNS queries for a name, and the timeout of a query.
	resolveInterval = 10 * time.Second
	// maxResolved is the number of a name's addresses that are tried.
	maxResolved = 4
)

// endpoint is an endpoint that a user gave. A name is resolved in the background, so that a slow DNS server delays no
// probe.
type endpoint struct {
	text    string
	queried time.Time

	mu    sync.Mutex
	addrs []netip.AddrPort
	err   error
}

// resolve returns the last known addresses, and the error of the last query. With refresh, it starts another query,
// because the name may use dynamic DNS.
func (e *endpoint) resolve(refresh bool) ([]netip.AddrPort, error) {
	host, port, err := labels.ParseEndpoint(e.text)
	if err != nil {
		return nil, err
	}
	port = cmp.Or(port, api.NodeTunnelPort)
	if addr, err := netip.ParseAddr(host); err == nil {
		return []netip.AddrPort{netip.AddrPortFrom(addr, port)}, nil
	}
	if refresh && time.Since(e.queried) > resolveInterval {
		e.queried = time.Now()
		go e.query(host, port)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.addrs, e.err
}

func (e *endpoint) query(host string, port uint16) {
	ctx, cancel := context.WithTimeout(context.Background(), resolveInterval)
	defer cancel()
	found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	var addrs []netip.AddrPort
	for _, addr := range found {
		addrs = append(addrs, netip.AddrPortFrom(addr.Unmap(), port))
	}
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.err = err
	if err == nil {
		e.addrs = addrs[:min(len(addrs), maxResolved)]
	}
}
