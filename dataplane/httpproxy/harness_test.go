package httpproxy

import (
	"bufio"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"shoal/test/framework/stall"
)

const shop = "shop.test"

// rig is a proxy on loopback. Its site shop sends everything to the pool "web".
type rig struct {
	testing.TB
	*Server
	plain, secure *net.TCPListener
	roots         *x509.CertPool
	settings      Settings
}

func newRig(t testing.TB, upstreams ...Upstream) *rig {
	return newRigWith(t, func(*Server) {}, upstreams...)
}

// newRigWith changes the server before it starts.
func newRigWith(t testing.TB, change func(*Server), upstreams ...Upstream) *rig {
	r := &rig{TB: t, Server: New(slog.New(slog.NewTextHandler(t.Output(), nil))), roots: x509.NewCertPool()}
	change(r.Server)
	r.plain, r.secure = listen(t), listen(t)
	r.settings = Settings{HTTPPort: 80, HTTPSPort: 443, Thumbprint: "thumb"}
	go func() { _ = r.Serve(r.plain, false) }()
	go func() { _ = r.Serve(r.secure, true) }()
	t.Cleanup(func() { _, _ = r.public.Close(), r.trusted.Close() })
	r.setPool("web", Pool{Upstreams: upstreams})
	r.setSite(shop, Site{TLS: true, Routes: []Route{to("", "web")}})
	return r
}

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func listen(t testing.TB) *net.TCPListener {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func upstreamAt(l net.Listener) Upstream {
	return Upstream{Addr: netip.MustParseAddrPort(l.Addr().String()), Task: "web.1", Weight: 1}
}

// application serves HTTP/1.1 and HTTP/2 without TLS.
func application(t testing.TB, handler http.HandlerFunc) Upstream {
	server := httptest.NewUnstartedServer(handler)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	return upstreamAt(server.Listener)
}

// named responds with its name and the request's target.
func named(t testing.TB, name string) Upstream {
	return application(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, name+" "+r.RequestURI)
	})
}

// scripted passes each connection to serve, and closes it afterwards.
func scripted(t testing.TB, serve func(net.Conn, *bufio.Reader)) Upstream {
	l := listen(t)
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				serve(c, bufio.NewReader(c))
			}()
		}
	}()
	return upstreamAt(l)
}

// refusing is an address at which nothing listens. No other test can be given a privileged port by chance.
var refusing = Upstream{Addr: netip.MustParseAddrPort("127.83.72.1:1"), Weight: 1}

func to(path, pool string) Route { return Route{path, []Target{{pool, 100}}} }

func (r *rig) setPool(key string, p Pool) {
	p.ServiceID, p.Service = key, key
	if p.Drain == 0 {
		p.Drain = time.Minute
	}
	r.Apply(Change{Settings: r.settings, Pools: map[string]*Pool{key: &p}})
}

func (r *rig) setSite(name string, site Site) {
	r.Apply(Change{Settings: r.settings, Sites: map[string]*Site{name: &site},
		Certificates: map[string]*Certificate{name: r.certificateFor(name)}})
}

func (r *rig) configure(change func(*Settings)) {
	change(&r.settings)
	r.Apply(Change{Settings: r.settings})
}

func (r *rig) certificateFor(names ...string) *Certificate {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(r, err)
	self := &x509.Certificate{DNSNames: names, NotAfter: time.Now().Add(time.Hour)}
	der, certErr := x509.CreateCertificate(rand.Reader, self, self, key.Public(), key)
	keyDER, keyErr := x509.MarshalPKCS8PrivateKey(key)
	must(r, certErr, keyErr)
	chain := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	r.roots.AppendCertsFromPEM(chain)
	return &Certificate{chain, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})}
}

// dialFrom connects to a listener from 127.0.0.N.
func dialFrom(ctx context.Context, n byte, l net.Listener) (net.Conn, error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, n)}}
	return dialer.DialContext(ctx, "tcp", l.Addr().String())
}

// client follows no redirects and connects from 127.0.0.N.
func (r *rig) client(n byte, http2 bool) *http.Client {
	transport := &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: r.roots}, ForceAttemptHTTP2: http2, DisableCompression: true,
		MaxIdleConnsPerHost: 64, ExpectContinueTimeout: time.Minute,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			if strings.HasSuffix(address, "443") {
				return dialFrom(ctx, n, r.secure)
			}
			return dialFrom(ctx, n, r.plain)
		},
	}
	r.Cleanup(transport.CloseIdleConnections)
	return &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

func (r *rig) request(method, url string, body io.Reader) *http.Request {
	request, err := http.NewRequestWithContext(r.Context(), method, url, body)
	must(r, err)
	return request
}

// outcome returns the status code followed by the Location header or the body, or else the error.
func outcome(response *http.Response, err error) string {
	if err != nil {
		return "error: " + err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return "error: " + err.Error()
	}
	return response.Status[:3] + " " + response.Header.Get("Location") + string(body)
}

func (r *rig) send(c *http.Client, request *http.Request) string {
	return outcome(c.Do(request)) //nolint:bodyclose // outcome closes the body
}

func (r *rig) get(url string) string {
	return r.send(r.client(1, false), r.request(http.MethodGet, url, nil))
}

// raw sends text over a new TLS connection to shop.
func (r *rig) raw(text string) (net.Conn, *bufio.Reader) {
	tcp, err := dialFrom(r.Context(), 1, r.secure)
	must(r, err)
	c := tls.Client(tcp, &tls.Config{RootCAs: r.roots, ServerName: shop})
	r.Cleanup(func() { _ = tcp.Close() })
	_, err = io.WriteString(c, text)
	must(r, err)
	return c, bufio.NewReader(c)
}

func (r *rig) rawOutcome(text string) string {
	_, reader := r.raw(text)
	return outcome(http.ReadResponse(reader, nil)) //nolint:bodyclose // outcome closes the body
}

func expect(t testing.TB, got, wantPrefix string) {
	t.Helper()
	if !strings.HasPrefix(got, wantPrefix) {
		t.Errorf("got %.300q, want %q", got, wantPrefix)
	}
}

func until(t testing.TB, what string, done func() bool) {
	t.Helper()
	for timeout := stall.After(30 * time.Second); !done(); time.Sleep(time.Millisecond) {
		if timeout.Expired() {
			t.Fatal("timed out waiting for", what)
		}
	}
}

// bothVersions runs a test with an HTTP/1.1 client and with an HTTP/2 client.
func bothVersions(t *testing.T, test func(t *testing.T, http2 bool)) {
	t.Run("HTTP1", func(t *testing.T) { test(t, false) })
	t.Run("HTTP2", func(t *testing.T) { test(t, true) })
}
