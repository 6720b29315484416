//go:build lab

package socklb

import (
	"errors"
	"net"
	"net/netip"
	"testing"

	"shoal/dataplane/lb"
	"shoal/overlay/netns"
)

// Connections are recorded until they are closed, except for connections to a loopback address.
func TestLabLoopbackIsNotRecorded(t *testing.T) {
	ns, d := newNamespace(t)
	for host, want := range map[string]int{"127.0.0.1": 0, "::1": 0, frontend4.String(): 1, frontend6.String(): 1} {
		c, err := netns.Dial(t.Context(), ns, "tcp", net.JoinHostPort(host, "80"))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := d.hooks.scanConnections(); err != nil || len(got) != want {
			t.Errorf("%s: %d entries, %v; want %d", host, len(got), err, want)
		}
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		if got, err := d.hooks.scanConnections(); err != nil || len(got) != 0 {
			t.Errorf("%s: %d entries after close, %v", host, len(got), err)
		}
	}
}

// TestLabFailedConnections checks that a connection counts as failed if its backend refuses it or there is none, and
// not if it is reset later.
func TestLabFailedConnections(t *testing.T) {
	ns, d := newNamespace(t)
	failed := func(want uint64, port uint16) {
		t.Helper()
		if c, err := netns.Dial(t.Context(), ns, "tcp", netip.AddrPortFrom(frontend4, port).String()); err == nil {
			if err := errors.Join(c.(*net.TCPConn).SetLinger(0), c.Close()); err != nil {
				t.Fatal(err)
			}
		}
		counts, err := d.FlowCounts()
		var got uint64
		for _, c := range counts {
			got += c.Failed
		}
		if err != nil || got != want {
			t.Fatalf("after port %d: %+v, %v; want %d failed", port, counts, err, want)
		}
	}
	to := func(port uint16, backends ...lb.Backend) *lb.Service {
		return &lb.Service{Frontend: lb.Frontend{Addr: frontend4, Port: port, Protocol: lb.TCP}, Backends: backends}
	}
	_, err := d.Apply(t.Context(), lb.Desired{Namespace: ns, FromSockets: true, Services: []*lb.Service{
		to(1, lb.Backend{Addr: backend4, Port: servedPort}), to(2, lb.Backend{Addr: backend4, Port: 9}), to(3)}})
	if err != nil {
		t.Fatal(err)
	}
	failed(0, 1) // counting begins
	failed(0, 1)
	failed(1, 2)
	failed(2, 3)
}
