package httpproxy

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"shoal/dataplane/lb"
)

func draining(u Upstream) Upstream {
	u.Draining = true
	return u
}

// TestDrain checks the contract with a task's node: the proxy's last connection closes after its last request.
func TestDrain(t *testing.T) {
	for name, h2c := range map[string]bool{"HTTP1": false, "h2c": true} {
		t.Run(name, func(t *testing.T) {
			received, finish := make(chan bool), make(chan bool)
			old, next := application(t, func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/slow" {
					received <- true
					<-finish
				}
				_, _ = io.WriteString(w, "old")
			}), named(t, "next")
			r := newRig(t)
			r.Apply(Change{Pools: map[string]*Pool{"web": nil}})
			r.setPool("web", Pool{H2C: h2c, Upstreams: []Upstream{old}})
			u, result := r.state.Load().pools["web"].upstreams[0], make(chan string)
			go func() { result <- r.get("https://shop.test/slow") }()
			<-received
			expect(t, r.get("https://shop.test/"), "200 old") // leaves an idle connection
			r.setPool("web", Pool{H2C: h2c, Upstreams: []Upstream{draining(old), next}})
			expect(t, r.get("https://shop.test/"), "200 next")
			close(finish)
			expect(t, <-result, "200 old")
			until(t, "all connections to close", func() bool {
				u.connsMu.Lock()
				defer u.connsMu.Unlock()
				return len(u.conns) == 0
			})
		})
	}
}

func TestDrainClosesWebSockets(t *testing.T) {
	task := echoSockets(t)
	r := newRig(t)
	r.setPool("web", Pool{Drain: 30 * time.Millisecond, Upstreams: []Upstream{task}})
	echo := r.openSocket()
	must(t, echo())
	r.setPool("web", Pool{Upstreams: []Upstream{draining(task)}})
	until(t, "the WebSocket to close", func() bool { return echo() != nil })
}

func TestRequestWaitsForReplacement(t *testing.T) {
	r := newRig(t, draining(refusing))
	result := make(chan string)
	go func() {
		result <- r.send(r.client(1, false), r.request(http.MethodPost, "https://shop.test/", strings.NewReader("a")))
	}()
	until(t, "the request", func() bool { return r.clients.requests.Load() == 1 })
	r.setPool("web", Pool{})
	r.setPool("web", Pool{Upstreams: []Upstream{named(t, "next")}})
	expect(t, <-result, "200 next")
}

// TestWaitingRequestFollowsChangedRoute replaces the pool, as a change of a service's port or protocol does.
func TestWaitingRequestFollowsChangedRoute(t *testing.T) {
	echo := application(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, _ = fmt.Fprint(w, r.RequestURI, " ", r.Header["X-Forwarded-For"], r.Header[prefixHeader], " ", string(body))
	})
	elsewhere := []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	for want, next := range map[string]Pool{
		"200 /api/a [192.0.2.1, 127.0.0.1] [] order": {H2C: true},
		"200 /a [192.0.2.1, 127.0.0.1] [/api] order": {Strip: true, Clients: elsewhere},
		"403 Forbidden: the client address is not a": {Clients: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}},
	} {
		r := newRig(t)
		r.configure(func(s *Settings) { s.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")} })
		r.setPool("web", Pool{Strip: true, Upstreams: []Upstream{draining(refusing)}})
		r.setSite(shop, Site{TLS: true, Routes: []Route{to("/api", "web")}})
		request := r.request(http.MethodPost, "https://shop.test/api/a", strings.NewReader("order"))
		request.Header.Set("X-Forwarded-For", "192.0.2.1")
		result := make(chan string)
		go func() { result <- r.send(r.client(1, false), request) }()
		until(t, "the request", func() bool { return r.clients.requests.Load() == 1 })
		next.ServiceID, next.Upstreams = "web", []Upstream{echo}
		r.Apply(Change{
			Settings: r.settings, Pools: map[string]*Pool{"web": nil, "next": &next},
			Sites: map[string]*Site{shop: {TLS: true, Routes: []Route{to("/api", "next")}}},
		})
		if got := <-result; !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestRemovedTaskFailsItsRequests(t *testing.T) {
	received := make(chan bool)
	r := newRig(t, scripted(t, func(net.Conn, *bufio.Reader) {
		close(received)
		<-t.Context().Done()
	}))
	result := make(chan string)
	go func() { result <- r.get("https://shop.test/") }()
	<-received
	r.setPool("web", Pool{Upstreams: []Upstream{named(t, "next")}})
	expect(t, <-result, "200 next")
}

func TestRetries(t *testing.T) {
	var received atomic.Int64
	crashing := scripted(t, func(_ net.Conn, reader *bufio.Reader) {
		if _, err := http.ReadRequest(reader); err == nil {
			received.Add(1)
		}
	})
	working := application(t, func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) })
	working.Backup = true
	for _, test := range []struct {
		first              Upstream
		method, body, want string
		received           int64
	}{
		{refusing, "POST", "order", "200 order", 0}, {crashing, "GET", "", "200 ", 1},
		{crashing, "DELETE", "", "200 ", 1}, {crashing, "POST", "", "502 ", 1}, {crashing, "PUT", "order", "502 ", 1},
	} {
		r := newRig(t, test.first, working)
		request := r.request(test.method, "https://shop.test/", strings.NewReader(test.body))
		expect(t, r.send(r.client(1, false), request), test.want)
		if n := received.Swap(0); n != test.received {
			t.Errorf("%s: the crashing task received %d requests, want %d", test.method, n, test.received)
		}
	}
}

// tasks returns upstreams with these weights, named a, b and so on.
func tasks(weights ...uint32) (upstreams []Upstream) {
	for i, weight := range weights {
		addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), 80)
		upstreams = append(upstreams, Upstream{Addr: addr, Task: string(rune('a' + i)), Weight: weight})
	}
	return upstreams
}

// picks returns the tasks for one request of each client. The requests stay open.
func picks(t *testing.T, p *pool, clients ...int) (names string) {
	for _, n := range clients {
		u, err := p.acquire(context.Background(), netip.AddrFrom4([4]byte{198, 51, 100, byte(n)}), time.Now(), nil)
		must(t, err)
		names += u.spec.Task
	}
	return names
}

func poolOf(spec Pool) *pool {
	p := newPool()
	p.update(&spec)
	return p
}

func TestBalancing(t *testing.T) {
	if got := picks(t, poolOf(Pool{Upstreams: tasks(3, 1)}), make([]int, 8)...); strings.Count(got, "b") != 2 {
		t.Errorf("weights 3 and 1 selected %s", got)
	}
	backup := tasks(1, 1)
	backup[0].Backup = true
	expect(t, picks(t, poolOf(Pool{Upstreams: backup}), 1, 2, 3), "bbb")

	busy := poolOf(Pool{Algorithm: lb.LeastConn, Upstreams: tasks(1, 1)})
	busy.upstreams[0].active = 3
	expect(t, picks(t, busy, 1, 2, 3), "bbb")

	sticky := poolOf(Pool{Sticky: time.Hour, Upstreams: tasks(1, 1)})
	if got := picks(t, sticky, 1, 2, 2, 1); got != "abba" && got != "baab" {
		t.Errorf("sticky clients selected %s", got)
	}

	var clients []int
	for n := range 200 {
		clients = append(clients, n)
	}
	before := picks(t, poolOf(Pool{Algorithm: lb.Maglev, Upstreams: tasks(1, 1, 1)}), clients...)
	after := picks(t, poolOf(Pool{Algorithm: lb.Maglev, Upstreams: tasks(1, 1)}), clients...)
	for i := range clients {
		if before[i] != 'c' && before[i] != after[i] || strings.Count(before, before[i:i+1]) < 40 {
			t.Fatalf("hashing selected\n%s, and without the last task\n%s", before, after)
		}
	}
}
