package metrics

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/control/store"
	"shoal/dataplane/httpproxy"
)

var (
	httpRequests = counter("shoal_http_requests_total",
		"Requests through this node's HTTP proxy, by service and status class.", "service", "class")
	httpLatency = define(prometheus.UntypedValue, "shoal_http_request_seconds",
		"Time from receiving a request to sending its response headers, by service.", "service")
	httpConnections = gauge("shoal_http_connections", "Open client connections of this node's HTTP proxy.")
	httpRejected    = counter("shoal_http_rejected_total",
		"Connections and requests that the HTTP proxy rejected or aborted, by reason.", "reason")
	httpLogDropped = counter("shoal_http_access_log_dropped_total", "Access log lines that could not be written.")

	certificateExpiry = gauge("shoal_http_certificate_expiry_timestamp_seconds",
		"Unix time at which a host name's certificate expires, or 0 if it has none. Only on managers.", "host")
	ingressAddresses = gauge("shoal_ingress_addresses",
		"Addresses in each subnet of the ingress network, by state (used or free). Only on managers.",
		"subnet", "state")
)

func (o out) proxy(s *Sources) {
	if s.Proxy == nil {
		return
	}
	stats, err := s.Proxy()
	if o.failed("proxy", err); err != nil {
		return
	}
	o.put(httpConnections, float64(stats.Connections))
	o.put(httpLogDropped, float64(stats.DroppedLogLines))
	for reason, n := range stats.Rejected {
		o.put(httpRejected, float64(n), reason)
	}
	for _, service := range stats.Services {
		for i, n := range service.Classes {
			o.put(httpRequests, float64(n), service.Name, strconv.Itoa(i+1)+"xx")
		}
		buckets, total := map[float64]uint64{}, uint64(0)
		for i, n := range service.Latency {
			if total += n; i < len(httpproxy.LatencyBounds) {
				buckets[httpproxy.LatencyBounds[i]] = total
			}
		}
		o <- prometheus.MustNewConstHistogram(httpLatency.desc, total, service.Seconds, buckets, service.Name)
	}
}

func (o out) certificates(v *store.View) {
	for _, c := range store.All[*api.Certificate](v) {
		if c.UnusedSince.IsZero() {
			o.put(certificateExpiry, float64(max(c.NotAfter.Unix(), 0)), c.Name)
		}
	}
}

func (o out) ingress(v *store.View) {
	if n := v.IngressNetwork(); n != nil {
		for _, u := range alloc.UsageOf(v, n) {
			o.put(ingressAddresses, float64(u.InUse), u.Subnet.String(), "used")
			o.put(ingressAddresses, float64(u.Free), u.Subnet.String(), "free")
		}
	}
}
