package ui

import (
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
)

func TestTokenWorksOnce(t *testing.T) {
	b, auth := signedIn(t, false)
	stranger := b.with("Cookie", "")
	stranger.refused("GET /", 401, "press Enter")
	stranger.refused("GET /?token=", 401, "press Enter")
	stranger.refused("GET /api/nodes", 401, `{"message":"this browser is not signed in`)
	name, _, _ := strings.Cut(b.header.Get("Cookie"), "=")
	b.with("Cookie", name+"=").refused("GET /api/nodes", 401, "")

	replaced := "GET " + strings.TrimPrefix(auth.NewAddress(), b.origin)
	address := auth.NewAddress()
	entry := "GET " + strings.TrimPrefix(address, b.origin)
	file, err := auth.AddressFile()
	info, _ := os.Stat(file)
	if page, _ := os.ReadFile(file); err != nil || info.Mode() != 0o600 || !strings.Contains(string(page), address) {
		t.Errorf("the file for the browser: %v %v %s", err, info, page)
	}
	stranger.refused(replaced, 401, "no longer valid")
	stranger.refused(strings.Replace(entry, "/", "/api/nodes", 1), 401, "")
	resp, page := stranger.with("Sec-Fetch-Site", "cross-site", "Sec-Fetch-Dest", "document").send(entry, "")
	if c := resp.Cookies()[0]; !c.HttpOnly || c.SameSite != http.SameSiteStrictMode || c.Domain != "" ||
		resp.StatusCode != 200 || !strings.Contains(page, `content="0; url=/"`) {
		t.Errorf("%s %v %s", resp.Status, c, page)
	}
	if _, err := os.Stat(file); err == nil {
		t.Error("the file has outlived its token")
	}
	stranger.refused(entry, 401, "no longer valid")
	b.expect(entry, 200, "url=/") // the back button of a browser that is signed in
	b.expect("GET /ui/session", 200, `{"User":"somebody","Role":"admin"}`)

	for range browsersMax - 1 {
		stranger.expect("GET "+strings.TrimPrefix(auth.NewAddress(), b.origin), 200, "")
	}
	b.refused("GET /api/nodes", 401, "")
}

func TestOtherSitesCanDoNothing(t *testing.T) {
	b, auth := signedIn(t, true)
	name, port, _ := net.SplitHostPort(auth.host)
	b.with("Origin", b.origin, "Sec-Fetch-Site", "same-origin").expect("DELETE /api/services/web", 200, "")
	for _, route := range []string{"GET /api/nodes", "DELETE /api/services/web", "POST /ui/stacks/a/deploy",
		"OPTIONS /api/nodes"} {
		for _, origin := range []string{"http://a.example", "http://" + name + ":1", "https://" + auth.host, "null"} {
			b.with("Origin", origin).refused(route, 403, "cross-origin request")
		}
		for _, site := range []string{"cross-site", "same-site"} {
			b.with("Sec-Fetch-Site", site, "Sec-Fetch-Dest", "document").refused(route, 403, "cross-origin request")
		}
		for _, host := range []string{"other.example", "localhost.other.example", "notlocalhost"} {
			b.with("Host", host+":"+port).refused(route, 403, "invalid host")
		}
		b.with(pageHeader, "").refused(route, 403, pageHeader)
		b.with("Host", "127.0.0.1:"+port).refused(route, 401, "") // the cookie is for its own host
	}
	b.with("Sec-Fetch-Site", "same-site", "Sec-Fetch-Dest", "iframe").refused("GET /", 403, "")
	b.with("Host", "other.example", "Sec-Fetch-Dest", "document").refused("GET /", 403, "")
	for _, other := range []tab{b, b.with("Origin", "http://"+name+":1"), b.with("Origin", b.origin, "Cookie", "")} {
		for _, path := range []string{"/api/events", "/ui/shell/abc"} {
			if _, err := other.dial(path); err == nil || len(b.daemon.taken()) > 0 {
				t.Errorf("a WebSocket to %s with %v was accepted", path, other.header)
			}
		}
	}
}

func TestBothLoopbacksOrNone(t *testing.T) {
	_, auth := signedIn(t, false)
	for _, l := range auth.Listeners {
		if !l.Addr().(*net.TCPAddr).IP.IsLoopback() {
			t.Errorf("it listens at %s", l.Addr())
		}
	}
	if other, err := net.Listen("tcp", "[::1]:0"); err == nil { // the machine has IPv6
		defer other.Close()
		if _, err := ListenPersonal(other.Addr().(*net.TCPAddr).Port); err == nil {
			t.Error("it shares its port with another program")
		}
	}
}
