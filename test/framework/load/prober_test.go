package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestProberTakesTurnsAndRemembers(t *testing.T) {
	good := &Route{Name: "good", Ask: func(context.Context) (string, error) { return "web.1", nil }}
	bad := &Route{Name: "bad", Ask: func(context.Context) (string, error) { return "", syscall.ECONNREFUSED }}
	p := Start(t.Context(), time.Millisecond, good, bad)
	for end := time.Now().Add(10 * time.Second); len(p.Samples()) < 6; time.Sleep(pollPause) {
		if time.Now().After(end) {
			t.Fatalf("%d requests", len(p.Samples()))
		}
	}
	p.Stop()
	failed := 0
	for _, s := range p.Samples() {
		if (s.Failed != "") != (s.Route == "bad") || (s.Task == "web.1") != (s.Route == "good") {
			t.Errorf("sample %+v", s)
		}
		if s.Failed != "" {
			failed++
		}
	}
	if all := len(p.Samples()); failed < all/2-1 || failed > all/2+1 {
		t.Errorf("%d of %d requests went along the bad route", failed, all)
	}
}

func TestRouteTurnedOffIsQuiet(t *testing.T) {
	release := make(chan struct{})
	slow := &Route{Name: "slow", Ask: func(context.Context) (string, error) { <-release; return "web.1", nil }}
	p := newProber(time.Millisecond, slow)
	ctx := t.Context()
	p.next(ctx, 0)
	go func() { close(release) }()
	if err := p.Use(ctx, "slow", false); err != nil {
		t.Fatal(err)
	}
	p.next(ctx, 1)
	p.requests.Wait()
	if n := len(p.Samples()); n != 1 {
		t.Errorf("%d requests, want the one that was in flight", n)
	}
	if err := p.Use(ctx, "slow", true); err != nil {
		t.Fatal(err)
	}
	p.next(ctx, 2)
	p.requests.Wait()
	if n := len(p.Samples()); n != 2 {
		t.Errorf("%d requests after the route is on again", n)
	}
}

func TestProberIsBounded(t *testing.T) {
	release := make(chan struct{})
	stuck := &Route{Name: "stuck", Ask: func(context.Context) (string, error) { <-release; return "", io.EOF }}
	p := newProber(time.Millisecond, stuck)
	for turn := range inFlightMax + 5 {
		p.next(t.Context(), turn)
	}
	if p.skipped != 5 || len(p.inFlight) != inFlightMax {
		t.Errorf("%d held back, %d in flight", p.skipped, len(p.inFlight))
	}
	if p.noneInFlight(func(s Sample) bool { return s.Began.Before(time.Now().Add(time.Hour)) }) == nil {
		t.Error("nothing is said to be in flight")
	}
	close(release)
	p.requests.Wait()
	if err := p.WaitEnded(t.Context(), time.Now()); err != nil {
		t.Error(err)
	}
}

// slowServer returns an Ask for a server that handles 100 requests per second, in order. A request times out after
// three seconds.
func slowServer() Ask {
	var mu sync.Mutex
	var idleAt time.Time
	return func(context.Context) (string, error) {
		const serviceTime, timeout = 10 * time.Millisecond, 3 * time.Second
		mu.Lock()
		wait := max(time.Until(idleAt), 0) + serviceTime
		idleAt = time.Now().Add(wait)
		mu.Unlock()
		time.Sleep(min(wait, timeout))
		if wait > timeout {
			return "", context.DeadlineExceeded
		}
		return "web.1", nil
	}
}

func TestLimitedProberReportsOnlyLostRequests(t *testing.T) {
	for _, lost := range []int{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			serve := slowServer()
			var sent atomic.Int64
			route := &Route{Name: "slow", Ask: func(ctx context.Context) (string, error) {
				if sent.Add(1) == 500 && lost > 0 {
					time.Sleep(3 * time.Second)
					return "", context.DeadlineExceeded
				}
				return serve(ctx)
			}}
			began, p := time.Now(), StartLimited(t.Context(), 2*time.Millisecond, 32, route)
			time.Sleep(10 * time.Second)
			p.Stop()
			got := Measure(p.Samples(), began, time.Now(), time.Now()).During
			if len(got.Failures) != lost || got.Requests < 1000 {
				t.Errorf("%d of %d requests failed, want %d of at least 1000", len(got.Failures), got.Requests, lost)
			}
		})
	}
}

func TestRequestCutOffByTheEndCountsForNothing(t *testing.T) {
	ctx, stop := context.WithCancel(context.Background())
	p := newProber(time.Millisecond,
		&Route{Name: "cut", Ask: func(ctx context.Context) (string, error) { <-ctx.Done(); return "", ctx.Err() }})
	p.next(ctx, 0)
	stop()
	p.requests.Wait()
	if n := len(p.Samples()); n != 0 {
		t.Errorf("%d requests", n)
	}
}

func TestAsker(t *testing.T) {
	answer, status := "task=web.3\nnode=h2\n", http.StatusOK
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		_, _ = io.WriteString(w, answer)
	}))
	address := server.Listener.Addr().String()
	task, err := Asker(address, nil)(t.Context())
	if task != "web.3" || err != nil {
		t.Errorf("task %q, %v", task, err)
	}
	answer = "node=h2\n"
	if _, err := Asker(address, nil)(t.Context()); err == nil {
		t.Error("an answer without a task is an answer")
	}
	status = http.StatusServiceUnavailable
	if _, err := Asker(address, nil)(t.Context()); err == nil || !strings.Contains(err.Error(), "503") {
		t.Errorf("status 503 gives %v", err)
	}
	server.Close()
	if _, err := Asker(address, nil)(t.Context()); reason(err) != "connection refused" {
		t.Errorf("a closed port gives %q", reason(err))
	}
}

func TestReason(t *testing.T) {
	for _, test := range []struct {
		err  error
		want string
	}{
		{nil, ""},
		{fmt.Errorf("dial: %w", syscall.ECONNREFUSED), "connection refused"},
		{&net.OpError{Op: "read", Err: syscall.ECONNRESET}, "connection reset"},
		{syscall.EHOSTUNREACH, "no route"},
		{io.ErrUnexpectedEOF, "closed without an answer"},
		{context.DeadlineExceeded, "no answer in time"},
		{errors.New("odd"), "odd"},
	} {
		if got := reason(test.err); got != test.want {
			t.Errorf("reason of %v is %q, want %q", test.err, got, test.want)
		}
	}
}
