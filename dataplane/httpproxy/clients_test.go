package httpproxy

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"
)

func TestOversizedHeader(t *testing.T) {
	r := newRig(t, named(t, "web"))
	request := func(size int) string {
		return "GET / HTTP/1.1\r\nHost: shop.test\r\nCookie: " + strings.Repeat("a", size) + "\r\n\r\n"
	}
	expect(t, r.rawOutcome(request(headerBytesMax-100)), "200 ")
	expect(t, r.rawOutcome(request(headerBytesMax+8<<10)), "431 ")
}

func TestConnectionFlood(t *testing.T) {
	r := newRig(t, named(t, "web"))
	var last net.Conn
	for range connsPerClient + 1 {
		c, err := dialFrom(t.Context(), 2, r.plain)
		must(t, err)
		t.Cleanup(func() { _ = c.Close() })
		last = c
	}
	if _, err := last.Read(make([]byte, 1)); err == nil || r.Stats().Rejected["connection_limit"] != 1 {
		t.Errorf("the connection above the limit returned %v, and the proxy rejected %v", err, r.Stats().Rejected)
	}
	expect(t, r.get("https://shop.test/"), "200 ")
}

func TestFullProxyEvictsLargestClients(t *testing.T) {
	var all clients
	connect := func(addr netip.Addr) (c, closed *conn) {
		c = &conn{all: &all, addr: addr}
		return c, all.admit(c, false)
	}
	for i := range connsMax { // one /64 is one client
		addr := netip.AddrFrom16([16]byte{0x20, 1, 7: byte(i / connsPerClient), 15: byte(i)})
		if _, closed := connect(addr); closed != nil {
			t.Fatalf("connection %d was rejected", i)
		}
	}
	if c, closed := connect(netip.AddrFrom16([16]byte{0x20, 1, 14: 1})); closed != c {
		t.Error("a flooding client exceeded its limit with another address")
	}
	c, closed := connect(netip.MustParseAddr("203.0.113.1"))
	if closed == nil || closed == c || all.open() != connsMax {
		t.Errorf("a new client displaced %v, and %d connections are open", closed, all.open())
	}
}

func TestRequestLimits(t *testing.T) {
	var all clients
	admitted := func(n byte) (count int) {
		c := &conn{all: &all, addr: netip.AddrFrom4([4]byte{203, 0, 113, n})}
		for all.admit(c, false); c.begin(&exchange{}); {
			count++
		}
		return count
	}
	for n := range byte(requestsMax / requestsPerClient) {
		if got := admitted(n); got != requestsPerClient {
			t.Fatalf("a client had %d requests, want %d", got, requestsPerClient)
		}
	}
	if got := admitted(200); got != reservedRequests {
		t.Errorf("a new client of a full proxy had %d requests, want %d", got, reservedRequests)
	}
}

// sweepUntilIdle lets time pass until the proxy has aborted its only request.
func (r *rig) sweepUntilIdle() {
	now := time.Now()
	until(r, "the request", func() bool { return r.clients.requests.Load() == 1 })
	until(r, "the end of the request", func() bool {
		now = now.Add(stallTimeout)
		r.Sweep(now)
		return r.clients.requests.Load() == 0
	})
}

func TestStalledClients(t *testing.T) {
	endless := func(w http.ResponseWriter, r *http.Request) {
		_, err := io.Copy(io.Discard, r.Body)
		for block := make([]byte, 64<<10); err == nil; {
			_, err = w.Write(block)
		}
	}
	bothVersions(t, func(t *testing.T, http2 bool) {
		r := newRig(t, application(t, endless))
		response, err := r.client(1, http2).Do(r.request(http.MethodGet, "https://shop.test/", nil))
		must(t, err)
		defer response.Body.Close()
		r.sweepUntilIdle()

		silent, writer := io.Pipe()
		defer writer.Close()
		go r.send(r.client(1, http2), r.request(http.MethodPost, "https://shop.test/", silent))
		r.sweepUntilIdle()
	})
}

func TestSlowApplicationIsNoStall(t *testing.T) {
	received, finish, result := make(chan bool), make(chan bool), make(chan string)
	r := newRig(t, application(t, func(http.ResponseWriter, *http.Request) {
		close(received)
		<-finish
	}))
	go func() { result <- r.get("https://shop.test/") }()
	<-received
	for i := range 3 {
		r.Sweep(time.Now().Add(time.Duration(i) * time.Hour))
	}
	close(finish)
	expect(t, <-result, "200 ")
}

func TestRetire(t *testing.T) {
	r := newRig(t, named(t, "web"))
	const request = "GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n"
	c, reader := r.raw(request)
	expect(t, outcome(http.ReadResponse(reader, nil)), "200 ") //nolint:bodyclose // outcome closes the body
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	r.Retire(canceled)
	_, err := io.WriteString(c, request)
	must(t, err)
	response, err := http.ReadResponse(reader, nil)
	must(t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK || !response.Close {
		t.Errorf("a retiring proxy responded with %s and %v", response.Status, response.Header)
	}
	r.Retire(t.Context()) // returns when the connection is closed
}

// TestClosedWindowCountsAsRequest uses a response that fits into the server's buffer but not into the client's window.
func TestClosedWindowCountsAsRequest(t *testing.T) {
	r := newRig(t, named(t, "web"))
	client := r.client(1, true)
	client.Transport.(*http.Transport).HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 1}
	response, err := client.Do(r.request(http.MethodGet, "https://shop.test/", nil))
	must(t, err)
	defer response.Body.Close()
	r.sweepUntilIdle()
}
