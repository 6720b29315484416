package main

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/moby/moby/api/types/network"
	"golang.org/x/sync/errgroup"

	"shoal/internal/wait"
	"shoal/test/framework/lab"
)

// The interval between writes, and the time after which a write counts as failed.
const (
	writeEvery   = 10 * time.Millisecond
	writeTimeout = 5 * time.Second
	settleTime   = 2 * time.Second // before and after a kill
)

// writer writes every 10 ms through running managers, and records the time at which each write was acknowledged.
type writer struct {
	l     *lab.Lab
	avoid string // the host that is killed; a real client would use another address

	mu     sync.Mutex
	acked  []string
	times  []time.Time
	failed int
}

func (w *writer) host(n int) lab.Host {
	hosts := w.l.Hosts()[:lab.Managers]
	h := hosts[n%len(hosts)]
	if h.Name == w.avoid {
		h = hosts[(n+1)%len(hosts)]
	}
	return h
}

// run writes until ctx ends. Writes do not wait for each other, as with many clients.
func (w *writer) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	tick := time.NewTicker(writeEvery)
	defer tick.Stop()
	slots := make(chan struct{}, 256)
	for n := 0; ; n++ {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		slots <- struct{}{}
		wg.Add(1)
		go func() {
			defer func() { <-slots; wg.Done() }()
			w.write(n)
		}()
	}
}

// write creates a network, because that is an ordinary write whose name can be looked up.
func (w *writer) write(n int) {
	ctx, cancel := context.WithTimeout(context.Background(), writeTimeout)
	defer cancel()
	name := fmt.Sprintf("figure-%d-%d", time.Now().UnixNano(), n)
	req := network.CreateRequest{Name: name, Driver: "overlay"}
	err := w.host(n).Call(ctx, http.MethodPost, "/networks/create", req, nil)
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.failed++
		return
	}
	w.acked, w.times = append(w.acked, name), append(w.times, time.Now())
}

// gap returns the longest time without an acknowledged write after since.
func (w *writer) gap(since time.Time) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	longest, last := time.Duration(0), since
	for _, t := range w.times {
		if t.After(since) {
			longest, last = max(longest, t.Sub(last)), t
		}
	}
	return max(longest, time.Since(last))
}

func leader(ctx context.Context, l *lab.Lab, kills int) error {
	var gaps []time.Duration
	acked, failed := 0, 0
	for i := 1; i <= kills; i++ {
		h, err := l.Leader(ctx)
		if err != nil {
			return err
		}
		w := &writer{l: l, avoid: h.Name}
		gap, err := w.outlive(ctx, h)
		if err != nil {
			return err
		}
		fmt.Printf("kill %2d: leader %s, longest gap %d ms\n", i, h.Name, gap.Milliseconds())
		gaps, acked, failed = append(gaps, gap), acked+len(w.acked), failed+w.failed
		if err := l.Heal(ctx); err != nil {
			return err
		}
		if err := w.verify(ctx); err != nil {
			return err
		}
	}
	fmt.Println("gap in acknowledged writes:", distribution(gaps))
	fmt.Printf("%d writes acknowledged, each of them is on every manager; %d refused\n", acked, failed)
	return nil
}

// outlive writes while the daemon of a host is killed, and returns the longest gap after that.
func (w *writer) outlive(ctx context.Context, h lab.Host) (time.Duration, error) {
	writing, stop := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() { defer close(done); w.run(writing) }()
	defer func() { stop(); <-done }()
	if err := wait.Sleep(ctx, settleTime); err != nil {
		return 0, err
	}
	killed := time.Now()
	if err := w.l.KillDaemon(ctx, h); err != nil {
		return 0, err
	}
	err := wait.Sleep(ctx, settleTime)
	return w.gap(killed), err
}

// lag is the time that a follower may need to apply the newest commit, which the leader announces with its next
// heartbeat.
const lag = time.Second

// verify checks that every manager has every write that was acknowledged, then removes them.
func (w *writer) verify(ctx context.Context) error {
	time.Sleep(lag)
	for _, h := range w.l.Hosts()[:lab.Managers] {
		var list []network.Summary
		if err := h.Call(ctx, http.MethodGet, "/networks", nil, &list); err != nil {
			return err
		}
		have := map[string]bool{}
		for _, n := range list {
			have[n.Name] = true
		}
		lost := 0
		for _, name := range w.acked {
			if !have[name] {
				lost++
			}
		}
		if lost > 0 {
			return fmt.Errorf("%d acknowledged writes are lost on %s", lost, h.Name)
		}
	}
	return remove(ctx, w.l.Hosts()[0], w.acked)
}

// remove deletes the networks, 32 at a time.
func remove(ctx context.Context, h lab.Host, names []string) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(32)
	for _, name := range names {
		group.Go(func() error { return h.Call(ctx, http.MethodDelete, "/networks/"+name, nil, nil) })
	}
	return group.Wait()
}
