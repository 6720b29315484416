package usage

import (
	"errors"
	"slices"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/dataplane/httpproxy"
)

// proxyCounters gives the sampler a proxy. Only the service web scales by requests.
func proxyCounters(s *Sampler) (stats *httpproxy.Stats, failure *error) {
	stats, failure = new(httpproxy.Stats), new(error)
	s.cfg.Requests = func() (httpproxy.Stats, error) { return *stats, *failure }
	s.cfg.ScalesByRequests = func(id string) bool { return id == "web" }
	return stats, failure
}

// served returns the counters of two services after some periods. Each second has 7 successful requests, 2 client
// errors and 1 server error, which take half a second in total.
func served(periods uint64) map[string]httpproxy.ServiceStats {
	seconds := periods * uint64(Period/time.Second)
	n := httpproxy.Requests{Classes: [5]uint64{1: 7 * seconds, 3: 2 * seconds, 4: seconds}}
	n.Seconds = float64(seconds) / 2
	return map[string]httpproxy.ServiceStats{"web": {Requests: n}, "fixed": {Requests: n}}
}

func TestRequestRate(t *testing.T) {
	_, sample, s := newSampler(t)
	stats, failure := proxyCounters(s)
	for _, step := range []struct {
		name     string
		services map[string]httpproxy.ServiceStats
		err      error
		want     float64
	}{
		{"the daemon has not adopted the proxy", nil, nil, 0},
		{"the first counters", served(1000), nil, 0},
		{"one period", served(1001), nil, 10},
		{"no requests", served(1001), nil, 0},
		{"the proxy does not reply", nil, errors.New("timeout"), 0},
		{"two periods", served(1003), nil, 10},
		{"the proxy has restarted", served(1), nil, 0},
		{"after the restart", served(3), nil, 20},
	} {
		stats.Services, *failure = step.services, step.err
		var want []api.Usage
		if step.want > 0 {
			want = []api.Usage{{ServiceID: "web", Requests: step.want}}
		}
		if got := sample(); !slices.Equal(got, want) {
			t.Errorf("%s: got %+v, want %+v", step.name, got, want)
		}
	}
}

// TestRequestsAreCharted uses a service that does not scale and has no task on the node.
func TestRequestsAreCharted(t *testing.T) {
	_, sample, s := newSampler(t)
	stats, _ := proxyCounters(s)
	for i := range uint64(3 * Step / Period) {
		stats.Services = served(i)
		sample()
	}
	points := s.History("fixed")
	if len(points) < 2 {
		t.Fatalf("the points are %+v", points)
	}
	for _, got := range points {
		want := Point{
			At: got.At, RequestsPerSecond: 10, ClientErrorsPerSecond: 2, ServerErrorsPerSecond: 1,
			LatencyPerSecond: 0.5,
		}
		if got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
