package httpproxy

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"shoal/dataplane/httpproxy/httpproxytest"
)

// TestSameAsDirectConnection also runs against a published port, in test/integration/https.
func TestSameAsDirectConnection(t *testing.T) {
	l := listen(t)
	go func() { _ = httpproxytest.Serve(l) }()
	r := newRig(t, upstreamAt(l))
	seed, _ := strconv.ParseUint(os.Getenv("RAPID_SEED"), 10, 64)
	must(t, httpproxytest.Compare(seed, 300, shop, func() (net.Conn, error) { return dialFrom(t.Context(), 1, l) },
		func() (net.Conn, error) {
			return tls.Dial("tcp", r.secure.Addr().String(), &tls.Config{RootCAs: r.roots, ServerName: shop})
		}))
}

// allProtocols runs a test for both protocols of the client, and both protocols of the application.
func allProtocols(t *testing.T, app http.HandlerFunc, test func(r *rig, client *http.Client)) {
	bothVersions(t, func(t *testing.T, http2 bool) {
		for name, h2c := range map[string]bool{"to HTTP1": false, "to h2c": true} {
			t.Run(name, func(t *testing.T) {
				r := newRig(t)
				r.setPool("web", Pool{H2C: h2c, Upstreams: []Upstream{application(t, app)}})
				client := r.client(1, http2)
				client.Timeout = 30 * time.Second
				test(r, client)
			})
		}
	})
}

func TestTargetIsForwardedUnchanged(t *testing.T) {
	app := func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.RequestURI, r.Header["User-Agent"]) }
	allProtocols(t, app, func(r *rig, client *http.Client) {
		for _, target := range []string{"/Books(7)", "/%7Ea%2fb", "/a/../b", "/é|{}?é|%zz", "//a|b", "/?"} {
			request := r.request(http.MethodGet, "https://shop.test/", nil)
			request.URL = &url.URL{Scheme: "https", Host: shop, Opaque: "//" + shop + target}
			request.Header["User-Agent"] = nil
			expect(r, r.send(client, request), "200 "+target+"[]")
		}
	})
}

// TestRequestLineCannotBeInjected uses HTTP/2, whose fields can contain spaces.
func TestRequestLineCannotBeInjected(t *testing.T) {
	r := newRig(t, named(t, "web"))
	for _, target := range []string{"/a b", "/a?b c", "/admin#a"} {
		request := r.request(http.MethodGet, "https://shop.test/", nil)
		request.URL.Opaque = target
		expect(t, r.send(r.client(1, true), request), "400 400 Bad Request: the request target")
	}
	for _, request := range []*http.Request{
		{ProtoMajor: 2, Method: "GET /admin", Host: shop}, {ProtoMajor: 2, Method: "GET", Host: shop + ":1 a"},
	} {
		expect(t, checkRequest(request, "/", ""), "the method or the host")
	}
}

// TestApplicationEndsOpenStream keeps the client's side of a bidirectional stream open and silent.
func TestApplicationEndsOpenStream(t *testing.T) {
	app := func(w http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(w)
		_ = control.EnableFullDuplex()
		_, _ = io.CopyN(io.Discard, r.Body, 1)
		w.Header().Set("Connection", "close")
		if r.URL.Path != "/crash-first" {
			fmt.Fprint(w, "bye")
			_ = control.Flush()
		}
		if r.URL.Path != "/end" {
			_ = control.SetReadDeadline(time.Now()) // net/http would wait for the rest of the body
			panic(http.ErrAbortHandler)
		}
	}
	allProtocols(t, app, func(r *rig, client *http.Client) {
		for path, want := range map[string]string{"/end": "200 bye", "/crash": "error: ", "/crash-first": "502 "} {
			silent, writer := io.Pipe()
			body := struct {
				io.Reader
				io.Closer
			}{io.MultiReader(strings.NewReader("x"), silent), silent}
			got := r.send(client, r.request(http.MethodPost, "https://shop.test"+path, body))
			if expect(r, got, want); strings.Contains(got, "Timeout") {
				r.Errorf("%s: %s", path, got)
			}
			until(r, "the end of the request", func() bool { return r.clients.requests.Load() == 0 })
			must(r, writer.Close())
		}
	})
}

// TestEarlyResponseReachesClientThatWritesFirst sends like Python's http.client, which reads only after its last write.
func TestEarlyResponseReachesClientThatWritesFirst(t *testing.T) {
	r := newRig(t, scripted(t, func(c net.Conn, reader *bufio.Reader) {
		if _, err := http.ReadRequest(reader); err == nil {
			_, _ = io.WriteString(c, "HTTP/1.1 413 Too Large\r\nContent-Length: 2\r\n\r\nno")
		}
	}))
	const size = 16 << 20
	for host, want := range map[string]string{shop: "413 no", "unknown.test": "404 "} {
		head := fmt.Sprintf("POST / HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n", host, size)
		expect(t, r.rawOutcome(head+strings.Repeat("x", size)), want)
	}
}

func TestRejectedExpectationSendsNoBody(t *testing.T) {
	r := newRig(t, application(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusUnauthorized)
	}))
	expect(t, r.rawOutcome("PUT / HTTP/1.1\r\nHost: shop.test\r\nExpect: 100-continue\r\nContent-Length: 9\r\n\r\n"),
		"401 ")
}

// TestSlowResponseIsNotBuffered continues each response only after the client has received the previous part.
func TestSlowResponseIsNotBuffered(t *testing.T) {
	received := make(chan bool)
	app := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/length" {
			w.Header().Set("Content-Length", "3")
		}
		for range 3 {
			w.(http.Flusher).Flush()
			select {
			case <-received:
			case <-r.Context().Done():
			}
			fmt.Fprint(w, "x")
		}
	}
	allProtocols(t, app, func(r *rig, client *http.Client) {
		for _, path := range []string{"/length", "/chunks"} {
			response, err := client.Do(r.request(http.MethodGet, "https://shop.test"+path, nil))
			must(r, err)
			for range 3 {
				received <- true
				_, err := io.ReadFull(response.Body, make([]byte, 1))
				must(r, err)
			}
			must(r, response.Body.Close())
		}
	})
}

// endless is a request body that counts its bytes.
type endless struct{ sent atomic.Int64 }

func (e *endless) Read(p []byte) (int, error) {
	e.sent.Add(int64(len(p)))
	return len(p), nil
}

// TestStalledUploadBlocksNoOtherUpload fills the flow control windows of several streams, first in the proxy and then
// in an application that uses HTTP/2.
func TestStalledUploadBlocksNoOtherUpload(t *testing.T) {
	const size = 2 * streamWindow
	r := newRig(t)
	r.setPool("waiting", Pool{})
	r.setPool("web", Pool{H2C: true, Upstreams: []Upstream{application(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/stalled" {
			<-t.Context().Done()
			return
		}
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n)
	})}})
	r.setSite(shop, Site{TLS: true, Routes: []Route{to("", "web"), to("/waiting", "waiting")}})
	client := r.client(1, true) // without a timeout, which would end the stalled uploads and unblock the other upload
	for path, buffered := range map[string]int64{"/waiting": streamWindow, "/stalled": 2 * streamWindow} {
		for range 2 {
			body := &endless{}
			stalled := r.request(http.MethodPut, "https://shop.test"+path, body)
			stalled.ContentLength = 1 << 40
			go r.send(client, stalled)
			until(t, "the upload to fill its windows", func() bool { return body.sent.Load() >= buffered*9/10 })
		}
	}
	other := r.request(http.MethodPut, "https://shop.test/", strings.NewReader(strings.Repeat("x", size)))
	limited := &http.Client{Transport: client.Transport, Timeout: 30 * time.Second}
	expect(t, r.send(limited, other), fmt.Sprint("200 ", size))
}
