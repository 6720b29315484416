// Package stall provides timeouts for unit tests that do not expire only because the machine is busy.
//
// A timeout runs at full speed while the test's process has nothing to do, which is the case if the awaited event will
// never happen. It runs ten times slower while the process computes, waits for a CPU or waits for the disk.
package stall

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"
)

const (
	// interval is the time between two looks at the process.
	interval = 100 * time.Millisecond
	// slowdown is finite, so that an endless loop still fails its test.
	slowdown = 10
)

// Timeout limits a loop that polls for an event.
type Timeout struct {
	left time.Duration
	last time.Time
	busy func() bool
}

// After starts a timeout.
func After(d time.Duration) *Timeout { return &Timeout{d, time.Now(), recentlyBusy} }

// Expired reports whether the time is used up.
func (t *Timeout) Expired() bool {
	if elapsed := time.Since(t.last); elapsed >= interval {
		// A late call shows that the process did not run in the meantime, or that the caller did the work itself.
		if elapsed > 2*interval || t.busy() {
			elapsed /= slowdown
		}
		t.left, t.last = t.left-elapsed, time.Now()
	}
	return t.left <= 0
}

// WithTimeout returns a context that is cancelled when a timeout expires.
func WithTimeout(parent context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	go func() {
		for timeout := After(d); !timeout.Expired(); {
			select {
			case <-ctx.Done():
				return
			case <-time.After(interval):
			}
		}
		cancel(context.DeadlineExceeded)
	}()
	return ctx, func() { cancel(nil) }
}

// Expiry returns a channel that is closed when a timeout expires, or at the end of the test.
func Expiry(t testing.TB, d time.Duration) <-chan struct{} {
	ctx, cancel := WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx.Done()
}

// sample is the last result of isBusy.
var sample struct {
	sync.Mutex
	at   time.Time
	busy bool
}

// recentlyBusy shares one sample per interval among all timeouts, so that hundreds of them add no load.
func recentlyBusy() bool {
	sample.Lock()
	defer sample.Unlock()
	if time.Since(sample.at).Abs() >= interval { // the clock of a synctest bubble is in the past
		sample.busy, sample.at = isBusy(), time.Now()
	}
	return sample.busy
}

// isBusy reports whether a thread besides the caller's is runnable or waits for the disk. It is false without /proc.
func isBusy() bool {
	paths, _ := filepath.Glob("/proc/self/task/*/stat") // the pattern is valid
	active := 0
	for _, path := range paths {
		stat, _ := os.ReadFile(path) // the thread may have ended
		state := stat[bytes.LastIndexByte(stat, ')')+1:]
		if bytes.HasPrefix(state, []byte(" R")) || bytes.HasPrefix(state, []byte(" D")) {
			active++
		}
	}
	return active > 1
}
