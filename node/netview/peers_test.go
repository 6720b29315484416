package netview

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"shoal/internal/wait"
)

// slowPeer responds after a delay.
type slowPeer struct {
	Peers
	delay time.Duration
}

func (p slowPeer) Open(ctx context.Context, _, _ string, _ url.Values) (io.ReadCloser, error) {
	return http.NoBody, wait.Sleep(ctx, p.delay)
}

func TestRelayWaitsForRequestsThatProbeTheNetwork(t *testing.T) {
	for _, row := range []struct {
		target   string
		delay    time.Duration
		succeeds bool
	}{
		{"/shoal/datapath", 20 * time.Second, false},
		{"/shoal/datapath?test=1", 20 * time.Second, true},
		{"/shoal/datapath?test=1", time.Hour, false},
		{"/shoal/trace?from=host&to=web&live=1", 2*peerTimeout + followTimeout, true},
		{"/shoal/trace?url=https://shop.test", lookupTimeout + 2*peerTimeout, true},
	} {
		t.Run(row.target+" "+row.delay.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &Sources{Peers: slowPeer{delay: row.delay}}
				request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, row.target, nil)
				if err := s.relay(httptest.NewRecorder(), request, "n2"); (err == nil) != row.succeeds {
					t.Errorf("%s with a response after %s: %v", row.target, row.delay, err)
				}
			})
		})
	}
}
