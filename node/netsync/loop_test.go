package netsync

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"shoal/test/framework/stall"
)

func run(t *testing.T, l *loop) context.Context {
	t.Helper()
	ctx, cancel := stall.WithTimeout(context.Background(), 10*time.Second)
	done := make(chan struct{})
	go func() { defer close(done); l.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-done; goleak.VerifyNone(t) })
	return ctx
}

func TestWaitCoversTheTrigger(t *testing.T) {
	var desired, world atomic.Int64
	step := func(context.Context) error { world.Store(desired.Load()); return nil }
	l := newLoop(loopConfig{Name: "count", Step: step})
	ctx := run(t, l)
	for i := int64(1); i <= 200; i++ {
		desired.Store(i)
		if err := l.wait(ctx, l.Trigger(), time.Hour, never); err != nil {
			t.Fatal(err)
		}
		if world.Load() != i {
			t.Fatalf("waited for %d, the world has %d", i, world.Load())
		}
	}
}

func TestTriggersCoalesce(t *testing.T) {
	var steps atomic.Int64
	l := newLoop(
		loopConfig{
			Name:     "count",
			Debounce: 20 * time.Millisecond,
			Step:     func(context.Context) error { steps.Add(1); return nil },
		},
	)
	ctx := run(t, l)
	var last uint64
	for range 1000 {
		last = l.Trigger()
	}
	if err := l.wait(ctx, last, time.Hour, never); err != nil {
		t.Fatal(err)
	}
	if n := steps.Load(); n > 100 {
		t.Fatalf("1000 triggers at once took %d steps", n)
	}
}

func TestFailureBacksOffAndHeals(t *testing.T) {
	var tries atomic.Int64
	l := newLoop(loopConfig{Name: "kernel", Step: func(context.Context) error {
		if tries.Add(1) < 4 {
			return errors.New("device busy")
		}
		return nil
	}})
	ctx := run(t, l)
	if err := l.wait(ctx, l.Trigger(), time.Hour, never); err != nil {
		t.Fatal(err)
	}
	if s := l.Status(); s.Failures != 3 || s.Err != "" {
		t.Fatalf("status after healing: %+v", s)
	}
}

func never(error) bool { return false }
