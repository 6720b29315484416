package netview

import (
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"shoal/control/api/labels"
	"shoal/dataplane/httpproxy"
	"shoal/test/framework/stall"
)

const shopURL = "https://shop.test/api"

// checkTrace traces a URL. The output must contain each text in want, and none of the texts that start with "!".
func checkTrace(t *testing.T, n *webNode, target string, want ...string) {
	t.Helper()
	kernel := observed{addrs: map[string][]netip.Prefix{"eth0": {netip.MustParsePrefix("192.0.2.1/24")}}}
	route, err := n.traceURLIn(t.Context(), url.Values{"url": {target}}, kernel)
	failOn(t, err)
	lines := route.Notes
	for _, c := range route.Checks {
		lines = append(lines, c.Step+map[bool]string{false: " ok ", true: " FAILED "}[c.Failed]+c.Detail)
	}
	output := strings.Join(lines, "\n")
	for _, each := range want {
		if text, unwanted := strings.CutPrefix(each, "!"); strings.Contains(output, text) == unwanted {
			t.Errorf("the trace of %s does not match %q:\n%s", target, each, output)
		}
	}
}

func listenOnLoopback(t *testing.T) *net.TCPListener {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	failOn(t, err)
	t.Cleanup(func() { _ = l.Close() }) // its server may have closed it
	return l
}

// statsAfterRequest sends a request through a real proxy to a server, and returns the proxy's counters.
func statsAfterRequest(t *testing.T, server net.Listener, h2c bool, body io.Reader) httpproxy.Stats {
	proxy, front := httpproxy.New(slog.New(slog.DiscardHandler)), listenOnLoopback(t)
	routes := []httpproxy.Route{{Targets: []httpproxy.Target{{Pool: "web", Share: 1}}}}
	upstreams := []httpproxy.Upstream{{Addr: netip.MustParseAddrPort(server.Addr().String()), Weight: 1}}
	proxy.Apply(httpproxy.Change{
		Sites: map[string]*httpproxy.Site{"shop.test": {Routes: routes}},
		Pools: map[string]*httpproxy.Pool{"web": {ServiceID: "web", H2C: h2c, Upstreams: upstreams}},
	})
	go func() { _ = proxy.Serve(front, false) }() // it ends with the listener
	method := map[bool]string{true: http.MethodGet, false: http.MethodPost}[body == nil]
	request, err := http.NewRequestWithContext(t.Context(), method, "http://"+front.Addr().String(), body)
	failOn(t, err)
	request.Host, request.Close = "shop.test", true
	response, err := http.DefaultTransport.RoundTrip(request)
	failOn(t, err)
	failOn(t, response.Body.Close())
	for timeout := stall.After(10 * time.Second); !timeout.Expired(); time.Sleep(time.Millisecond) {
		if stats := proxy.Stats(); stats.Services["web"].LastFailure != nil {
			return stats
		}
	}
	t.Fatalf("the proxy recorded no failure for the status %s", response.Status)
	return httpproxy.Stats{}
}

// TestTraceFindsWrongProtocol notices when net/http or the proxy changes the text of an error. Which error a request
// causes depends on timing, so the test repeats the request until the error proves the protocol.
func TestTraceFindsWrongProtocol(t *testing.T) {
	for name, c := range map[string]struct {
		serve    func(net.Listener) error
		protocol []string
		want     string
	}{
		"gRPC without the label": {grpc.NewServer().Serve, nil, "add the label shoal.http.protocol=h2c"},
		"HTTP/1 with the label": {(&http.Server{}).Serve, []string{labels.HTTPProtocol, "h2c"},
			"remove the label shoal.http.protocol=h2c"},
	} {
		t.Run(name, func(t *testing.T) {
			n, server := newWebNode(t, c.protocol...), listenOnLoopback(t)
			go func() { _ = c.serve(server) }() // it ends with the listener
			for _, body := range []func() io.Reader{
				func() io.Reader { return nil }, func() io.Reader { return strings.NewReader("message") },
			} {
				for range 200 {
					n.stats = statsAfterRequest(t, server, c.protocol != nil, body())
					text := n.stats.Services["web"].LastFailure.Error
					if http1Response.MatchString(text) || http2Response.MatchString(text) {
						break
					}
				}
				checkTrace(t, n, shopURL, "protocol FAILED", c.want)
			}
		})
	}
}

func TestTraceExplainsLastFailure(t *testing.T) {
	const (
		http2 = `malformed HTTP response "\x00\x00\f\x04\x00\x00\x00\x00\x00"`
		add   = "add the label shoal.http.protocol=h2c"
	)
	h2c := []string{labels.HTTPProtocol, "h2c"}
	for name, c := range map[string]struct {
		labels, want []string
		failure      string
		age          time.Duration
		updated      bool
	}{
		"proof":        {failure: http2, want: []string{"protocol FAILED", add}},
		"old":          {failure: http2, age: time.Hour, want: []string{"!h2c", "!failed"}},
		"updated":      {failure: http2, updated: true, want: []string{"!h2c", "a request to web failed"}},
		"label added":  {failure: http2, labels: h2c, want: []string{"!h2c"}},
		"other binary": {failure: `malformed HTTP response "\x15\x03\x01\x00\x02\x02"`, want: []string{"!h2c"}},
		"refused":      {failure: "dial tcp 10.0.0.3:80: connect: connection refused", want: []string{"!h2c"}},
		"other port": {failure: http2, labels: []string{labels.HTTPHost + ".81", "b.test"},
			want: []string{"!FAILED", add}},
		"early frame": {failure: "the task closed an idle connection or sent data on it",
			want: []string{"!FAILED", "if it supports only HTTP/2", add}},
		"reset": {failure: "write tcp 10.0.0.2:1->10.0.0.3:80: write: connection reset by peer",
			want: []string{"!FAILED", add}},
		"no HTTP/2 connection": {failure: "http2: client conn could not be established", labels: h2c,
			want: []string{"!FAILED", "remove the label"}},
		"no request": {want: []string{"!FAILED", "has forwarded no request to web"}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newWebNode(t, c.labels...)
			var stats httpproxy.ServiceStats
			if c.failure != "" {
				stats.LastFailure = &httpproxy.Failure{At: time.Now().Add(-time.Second - c.age), Error: c.failure}
			}
			if c.updated {
				updated := *n.Services["web"]
				updated.UpdatedAt = time.Now()
				n.Services["web"] = &updated
			}
			n.stats.Services = map[string]httpproxy.ServiceStats{"web": stats}
			checkTrace(t, n, shopURL, c.want...)
		})
	}
}

func TestTraceNamesLimitedClients(t *testing.T) {
	n := newWebNode(t)
	checkTrace(t, n, shopURL, "!limit")
	n.stats.Limited = []httpproxy.LimitedClient{{Addrs: netip.MustParsePrefix("2001:db8::/64"), Connections: 1024}}
	for i := range byte(listedClients + 2) {
		n.stats.Limited = append(n.stats.Limited, httpproxy.LimitedClient{
			Addrs: netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, i}), 32), Connections: 1024})
	}
	checkTrace(t, n, shopURL, "!FAILED", "client 2001:db8::/64 is at its limit of 1024 connections",
		"client 203.0.113.0 is at", "--proxy-protocol", "3 more clients", "!203.0.113.7")
}

func TestTraceBehindLoadBalancer(t *testing.T) {
	balancers := []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}
	n := newWebNode(t, labels.HTTPTLS, "off")
	n.Cluster.HTTP.DNSServer = startDNS(t, netip.MustParseAddr("203.0.113.9"))
	checkTrace(t, n, shopURL, "not a node's advertised address", "certificate FAILED")

	n.Cluster.HTTP.TrustedProxies = balancers
	checkTrace(t, n, "https://shop.test:8443/api", "!FAILED", "!not a node", "!PROXY", "load balancer or CDN",
		"must terminate TLS", "forwards 192.0.2.1:80 ")

	n.Cluster.HTTP.TrustedProxies, n.Cluster.HTTP.ProxyProtocol = nil, balancers
	checkTrace(t, n, "https://idle.test:8443", "!not a node", "forwards 192.0.2.1:443 ",
		"connections from 198.51.100.0/24 must start with a PROXY protocol header")

	n.Cluster.HTTP.DNSServer = startDNS(t, n.Nodes["n2"].DataPathAddr)
	checkTrace(t, n, shopURL, "(node host2)", "certificate FAILED")
}

func TestTracePathsOfTheProxy(t *testing.T) {
	n := newWebNode(t)
	n.Cluster.HTTP.ProxyProtocol = []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}
	n.chains = nil
	checkTrace(t, n, "http://shop.test"+httpproxy.ChallengePath+"token", "!FAILED", "!PROXY", "ACME challenges itself")
	for _, host := range []string{"http://shop.test", "https://other.test", "http://192.0.2.1"} {
		checkTrace(t, n, host+httpproxy.HealthPath, "!FAILED", "!PROXY", "health check itself")
	}
	n.stats.Unhealthy = "the node is drained"
	checkTrace(t, n, "http://shop.test"+httpproxy.HealthPath, "route FAILED the health check fails, because the node")
	n.stats.UnlistedBalancer = netip.MustParseAddr("192.0.2.9")
	checkTrace(t, n, shopURL, "fails the health checks of load balancers", "header from 192.0.2.9")
}
