//go:build !race

package netsync

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// inVirtualTime runs a test in a bubble whose clock moves only while every goroutine waits. The loop ends with the
// test. The race detector does not support the many timers of a bubble, hence the build tag.
func inVirtualTime(t *testing.T, cfg loopConfig, test func(*testing.T, *loop)) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoop(cfg)
		go l.Run(t.Context())
		test(t, l)
	})
}

func TestWaitSaysWhatFailed(t *testing.T) {
	cfg := loopConfig{Name: "kernel", Step: func(context.Context) error { return errors.New("device busy") }}
	inVirtualTime(t, cfg, func(t *testing.T, l *loop) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := l.wait(ctx, l.Trigger(), time.Hour, never)
		if err == nil || !strings.Contains(err.Error(), "kernel: device busy") {
			t.Fatalf("got %v", err)
		}
	})
}

func TestResyncWithoutTrigger(t *testing.T) {
	cfg := loopConfig{Name: "idle", Step: func(context.Context) error { return nil }}
	inVirtualTime(t, cfg, func(t *testing.T, l *loop) {
		time.Sleep(time.Minute + time.Second)
		if n := l.Status().Steps; n != 13 { // one at the start, then one every five seconds
			t.Errorf("%d steps in a minute", n)
		}
	})
}

func TestTriggersDoNotPostponeTheResync(t *testing.T) {
	cfg := loopConfig{Name: "busy", Resync: 2 * time.Second, Step: func(context.Context) error { return nil }}
	inVirtualTime(t, cfg, func(t *testing.T, l *loop) {
		time.Sleep(1900 * time.Millisecond)
		l.Trigger()
		time.Sleep(200 * time.Millisecond)
		if n := l.Status().Steps; n != 3 { // the first step, the triggered step and the resync
			t.Errorf("%d steps", n)
		}
	})
}

// TestSucceededCountsFromTheFirstTrigger: the reported duration of a change includes its failed steps. A resync
// without a trigger reports none.
func TestSucceededCountsFromTheFirstTrigger(t *testing.T) {
	tries, reported := 0, []time.Duration{}
	cfg := loopConfig{
		Name:      "kernel",
		Succeeded: func(d time.Duration) { reported = append(reported, d) },
		Step: func(context.Context) error {
			if tries++; tries == 2 || tries == 3 {
				return errors.New("device busy")
			}
			return nil
		},
	}
	inVirtualTime(t, cfg, func(t *testing.T, l *loop) {
		synctest.Wait() // the first step
		l.Trigger()
		time.Sleep(time.Minute)
		synctest.Wait()
		if want := l.cfg.Debounce + backoffMin + 2*backoffMin; len(reported) != 1 || reported[0] != want {
			t.Errorf("reported %v, want once %s", reported, want)
		}
	})
}

// TestWaitForTellsBusyFromBroken: WaitFor waits for a slow step, and gives up on one that keeps failing.
func TestWaitForTellsBusyFromBroken(t *testing.T) {
	const timeout = time.Second
	broken := errors.New("broken")
	breaks := false
	cfg := loopConfig{Name: "slow", Step: func(context.Context) error {
		if breaks {
			return broken
		}
		time.Sleep(5 * timeout)
		return nil
	}}
	inVirtualTime(t, cfg, func(t *testing.T, l *loop) {
		if err := l.wait(t.Context(), l.Trigger(), timeout, never); err != nil {
			t.Errorf("a busy loop: %v", err)
		}
		breaks = true
		if err := l.wait(t.Context(), l.Trigger(), timeout, never); !errors.Is(err, broken) {
			t.Errorf("a broken one: %v", err)
		}
		if err := l.wait(t.Context(), l.Trigger(), timeout, func(error) bool { return true }); err != nil {
			t.Errorf("one that is broken elsewhere: %v", err)
		}
	})
}
