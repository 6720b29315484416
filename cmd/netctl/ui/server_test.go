package ui

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"shoal/control/api"
)

func TestFiles(t *testing.T) {
	b, _ := signedIn(t, false)
	plain, page := b.send("GET /", "")
	if plain.Header.Get("Content-Security-Policy") != pagePolicy || !strings.Contains(page, "<title>") {
		t.Errorf("%v %s", plain.Header, page)
	}
	zipped, packed := b.with("Accept-Encoding", "br, gzip").send("GET /", "")
	z, err := gzip.NewReader(strings.NewReader(packed))
	if err != nil {
		t.Fatal(err)
	}
	if text, _ := io.ReadAll(z); string(text) != page || zipped.Header.Get("ETag") == plain.Header.Get("ETag") {
		t.Errorf("%v %s", zipped.Header, text)
	}
	b.with("If-None-Match", plain.Header.Get("ETag")).expect("GET /", 304, "")
	for _, route := range []string{"GET /absent.js", "GET /../package.json", "GET /.", "POST /"} {
		b.refused(route, 404, "Page not found")
	}
	b.with("Host", "a'b&c").refused("GET /", 403, "a&#39;b&amp;c")
}

// TestOnlyListedRoutes tries other spellings of paths. TestRoutePermissions tries every route that the daemon has.
func TestOnlyListedRoutes(t *testing.T) {
	for _, write := range []bool{false, true} {
		b, _ := signedIn(t, write)
		for _, path := range []string{"/nodes/../swarm", "/nodes/..%2Fswarm", "/nodes/x%2Fy", "/v1.51/swarm", "//swarm",
			"/distribution/../containers/x/json", "/nodes/", "/swarm"} {
			b.refused("GET /api"+path, 404, "the web UI does not support")
		}
		b.refused("GET /api/shoal/trace?a=b&liv%65", 403, "netctl trace --live")
	}
	b, _ := signedIn(t, false)
	b.refused("DELETE /api/nodes/x", 403, "--write")
	b.refused("POST /ui/stacks/x/deploy", 403, "--write")
	b.refused("DELETE /ui/stacks?name=x", 403, "--write")
	if b.receives(b.socket("/ui/shell/x"), websocket.MessageText, "--write"); len(b.daemon.taken()) > 0 {
		t.Error("a shell has reached the daemon")
	}
}

func TestOnlyDataPasses(t *testing.T) {
	b, _ := signedIn(t, true)
	b.daemon.HandleFunc("/services/web/update", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		w.Header().Set("Set-Cookie", "a=b")
		_, _ = io.Copy(w, r.Body)
	})
	resp, text := b.with(api.TokenHeader, "admin", "X-Registry-Auth", "a").send(
		"POST /api/services/web/update?version=3&live;x", "<script>")
	if h := resp.Header; text != "<script>" || h.Get("Content-Type") != "application/octet-stream" ||
		h.Get("X-Content-Type-Options") != "nosniff" || h.Get("Content-Security-Policy") != dataPolicy ||
		h.Get("Set-Cookie") != "" {
		t.Errorf("%v %s", h, text)
	}
	r := b.daemon.taken()[0]
	if r.URL.RawQuery != "version=3" || r.Header.Get("Cookie")+r.Header.Get(api.TokenHeader)+
		r.Header.Get("X-Registry-Auth") != "" {
		t.Errorf("the daemon got %s %v", r.URL, r.Header)
	}
	resp, text = b.send("POST /api/services/web/update", strings.Repeat("a", bodyBytesMax+1))
	if resp.StatusCode != 413 {
		t.Errorf("a large body: %s %.80s", resp.Status, text)
	}
}

func TestStreams(t *testing.T) {
	b, _ := signedIn(t, false)
	lines, ended := make(chan string), make(chan bool, 2*requestsMax)
	b.daemon.HandleFunc("/events", func(w http.ResponseWriter, r *http.Request) {
		defer func() { ended <- true }()
		for line := ""; line != "end"; {
			if fmt.Fprint(flushing{w}, line); line == "break" {
				panic(http.ErrAbortHandler)
			}
			select {
			case line = <-lines:
			case <-r.Context().Done():
				return
			}
		}
	})
	b.daemon.HandleFunc("/tasks/x", func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusNotFound, outcome{Message: "no task"})
	})
	resp := b.open("GET /api/events", "")
	lines <- "one"
	if text, err := io.ReadAll(io.LimitReader(resp.Body, 3)); string(text) != "one" {
		t.Error(text, err)
	}
	resp.Body.Close()
	<-ended
	for _, last := range []string{"end", "break", "leave"} {
		c := b.socket("/api/events")
		b.receives(c, websocket.MessageText, `{"Status":200}`)
		lines <- last[:1]
		b.receives(c, websocket.MessageBinary, last[:1])
		switch last {
		case "end":
			lines <- last
			b.closes(c, websocket.StatusNormalClosure)
		case "break":
			lines <- last
			b.receives(c, websocket.MessageBinary, last)
			b.closes(c, websocket.StatusBadGateway)
		default:
			_ = c.CloseNow()
		}
		<-ended
	}
	b.expect("GET /api/tasks/x", 404, `{"message":"no task"}`)
	b.receives(b.socket("/api/tasks/x"), websocket.MessageText, `{"Status":404,"message":"no task"}`)
	b.receives(b.socket("/api/swarm"), websocket.MessageText, `{"Status":404,"message":"the web UI does not support`)
	for range requestsMax {
		defer b.open("GET /api/events", "").Body.Close()
	}
	b.refused("GET /api/nodes", 429, "close some tabs")
}

func TestPlanOnlyReads(t *testing.T) {
	b, _ := signedIn(t, false)
	b.daemon.HandleFunc("/{version}/info", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"Swarm": {"ControlAvailable": true}}`)
	})
	b.daemon.HandleFunc("POST /shoal/stacks/check", func(w http.ResponseWriter, r *http.Request) {
		if steps, _ := io.ReadAll(r.Body); strings.Contains(string(steps), "bad_web") {
			fmt.Fprint(w, `{"Errors": ["service bad_web: the port is taken"]}`)
			return
		}
		fmt.Fprint(w, `{}`)
	})
	for _, c := range [][3]string{
		{"bad", `{"File": "services: {web: {image: web}}"}`, "service bad_web: the port is taken"},
		{"shop", `{"File": "services: {web: {image: web}}"}`, `"Name":"shop_web","Action":"create"`},
		{"shop", `{"File": "include: [other.yaml]"}`, "netctl stack deploy"},
		{"shop", `services:`, "the request body must be"},
		{"a=b", `{}`, "invalid stack name"},
	} {
		if _, text := b.send("POST /ui/stacks/"+c[0]+"/plan", c[1]); !strings.Contains(text, c[2]) {
			t.Errorf("%s: %s", c, text)
		}
	}
	b.expect("GET /ui/stacks/shop/file", 404, "there is no stack shop")
	for _, route := range []string{"POST /v1.51/services/create", "GET /v1.51/distribution/web/json"} {
		guard := readOnly{daemon: daemon{transport: b.daemon.transport}}
		if _, err := guard.RoundTrip(newRequest(strings.Replace(route, " ", " http://shoal", 1))); err == nil {
			t.Errorf("a plan may call %s", route)
		}
	}
}
