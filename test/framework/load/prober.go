// Package load sends requests to a lab's services at a constant rate over several routes, records every request, and
// counts the failures that an event caused. A run ends with its context. The number of requests in flight is bounded.
package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	// Timeout is the time after which a request counts as lost. It ends before TCP repeats its first packet, which
	// happens after a second (RFC 6298). Otherwise a request that was first sent to a dead task would count as
	// answered.
	Timeout = time.Second
	// inFlightMax bounds the requests in flight. It is the largest number that can time out together.
	inFlightMax = 1024
	// inFlightTimeout limits the wait for requests in flight. It is longer than any request takes.
	inFlightTimeout = 10 * time.Second
	// pollPause is the interval at which that wait checks.
	pollPause = 5 * time.Millisecond
)

// Ask sends one request and returns the task that answered.
type Ask func(ctx context.Context) (task string, err error)

// Dialer opens a connection, possibly in another network namespace.
type Dialer func(ctx context.Context, network, address string) (net.Conn, error)

// Asker returns an Ask for a whoami service at an address. It opens a new connection for every request, through dial
// or, if that is nil, from this machine.
func Asker(address string, dial Dialer) Ask {
	return AskerWithin(Timeout, address, dial)
}

// AskerWithin is Asker with another timeout.
func AskerWithin(timeout time.Duration, address string, dial Dialer) Ask {
	return asker(timeout, address, &http.Transport{DisableKeepAlives: true, DialContext: dial})
}

// KeepAlive is Asker with persistent connections. If the server closes a connection just when a request starts, the
// client repeats the request over a new one, as RFC 9112, 9.3.1 allows.
func KeepAlive(address string, dial Dialer) Ask {
	return asker(Timeout, address, &http.Transport{DialContext: dial, MaxIdleConnsPerHost: 4})
}

func asker(timeout time.Duration, address string, transport *http.Transport) Ask {
	c := http.Client{Timeout: timeout, Transport: transport}
	return func(ctx context.Context) (string, error) {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/", nil)
		if err != nil {
			return "", err
		}
		response, err := c.Do(request)
		if err != nil {
			return "", err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(io.LimitReader(response.Body, 64<<10))
		if err != nil {
			return "", err
		}
		if response.StatusCode != http.StatusOK {
			return "", errors.New(response.Status)
		}
		return taskOf(string(body))
	}
}

func taskOf(answer string) (string, error) {
	for line := range strings.Lines(answer) {
		if task, ok := strings.CutPrefix(line, "task="); ok {
			return strings.TrimSpace(task), nil
		}
	}
	return "", errors.New("the answer names no task")
}

// Route is one path to the service.
type Route struct {
	Name string
	Ask  Ask
	off  bool
}

// Sample is one completed request.
type Sample struct {
	Began, Ended time.Time
	Route, Task  string
	// Failed is the reason of a failure, empty for an answered request.
	Failed string
}

// Prober sends requests over its routes in turn, at a constant rate, and records them all.
type Prober struct {
	mu       sync.Mutex
	pause    time.Duration
	routes   []*Route
	samples  []Sample
	inFlight map[int]Sample
	number   int
	// limit is the largest number of requests in flight.
	limit int
	// skipped counts the requests that were not sent because too many were in flight.
	skipped  int
	requests sync.WaitGroup
	// stop ends run, which then closes ended.
	stop  context.CancelFunc
	ended chan struct{}
}

// Start sends one request every pause, until Stop or the end of ctx.
func Start(ctx context.Context, pause time.Duration, routes ...*Route) *Prober {
	return StartLimited(ctx, pause, inFlightMax, routes...)
}

// StartLimited is like Start, but sends no request while limit requests are in flight. With a small limit, the rate
// drops to what the servers can handle. Without it, requests to servers that receive too little CPU time queue up until
// they time out, although the network has lost nothing.
func StartLimited(ctx context.Context, pause time.Duration, limit int, routes ...*Route) *Prober {
	p := newProber(pause, routes...)
	p.limit = min(limit, inFlightMax)
	ctx, p.stop = context.WithCancel(ctx)
	go p.run(ctx)
	return p
}

// Stop sends no more requests, and returns when none is in flight. It may be called again.
func (p *Prober) Stop() {
	p.stop()
	<-p.ended
}

func newProber(pause time.Duration, routes ...*Route) *Prober {
	return &Prober{pause: pause, routes: routes, limit: inFlightMax, inFlight: map[int]Sample{},
		ended: make(chan struct{})}
}

func (p *Prober) run(ctx context.Context) {
	defer close(p.ended)
	defer p.requests.Wait()
	pace := time.NewTicker(p.pause)
	defer pace.Stop()
	for turn := 0; ; turn++ {
		select {
		case <-ctx.Done():
			return
		case <-pace.C:
			p.next(ctx, turn)
		}
	}
}

// next sends one request, unless its route is off or too many are in flight.
func (p *Prober) next(ctx context.Context, turn int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := p.routes[turn%len(p.routes)]
	if r.off {
		return
	}
	if len(p.inFlight) >= p.limit {
		p.skipped++
		return
	}
	p.number++
	number := p.number
	p.inFlight[number] = Sample{Began: time.Now(), Route: r.Name}
	p.requests.Go(func() {
		task, err := r.Ask(ctx)
		p.done(ctx, number, task, err)
	})
}

// done records a request. It ignores one that failed because the prober was stopped.
func (p *Prober) done(ctx context.Context, number int, task string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.inFlight[number]
	delete(p.inFlight, number)
	if err != nil && ctx.Err() != nil {
		return
	}
	s.Ended, s.Task, s.Failed = time.Now(), task, reason(err)
	p.samples = append(p.samples, s)
}

// Use turns a route on or off. After turning it off, it waits until no request is in flight on it.
func (p *Prober) Use(ctx context.Context, name string, on bool) error {
	p.mu.Lock()
	for _, r := range p.routes {
		if r.Name == name {
			r.off = !on
		}
	}
	p.mu.Unlock()
	if on {
		return nil
	}
	return p.await(ctx, func(s Sample) bool { return s.Route == name })
}

// WaitEnded waits until every request that started before a time has ended.
func (p *Prober) WaitEnded(ctx context.Context, before time.Time) error {
	return p.await(ctx, func(s Sample) bool { return s.Began.Before(before) })
}

// await waits until no request for which which returns true is in flight.
func (p *Prober) await(ctx context.Context, which func(Sample) bool) error {
	ctx, cancel := context.WithTimeout(ctx, inFlightTimeout)
	defer cancel()
	pause := time.NewTicker(pollPause)
	defer pause.Stop()
	for {
		err := p.noneInFlight(which)
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-pause.C:
		}
	}
}

// noneInFlight returns an error while a request for which which returns true is in flight.
func (p *Prober) noneInFlight(which func(Sample) bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.inFlight {
		if which(s) {
			return fmt.Errorf("a request %s is in flight", s.Route)
		}
	}
	return nil
}

// Samples returns all requests that have ended so far.
func (p *Prober) Samples() []Sample {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.samples)
}

// Skipped returns the number of requests that were not sent because too many were in flight.
func (p *Prober) Skipped() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.skipped
}

// reason describes in a few words why a request failed.
func reason(err error) string {
	var timeout interface{ Timeout() bool }
	switch {
	case err == nil:
		return ""
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused"
	case errors.Is(err, syscall.ECONNRESET):
		return "connection reset"
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return "no route"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "closed without an answer"
	case errors.As(err, &timeout) && timeout.Timeout():
		return "no answer in time"
	}
	return err.Error()
}
