package manager

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/rpc"
	"shoal/internal/connlimit"
)

// These tests attack the control port of a running manager on every registered route, so they cover new routes
// automatically.

// attacker is a peer of the control port, with or without a certificate.
type attacker struct {
	name string
	tls  *tls.Config
	// from is the attacker's source address, "" for any.
	from string
	// may reports whether the attacker is allowed on the route, so that the manager reads its body.
	may func(rpc.Route) bool
}

// anonymous is the TLS configuration of a client without a certificate.
var anonymous = &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}}

// attackers returns a client without a certificate, a worker, and a worker that was removed.
func (g *group) attackers(m *one) []attacker {
	g.Helper()
	workers := func(r rpc.Route) bool { return r.Roles == nil || slices.Contains(r.Roles, swarm.NodeRoleWorker) }
	open := func(r rpc.Route) bool { return r.Roles == nil }
	g.worker("w1", "m1")
	g.worker("w2", "m1")
	if err := m.Propose(g.ctx(5*time.Second), []api.Op{api.Delete(m.View().Node("w1"))}); err != nil {
		g.Fatal(err)
	}
	return []attacker{
		{name: "without certificate", tls: anonymous, may: open},
		{name: "worker", tls: g.show("w2"), may: workers},
		{name: "removed worker", tls: g.show("w1"), may: open},
	}
}

// show returns the TLS configuration of a client with a worker's certificate.
func (g *group) show(id string) *tls.Config {
	creds := g.credentialsOf(id, swarm.NodeRoleWorker)
	return ca.ClientConfig(ca.NewSource(creds), ca.ExpectedPeer{}, "h2")
}

func (a attacker) client(t *testing.T) *http.Client {
	// A transport modifies its TLS configuration.
	tr := &http.Transport{TLSClientConfig: a.tls.Clone(), Protocols: new(http.Protocols)}
	tr.Protocols.SetHTTP2(true)
	if a.from != "" {
		tr.DialContext = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(a.from)}}).DialContext
	}
	t.Cleanup(tr.CloseIdleConnections)
	return &http.Client{Transport: tr}
}

// path returns the path and the HTTP method of a route.
func path(r rpc.Route) (method, path string) {
	if method, path, ok := strings.Cut(r.Pattern, " "); ok {
		return method, path
	}
	return http.MethodPost, r.Pattern
}

// endless is a JSON body that never ends. It counts the bytes that were read from it.
type endless struct {
	sent atomic.Int64
	// pause is the delay before each read, which then returns at most piece bytes. Without it, reads have no limit.
	pause time.Duration
	piece int
}

func (e *endless) Read(b []byte) (int, error) {
	if e.pause > 0 {
		time.Sleep(e.pause)
		b = b[:min(len(b), e.piece)]
	}
	for i := range b {
		b[i] = 'a'
	}
	copy(b, `{"Token":"`[min(e.sent.Load(), 10):])
	e.sent.Add(int64(len(b)))
	return len(b), nil
}

// Close does nothing: the transport stops reading when the request has ended.
func (e *endless) Close() error { return nil }

// slack is how many bytes may already be in the buffers of both sides when a body is refused.
const slack = 4 << 20

// TestEveryRouteBoundsBodies sends bodies that never end to every route, both at full speed and one byte at a time.
// The manager must refuse them after the size and time that the route declares, and at once if the client may not use
// the route.
func TestEveryRouteBoundsBodies(t *testing.T) {
	g := newGroup(t, "m1")
	m := g.all["m1"]
	g.until("it leads", m.leaderReady.Load)
	routes := m.routes().Routes()
	if len(routes) < 10 {
		t.Fatalf("only %d routes", len(routes))
	}
	var wg sync.WaitGroup
	for _, a := range g.attackers(m) {
		client := a.client(t)
		for _, route := range routes {
			for _, pause := range []time.Duration{0, 50 * time.Millisecond} {
				wg.Go(func() {
					method, path := path(route)
					body := &endless{pause: pause, piece: 1}
					ctx, cancel := context.WithTimeout(t.Context(), route.Limits.Time+20*time.Second)
					defer cancel()
					req, err := http.NewRequestWithContext(ctx, method, "https://"+m.addr+path, body)
					if err != nil {
						t.Error(err)
						return
					}
					what := fmt.Sprintf("%s, %s, a byte each %s", a.name, route.Pattern, pause)
					res, err := client.Do(req)
					if ctx.Err() != nil {
						t.Errorf("%s: goes on after %s", what, route.Limits.Time+20*time.Second)
					}
					if sent, most := body.sent.Load(), route.Limits.Body+slack; sent > most {
						t.Errorf("%s: %d bytes are taken", what, sent)
					}
					if err != nil {
						return // the connection was closed
					}
					defer res.Body.Close()
					if !a.may(route) && res.StatusCode != http.StatusForbidden {
						t.Errorf("%s: answered with %s", what, res.Status)
					}
				})
			}
		}
	}
	wg.Wait()
}

// TestEndlessHeaders checks that the manager closes a connection whose request headers never end.
func TestEndlessHeaders(t *testing.T) {
	g := newGroup(t, "m1")
	m := g.all["m1"]
	g.until("it leads", m.leaderReady.Load)
	for _, a := range g.attackers(m) {
		conn, err := tls.Dial("tcp", m.addr, a.tls)
		if err != nil {
			t.Fatal(err)
		}
		conn.SetDeadline(time.Now().Add(20 * time.Second))
		// The kernel would grow this buffer to 4 MiB, and what waits there would count as taken.
		if err := conn.NetConn().(*net.TCPConn).SetWriteBuffer(64 << 10); err != nil {
			t.Fatal(err)
		}
		sent, err := writeEndlessHeaders(conn)
		conn.Close()
		var late net.Error
		if sent > slack || errors.As(err, &late) && late.Timeout() {
			t.Errorf("%s: %d bytes of headers are taken, until %v", a.name, sent, err)
		}
	}
}

func writeEndlessHeaders(conn net.Conn) (sent int, err error) {
	if _, err := io.WriteString(conn, http2.ClientPreface); err != nil {
		return 0, err
	}
	framer := http2.NewFramer(conn, conn)
	if err := framer.WriteSettings(); err != nil {
		return 0, err
	}
	go io.Copy(io.Discard, conn)
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for i := range 100 {
		field := hpack.HeaderField{Name: fmt.Sprint("x-", i), Value: strings.Repeat("a", 100), Sensitive: true}
		if err := encoder.WriteField(field); err != nil {
			return 0, err
		}
	}
	if err := framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes()}); err != nil {
		return 0, err
	}
	for sent = block.Len(); sent <= slack; sent += block.Len() {
		if err := framer.WriteContinuation(1, false, block.Bytes()); err != nil {
			return sent, err
		}
	}
	return sent, nil
}

// TestAFloodOfBodiesIsCheap opens 250 connections without a certificate. Each sends as many concurrent requests to
// /join as it can, with bodies that never end, and repeats them when they are refused. The manager's memory must stay
// within the limit in docs/operations/security.md, and it must still serve a worker.
func TestAFloodOfBodiesIsCheap(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(100)) // the heap includes garbage, so its size depends on GOGC
	g := newGroup(t, "m1")
	m := g.all["m1"]
	g.until("it leads", m.leaderReady.Load)
	worker, unknown := g.worker("w1", "m1"), attacker{tls: anonymous, from: "127.0.1.1"}
	before := heap()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	for range 250 {
		client := unknown.client(t)
		for range 4 {
			wg.Go(func() {
				for ctx.Err() == nil {
					req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+m.addr+"/join",
						&endless{pause: 20 * time.Millisecond, piece: 1 << 10})
					if err != nil {
						t.Error(err)
						return
					}
					if res, err := client.Do(req); err == nil {
						res.Body.Close()
						continue
					}
					select { // the connection is gone
					case <-ctx.Done():
					case <-time.After(time.Second):
					}
				}
			})
		}
	}
	var most uint64
	for range 10 {
		g.until("a worker is served meanwhile", func() bool {
			most = max(most, heap())
			return worker.Call(g.ctx(5*time.Second), m.addr, http.MethodPost, "/dispatch/detach",
				api.DetachRequest{TaskID: "none"}, nil) == nil
		})
		time.Sleep(50 * time.Millisecond)
	}
	cancel()
	wg.Wait()
	t.Logf("the heap went from %d to %d MiB, the attackers' half of it included", before>>20, most>>20)
	if most > before+connlimit.MemoryMax {
		t.Errorf("the heap grew by %d MiB", (most-before)>>20)
	}
}

func heap() uint64 {
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	return s.HeapAlloc
}
