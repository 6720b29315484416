package ui

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/coder/websocket"

	"shoal/control/api"
)

// fakeDaemon notes the requests that reach it. Its users' tokens are the names of their roles.
type fakeDaemon struct {
	*http.ServeMux
	transport *http.Transport
	mu        sync.Mutex
	requests  []*http.Request
}

func newDaemon(t *testing.T, own api.Role) *fakeDaemon {
	d := &fakeDaemon{ServeMux: http.NewServeMux()}
	d.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, http.StatusOK, []string{}) })
	d.HandleFunc("/shoal/whoami", func(w http.ResponseWriter, r *http.Request) {
		role := own
		if token := r.Header.Get(api.TokenHeader); token != "" {
			role = api.Role(token)
		}
		writeJSON(w, http.StatusOK, api.UserSpec{Name: "somebody", Role: role})
	})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		d.mu.Lock()
		d.requests = append(d.requests, r)
		d.mu.Unlock()
		d.ServeHTTP(w, r)
	}))
	d.transport = transportTo(server.Listener)
	t.Cleanup(server.Close)
	return d
}

func transportTo(l net.Listener) *http.Transport {
	return &http.Transport{DisableCompression: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", l.Addr().String())
		}}
}

// taken returns the requests since the last call.
func (d *fakeDaemon) taken() (requests []*http.Request) {
	d.mu.Lock()
	defer d.mu.Unlock()
	requests, d.requests = d.requests, nil
	return requests
}

// tab sends what a browser sends for the page.
type tab struct {
	*testing.T
	daemon    *fakeDaemon
	transport *http.Transport
	origin    string
	header    http.Header
}

func serve(t *testing.T, s *Server, listeners ...net.Listener) {
	done := make(chan error)
	go func() { done <- s.Serve(t.Context(), io.Discard, listeners...) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// signedIn starts one person's page, and uses its token.
func signedIn(t *testing.T, write bool) (tab, *Personal) {
	auth, err := ListenPersonal(0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(auth.Close)
	b := tab{t, newDaemon(t, api.RoleAdmin), transportTo(auth.Listeners[0]), "http://" + auth.host,
		http.Header{pageHeader: {"1"}}}
	serve(t, New(auth, b.daemon.transport, write), auth.Listeners...)
	resp, _ := b.send("GET "+strings.TrimPrefix(auth.NewAddress(), b.origin), "")
	b.header.Set("Cookie", resp.Cookies()[0].Name+"="+resp.Cookies()[0].Value)
	return b, auth
}

// with returns a tab with other headers, given as names and values in turns. An empty value removes one.
func (b tab) with(pairs ...string) tab {
	b.header = b.header.Clone()
	for i := 0; i < len(pairs); i += 2 {
		if b.header.Set(pairs[i], pairs[i+1]); pairs[i+1] == "" {
			b.header.Del(pairs[i])
		}
	}
	return b
}

func (b tab) open(route, body string) *http.Response {
	b.Helper()
	method, path, _ := strings.Cut(route, " ")
	r, err := http.NewRequestWithContext(b.Context(), method, b.origin+path, strings.NewReader(body))
	if err != nil {
		b.Fatal(err)
	}
	r.Header, r.Host = b.header, b.header.Get("Host")
	resp, err := b.transport.RoundTrip(r)
	if err != nil {
		b.Fatal(route, err)
	}
	return resp
}

func (b tab) send(route, body string) (*http.Response, string) {
	b.Helper()
	resp := b.open(route, body)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		b.Fatal(route, err)
	}
	return resp, string(text)
}

func (b tab) expect(route string, status int, part string) {
	b.Helper()
	if resp, text := b.send(route, ""); resp.StatusCode != status || !strings.Contains(text, part) {
		b.Errorf("%s with %v: %s %s; want %d %s", route, b.header, resp.Status, text, status, part)
	}
}

// refused is expect for a request that must not reach the daemon.
func (b tab) refused(route string, status int, part string) {
	b.Helper()
	b.daemon.taken()
	if b.expect(route, status, part); len(b.daemon.taken()) > 0 {
		b.Errorf("%s with %v has reached the daemon", route, b.header)
	}
}

func (b tab) dial(path string) (*websocket.Conn, error) {
	c, _, err := websocket.Dial(b.Context(), b.origin+path, &websocket.DialOptions{
		HTTPClient: &http.Client{Transport: b.transport}, HTTPHeader: b.with(pageHeader, "").header})
	return c, err
}

func (b tab) socket(path string) *websocket.Conn {
	b.Helper()
	c, err := b.with("Origin", b.origin).dial(path)
	if err != nil {
		b.Fatal(path, err)
	}
	b.Cleanup(func() { _ = c.CloseNow() })
	return c
}

func (b tab) receives(c *websocket.Conn, kind websocket.MessageType, part string) {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), readTimeout)
	defer cancel()
	got, text, err := c.Read(ctx)
	if err != nil || got != kind || !strings.Contains(string(text), part) ||
		kind == websocket.MessageText && !json.Valid(text) {
		b.Fatalf("%v %q %v; want %v %q", got, text, err, kind, part)
	}
}

func (b tab) closes(c *websocket.Conn, want websocket.StatusCode) {
	b.Helper()
	if _, text, err := c.Read(b.Context()); websocket.CloseStatus(err) != want {
		b.Errorf("%q %v; want the end with %v", text, err, want)
	}
}
