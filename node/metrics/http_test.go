package metrics

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
	"shoal/dataplane/httpproxy"
)

func expectMetrics(t *testing.T, s *Sources, present, absent []string) {
	t.Helper()
	text := scrape(t, New("v1", "nft", func() *Sources { return s }))
	for _, line := range present {
		if !strings.Contains(text, line+"\n") {
			t.Errorf("the metrics lack %s", line)
		}
	}
	for _, part := range absent {
		if strings.Contains(text, part) {
			t.Errorf("the metrics contain %s", part)
		}
	}
}

func TestProxyMetrics(t *testing.T) {
	requests := httpproxy.Requests{Classes: [5]uint64{1: 5, 4: 1}, Seconds: 61}
	requests.Latency[0], requests.Latency[2], requests.Latency[len(httpproxy.LatencyBounds)] = 2, 3, 1
	s := sources()
	s.Proxy = func() (httpproxy.Stats, error) {
		return httpproxy.Stats{
			Services:    map[string]httpproxy.ServiceStats{"id": {Name: "web", Requests: requests}},
			Connections: 3, Rejected: map[string]uint64{"stalled": 4}, DroppedLogLines: 7,
		}, nil
	}
	expectMetrics(t, s, []string{
		`shoal_http_requests_total{class="2xx",service="web"} 5`,
		`shoal_http_requests_total{class="5xx",service="web"} 1`,
		`shoal_http_request_seconds_bucket{service="web",le="0.001"} 2`,
		`shoal_http_request_seconds_bucket{service="web",le="30"} 5`,
		`shoal_http_request_seconds_bucket{service="web",le="+Inf"} 6`,
		`shoal_http_request_seconds_sum{service="web"} 61`,
		`shoal_http_connections 3`, `shoal_http_rejected_total{reason="stalled"} 4`,
		`shoal_http_access_log_dropped_total 7`,
	}, nil)
	s.Proxy = func() (httpproxy.Stats, error) { return httpproxy.Stats{}, errors.New("timeout") }
	expectMetrics(t, s, []string{"shoal_network_steps_total 11"}, []string{"shoal_http_connections"})
}

func TestCertificateAndIngressMetrics(t *testing.T) {
	ingress := &api.Network{VNI: 4096}
	ingress.ID, ingress.Spec.Name, ingress.Spec.Ingress = "ingress", "ingress", true
	ingress.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{
		{Subnet: netip.MustParsePrefix("10.0.0.0/24"), Gateway: netip.MustParseAddr("10.0.0.1")}}}
	state := store.New()
	err := state.Commit(1, time.Unix(1, 0), []api.Op{
		api.Create(ingress),
		api.Create(&api.Certificate{ID: "c1", Name: "valid.test", NotAfter: time.Unix(5000, 0)}),
		api.Create(&api.Certificate{ID: "c2", Name: "pending.test"}),
		api.Create(&api.Certificate{ID: "c3", Name: "unused.test", UnusedSince: time.Unix(1, 0)}),
	})
	if err != nil {
		t.Fatal(err)
	}
	s := sources()
	s.Manager = state.View()
	expectMetrics(t, s, []string{
		`shoal_http_certificate_expiry_timestamp_seconds{host="valid.test"} 5000`,
		`shoal_http_certificate_expiry_timestamp_seconds{host="pending.test"} 0`,
		`shoal_ingress_addresses{state="free",subnet="10.0.0.0/24"} 253`,
	}, []string{"unused.test"})
}
