package netsync

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAnOverloadedNodeBatchesChanges(t *testing.T) {
	for _, c := range []struct {
		name        string
		overloaded  bool
		took        time.Duration
		least, most uint64
	}{
		{"slow steps without an overload", false, 100 * time.Millisecond, 95, 101},
		{"an overloaded peer", true, time.Millisecond, 95, 101},
		{"an overloaded node", true, 100 * time.Millisecond, 24, 28},
	} {
		synctest.Test(t, func(t *testing.T) {
			limit := throttle{overloaded: func() bool { return c.overloaded }}
			l := newLoop(loopConfig{Pause: limit.batchPause, Resync: time.Hour, Step: func(context.Context) error {
				time.Sleep(c.took)
				limit.record(c.took, false)
				return nil
			}})
			go l.Run(t.Context())
			for range 100 {
				l.Trigger()
				time.Sleep(100 * time.Millisecond)
			}
			time.Sleep(time.Minute)
			if steps := l.Status().Steps; steps < c.least || steps > c.most {
				t.Errorf("%s: 100 changes took %d steps, want %d to %d", c.name, steps, c.least, c.most)
			}
		})
	}
}

func TestDriftChecksSlowDownOnlyDuringAnOverload(t *testing.T) {
	overloaded := true
	limit := throttle{overloaded: func() bool { return overloaded }}
	for i, want := range []time.Duration{0, paceMax} {
		limit.record(time.Second, true)
		if got := limit.driftPause(); got != want {
			t.Errorf("the pause after %d slow steps is %s, want %s", i+1, got, want)
		}
	}
	overloaded = false
	if got := limit.driftPause(); got != 0 {
		t.Errorf("the pause after the overload is %s", got)
	}
}
