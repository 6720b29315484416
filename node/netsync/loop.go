package netsync

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"shoal/internal/wait"
)

// loopConfig configures a loop. Zero durations take the defaults in parentheses.
type loopConfig struct {
	// Name of the loop in errors and Status.
	Name string
	// Step applies the desired state. Repeating it must be safe.
	Step func(context.Context) error
	// Debounce is the shortest pause between two steps (2 ms), in which triggers add up. After a longer one, a trigger
	// starts a step at once.
	Debounce time.Duration
	// Pause, if not nil, returns a longer value for Debounce.
	Pause func() time.Duration
	// Resync is the interval of the steps that run without a trigger (5 s). Triggered steps do not postpone them.
	Resync time.Duration
	// BackoffMax bounds the wait after failures, which doubles from 50 ms (5 s).
	BackoffMax time.Duration
	// Succeeded, if not nil, is called after each successful step that was triggered, with the time since the first of
	// its triggers.
	Succeeded func(since time.Duration)
}

const backoffMin = 50 * time.Millisecond

// loop combines triggers, runs one step at a time, and backs off after failures. It also runs a step at regular
// intervals without a trigger, to undo changes that somebody made by hand. Its methods are safe for concurrent use.
type loop struct {
	cfg     loopConfig
	trigger chan struct{}

	mu      sync.Mutex
	wanted  uint64        // generation of the newest trigger
	since   time.Time     // time of the first trigger that no successful step covers, zero if there is none
	tried   uint64        // generation that the last step covers, successful or not
	failed  error         // error of the last step
	stepped chan struct{} // closed and replaced after every step
	status  LoopStatus
}

// LoopStatus describes how a loop is doing.
type LoopStatus struct {
	Name     string
	Steps    uint64
	Failures uint64
	// Err is the last step's error, "" if it succeeded.
	Err string
	// Took is the duration of the last step.
	Took time.Duration
}

// newLoop returns a loop. It does nothing before Run.
func newLoop(cfg loopConfig) *loop {
	if cfg.Debounce == 0 {
		cfg.Debounce = 2 * time.Millisecond
	}
	if cfg.Resync == 0 {
		cfg.Resync = 5 * time.Second
	}
	if cfg.BackoffMax == 0 {
		cfg.BackoffMax = 5 * time.Second
	}
	return &loop{cfg: cfg, trigger: make(chan struct{}, 1), stepped: make(chan struct{}),
		status: LoopStatus{Name: cfg.Name}}
}

// Trigger requests a step that starts after this call, and returns its generation for wait.
func (l *loop) Trigger() uint64 {
	l.mu.Lock()
	l.wanted++
	generation := l.wanted
	if l.since.IsZero() {
		l.since = time.Now()
	}
	l.mu.Unlock()
	select {
	case l.trigger <- struct{}{}:
	default:
	}
	return generation
}

// wait returns nil once a step of that generation has succeeded, or has failed with an error for which content returns
// true. Once steps have failed otherwise for as long as timeout, it returns the last step's error. While the loop is
// only busy, it waits until ctx ends.
func (l *loop) wait(ctx context.Context, generation uint64, timeout time.Duration, content func(error) bool) error {
	var over <-chan time.Time // starts with the first failed step
	for {
		l.mu.Lock()
		tried, failed, moved := l.tried, l.failed, l.stepped
		l.mu.Unlock()
		if tried >= generation && (failed == nil || content(failed)) {
			return nil
		}
		if tried >= generation && over == nil {
			timer := time.NewTimer(timeout)
			defer timer.Stop()
			over = timer.C
		}
		select {
		case <-moved:
		case <-over:
			return fmt.Errorf("%s: still failing after %s: %w", l.cfg.Name, timeout, failed)
		case <-ctx.Done():
			return fmt.Errorf("%s: %w", l.cfg.Name, errors.Join(failed, ctx.Err()))
		}
	}
}

// Status returns the current status.
func (l *loop) Status() LoopStatus {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.status
}

// Run runs steps until ctx ends, the first one at once.
func (l *loop) Run(ctx context.Context) {
	backoff := time.Duration(0)
	var resync time.Time
	for ctx.Err() == nil {
		began := time.Now()
		err := l.step(ctx)
		ended := time.Now()
		if !began.Before(resync) {
			resync = wait.NextTick(ended, l.cfg.Resync)
		}
		if err != nil {
			backoff = wait.Backoff{Min: backoffMin, Max: l.cfg.BackoffMax}.Next(backoff)
			l.backOff(ctx, backoff)
			continue
		}
		backoff = 0
		l.awaitTrigger(ctx, ended, resync)
	}
}

// backOff waits after a failure. A new trigger may have nothing to do with the failure, so it ends the wait after
// backoffMin.
func (l *loop) backOff(ctx context.Context, backoff time.Duration) {
	wait.Sleep(ctx, backoffMin)
	rest := time.NewTimer(backoff - backoffMin)
	defer rest.Stop()
	select {
	case <-l.trigger:
	case <-rest.C:
	case <-ctx.Done():
	}
}

// awaitTrigger waits for a trigger, and until Debounce has passed since the last step ended, or until the next resync.
func (l *loop) awaitTrigger(ctx context.Context, ended, resyncAt time.Time) {
	resync := time.NewTimer(time.Until(resyncAt))
	defer resync.Stop()
	select {
	case <-l.trigger:
		pause := l.cfg.Debounce
		if l.cfg.Pause != nil {
			pause = max(pause, l.cfg.Pause())
		}
		if rest := pause - time.Since(ended); rest > 0 {
			wait.Sleep(ctx, rest)
		}
	case <-resync.C:
	case <-ctx.Done():
	}
}

func (l *loop) step(ctx context.Context) error {
	select { // this step covers all triggers until now
	case <-l.trigger:
	default:
	}
	l.mu.Lock()
	generation, since := l.wanted, l.since
	l.since = time.Time{} // later triggers belong to the next step
	l.mu.Unlock()

	began := time.Now()
	err := l.cfg.Step(ctx)

	if err == nil && !since.IsZero() && l.cfg.Succeeded != nil {
		l.cfg.Succeeded(time.Since(since))
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.status.Steps++
	l.status.Took = time.Since(began)
	l.status.Err = ""
	if err != nil {
		l.status.Failures++
		l.status.Err = err.Error()
		if !since.IsZero() {
			l.since = since
		}
	}
	l.tried, l.failed = generation, err
	close(l.stepped)
	l.stepped = make(chan struct{})
	return err
}
