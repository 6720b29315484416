package usage

import (
	"time"

	"shoal/control/api"
	"shoal/dataplane/httpproxy"
)

// requestReading contains the counters of the HTTP proxy at one time.
type requestReading struct {
	at       time.Time
	services map[string]httpproxy.ServiceStats
}

// since returns the request rates of a service after an earlier reading. It returns none if that reading lacks the
// service. A restarted daemon has no counters until it adopts the proxy, whose totals would then look like a burst.
func (r requestReading) since(earlier requestReading, serviceID string) Point {
	seconds := r.at.Sub(earlier.at).Seconds()
	before, known := earlier.services[serviceID]
	if !known || seconds <= 0 {
		return Point{}
	}
	n := r.services[serviceID].Since(before.Requests)
	return Point{
		RequestsPerSecond: float64(n.Total()) / seconds, LatencyPerSecond: n.Seconds / seconds,
		ClientErrorsPerSecond: float64(n.Classes[3]) / seconds, ServerErrorsPerSecond: float64(n.Classes[4]) / seconds,
	}
}

// addRequests adds the requests that entered the cluster at this node to the load of the services that scale by them.
// If chart is set, it also adds them to the points.
func (s *Sampler) addRequests(now time.Time, chart bool, sums map[string]api.Usage, points map[string]Point) {
	if s.cfg.Requests == nil {
		return
	}
	stats, err := s.cfg.Requests()
	if err != nil {
		s.cfg.Logger.Warn("failed to read the HTTP proxy's request counters", "error", err)
		return
	}
	reading := requestReading{now, stats.Services}
	for id := range reading.services {
		if rate := reading.since(s.requests, id).RequestsPerSecond; rate > 0 && s.cfg.ScalesByRequests(id) {
			sums[id] = sums[id].Plus(api.Usage{ServiceID: id, Requests: rate})
		}
		if p := reading.since(s.chartedRequests, id); chart && p.RequestsPerSecond > 0 {
			points[id] = points[id].plus(p)
		}
	}
	if s.requests = reading; chart {
		s.chartedRequests = reading
	}
}
