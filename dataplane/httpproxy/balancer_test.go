package httpproxy

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"
)

func prefixes(texts ...string) (parsed []netip.Prefix) {
	for _, text := range texts {
		parsed = append(parsed, netip.MustParsePrefix(text))
	}
	return parsed
}

// peer describes a connection of a load balancer, which does not verify certificates.
type peer struct {
	// from is the last byte of the address.
	from byte
	// header precedes everything else.
	header     string
	tls        bool
	serverName string
}

// prefixed sends a header together with the first write, as HAProxy does.
type prefixed struct {
	net.Conn
	header string
}

func (c *prefixed) Write(p []byte) (int, error) {
	_, err := c.Conn.Write(append([]byte(c.header), p...))
	c.header = ""
	return len(p), err
}

func (r *rig) connect(p peer) net.Conn {
	l := map[bool]net.Listener{false: r.plain, true: r.secure}[p.tls]
	tcp, err := dialFrom(r.Context(), p.from, l)
	must(r, err)
	r.Cleanup(func() { _ = tcp.Close() })
	if c := (&prefixed{tcp, p.header}); p.tls {
		return tls.Client(c, &tls.Config{ServerName: p.serverName, InsecureSkipVerify: true})
	}
	return &prefixed{tcp, p.header}
}

// respondsTo returns the outcome of a request whose head lacks the final empty line.
func respondsTo(c net.Conn, head string) string {
	if _, err := io.WriteString(c, head+"\r\n\r\n"); err != nil {
		return "error: " + err.Error()
	}
	return outcome(http.ReadResponse(bufio.NewReader(c), nil)) //nolint:bodyclose // outcome closes the body
}

func getOf(host, path string) string { return "GET " + path + " HTTP/1.1\r\nHost: " + host }

const (
	signature2 = "\r\n\r\n\x00\r\nQUIT\n"
	header1    = "PROXY TCP4 203.0.113.5 192.0.2.1 4711 443\r\n"
)

func TestProxyProtocol(t *testing.T) {
	r := newRig(t, application(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Header["X-Real-Ip"], r.Header["X-Forwarded-For"])
	}))
	r.setSite("plain.test", Site{Routes: []Route{to("", "web")}})
	r.configure(func(s *Settings) {
		// The load balancer is in both lists, and 198.51.100.0/24 is a CDN in front of it.
		s.ProxyProtocol, s.TrustedProxies = prefixes("127.0.0.9/32"), prefixes("127.0.0.9/32", "198.51.100.0/24")
	})
	const addrs4, client = "\xcb\x00\x71\x05\xc0\x00\x02\x01\x12\x67\x01\xbb", "200 [203.0.113.5] [203.0.113.5]"
	const balancer = "200 [127.0.0.9] [127.0.0.9]"
	for header, want := range map[string]string{
		header1: client,
		"PROXY TCP6 2001:db8::5 2001:db8::1 1 443\r\n":      "200 [2001:db8::5] [2001:db8::5]",
		"PROXY TCP6 ::ffff:203.0.113.5 2001:db8::1 1 2\r\n": client,
		"PROXY TCP4 198.51.100.7 192.0.2.1 1 443\r\n":       "200 [10.0.0.1] [10.0.0.1, 198.51.100.7]",
		signature2 + "\x21\x11\x00\x0c" + addrs4:            client,
		// AWS adds an endpoint ID, and pads the header.
		signature2 + "\x21\x11\x02\x0f" + addrs4 + "\x04\x02\x00" + strings.Repeat("\x00", 512): client,

		"PROXY UNKNOWN\r\n":                      balancer,
		signature2 + "\x20\x00\x00\x00":          balancer,
		signature2 + "\x20\x11\x00\x0c" + addrs4: balancer,
		"":                                       "400 400 Bad Request: the connection has no PROXY protocol header",
		"PROXY TCP4 nonsense\r\n":                "error: ",
		signature2 + "\x21\x11\xff\xff" + addrs4: "error: ",
	} {
		for secure, host := range map[bool]string{true: shop, false: "plain.test"} {
			c := r.connect(peer{9, header, secure, shop})
			expect(t, respondsTo(c, getOf(host, "/")+"\r\nX-Forwarded-For: 10.0.0.1"), want)
		}
	}
	r.setSite(shop, Site{TLS: true, ACME: true}) // the leader's check of a name can bypass the load balancer
	expect(t, respondsTo(r.connect(peer{from: 9}), getOf(shop, ChallengePath+strings.Repeat("a", 22))), "200 ")
	// Neither another peer nor a client of the load balancer can send a header.
	for _, p := range []peer{{from: 2, header: header1}, {from: 9, header: header1 + header1}} {
		expect(t, respondsTo(r.connect(p), getOf("plain.test", "/")), "400 ")
	}
	expect(t, r.Stats().UnlistedBalancer.String(), "127.0.0.2")
}

func TestProxyProtocolLimitsEachClient(t *testing.T) {
	r := newRig(t, named(t, "web"))
	r.configure(func(s *Settings) { s.ProxyProtocol = prefixes("127.0.0.9/32") })
	check := func(header string) string {
		return respondsTo(r.connect(peer{from: 9, header: header}), getOf(shop, "/"))
	}
	for range connsPerClient {
		expect(t, check(header1), "308 ")
	}
	expect(t, check(header1), "error: ")
	expect(t, check(strings.Replace(header1, "113.5", "113.6", 1)), "308 ")
	expect(t, fmt.Sprint(r.Stats().Limited), fmt.Sprintf("[{203.0.113.5/32 %d}]", connsPerClient))
}

func TestHealthCheck(t *testing.T) {
	r := newRig(t, named(t, "web"))
	r.configure(func(s *Settings) { s.ProxyProtocol = prefixes("127.0.0.9/32") })
	check := func(want string) {
		t.Helper()
		for _, p := range []peer{
			{from: 1}, {from: 1, tls: true}, {1, "", true, "unknown.test"}, {1, "", true, shop}, {from: 9},
			{from: 9, header: signature2 + "\x20\x00\x00\x00", tls: true},
		} {
			for _, request := range []string{
				getOf(shop, HealthPath), getOf("10.0.0.1:80", HealthPath+"?a"), "OPTIONS " + HealthPath + " HTTP/1.0",
			} {
				expect(t, respondsTo(r.connect(p), request), want)
			}
		}
	}
	check("200 ok")
	r.configure(func(s *Settings) { s.Drained = true })
	check("503 503 Service Unavailable: the node is drained")
	expect(t, r.get("https://shop.test/"), "200 web")

	r.configure(func(s *Settings) { s.Drained, s.CertificatesUnknown = false, true })
	check("200 ok") // with the certificates of the previous process
	r.Apply(Change{Settings: r.settings, Certificates: map[string]*Certificate{shop: nil}})
	check("503 503 Service Unavailable: the node has not received the certificates")
	r.configure(func(s *Settings) { s.CertificatesUnknown = false })
	check("200 ok") // the name waits for its first certificate
}

func TestHealthCheckFailsOnlyIfNoServiceIsReachable(t *testing.T) {
	r := newRig(t, refusing)
	r.setPool("other", Pool{Upstreams: []Upstream{refusing}})
	fail := func(key string, cause error, wait time.Duration) string {
		p := r.state.Load().pools[key]
		p.mu.Lock()
		p.upstreams[0].failure, p.upstreams[0].expectedUntil = dialError{cause}, time.Now().Add(wait)
		p.announce()
		p.mu.Unlock()
		return r.get("http://any.test" + HealthPath)
	}
	expect(t, fail("web", os.ErrDeadlineExceeded, -time.Second), "200 ")
	expect(t, fail("other", syscall.ECONNREFUSED, -time.Second), "503 ")
	expect(t, fail("web", os.ErrDeadlineExceeded, time.Hour), "200 ") // the task is starting
	expect(t, fail("web", syscall.ECONNREFUSED, -time.Second), "200 ")
}

func TestDrainedNodeAsksClientsOfTCPBalancerToReconnect(t *testing.T) {
	r := newRig(t, named(t, "web"))
	r.configure(func(s *Settings) { s.ProxyProtocol, s.Drained = prefixes("127.0.0.9/32"), true })
	for p, want := range map[peer]string{{9, header1, true, shop}: "error: ", {1, "", true, shop}: "200 "} {
		c := r.connect(p)
		expect(t, respondsTo(c, getOf(shop, "/")), "200 ")
		expect(t, respondsTo(c, getOf(shop, "/")), want)
	}
}

func TestServerNameAndHost(t *testing.T) {
	r := newRig(t, named(t, "web"))
	r.configure(func(s *Settings) { s.TrustedProxies = prefixes("127.0.0.9/32") })
	routes := []Route{to("", "web")}
	for _, name := range []string{"a.shop.test", "b.shop.test", "c.shop.test", "new.test"} {
		r.setSite(name, Site{TLS: name != "c.shop.test", ACME: true, Routes: routes})
	}
	r.Apply(Change{Settings: r.settings, Certificates: map[string]*Certificate{
		"a.shop.test": r.certificateFor("*.shop.test"), "new.test": nil}})
	token := strings.Repeat("a", 22)
	for _, test := range []struct {
		from                         byte
		serverName, host, path, want string
	}{
		{1, "a.shop.test", "b.shop.test", "/", "200 web"}, // a browser reuses the connection of a wildcard certificate
		{1, "b.shop.test", "a.shop.test", "/", "421 "}, {1, "a.shop.test", shop, "/", "421 "},
		{1, "a.shop.test", "c.shop.test", "/", "421 "}, {1, "c.shop.test", "c.shop.test", "/", "421 "},
		{1, "", shop, "/", "421 "}, {1, "unknown.test", shop, "/", "421 "},
		{9, "", shop, "/", "200 web"}, {9, "origin.test", shop, "/", "200 web"}, {9, shop, "new.test", "/", "200 web"},
		// A CDN has redirected the CA to HTTPS.
		{1, "new.test", "new.test", ChallengePath + token, "200 " + token + ".thumb"},
		{1, "new.test", "new.test", "/", "503 503 Service Unavailable: the host name has no certificate yet"},
	} {
		c := r.connect(peer{from: test.from, tls: true, serverName: test.serverName})
		expect(t, fmt.Sprint(test, respondsTo(c, getOf(test.host, test.path))), fmt.Sprint(test, test.want))
	}
}

func TestRedirectKeepsSchemeAndPortOfTrustedProxy(t *testing.T) {
	r := newRig(t)
	r.configure(func(s *Settings) { s.TrustedProxies = prefixes("127.0.0.9/32") })
	r.setSite("plain.test", Site{})
	r.setSite("www.test", Site{RedirectTo: "plain.test"})
	for _, test := range []struct {
		from              byte
		host, proto, want string
	}{
		{9, "www.test", "https", "https://plain.test"}, {9, "www.test:4443", "https", "https://plain.test:4443"},
		{9, "www.test", "http", "http://plain.test"}, {1, "www.test:81", "https", "http://plain.test:81"},
		{9, shop, "ws", "https://shop.test"},
	} {
		request := getOf(test.host, "/a(1)?b") + "\r\nX-Forwarded-Proto: " + test.proto
		expect(t, respondsTo(r.connect(peer{from: test.from}), request), "308 "+test.want+"/a(1)?b")
	}
}

func TestTrustedProxiesKeepIdleConnections(t *testing.T) {
	r := newRigWith(t, func(s *Server) { s.public.IdleTimeout = time.Millisecond })
	r.configure(func(s *Settings) {
		s.ProxyProtocol, s.TrustedProxies = prefixes("127.0.0.8/32"), prefixes("127.0.0.9/32", "203.0.113.5/32")
	})
	kept := []net.Conn{r.connect(peer{from: 9}), r.connect(peer{from: 8, header: header1})}
	closed := []net.Conn{r.connect(peer{from: 1}), r.connect(peer{from: 8, header: "PROXY UNKNOWN\r\n"})}
	for _, c := range append(kept, closed...) {
		expect(t, respondsTo(c, getOf(shop, "/")), "308 ")
	}
	until(t, "the other connections to close", func() bool { return r.clients.open() <= len(kept) })
	for _, c := range kept {
		expect(t, respondsTo(c, getOf(shop, "/")), "308 ")
	}
}
