package stall

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

func TestTimeoutIsSlowerWhileTheProcessIsBusy(t *testing.T) {
	for name, c := range map[string]struct {
		busy       bool
		poll, want time.Duration
	}{
		"idle":    {false, 10 * time.Millisecond, 5 * time.Second},
		"busy":    {true, 10 * time.Millisecond, 50 * time.Second},
		"stalled": {false, time.Second, 50 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, timeout := time.Now(), After(5*time.Second)
			timeout.busy = func() bool { return c.busy }
			for !timeout.Expired() {
				time.Sleep(c.poll)
			}
			if got := time.Since(began); got != c.want {
				t.Errorf("%s: expired after %s, want %s", name, got, c.want)
			}
		})
	}
}

func TestContextExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := WithTimeout(t.Context(), time.Second)
		defer cancel()
		if <-ctx.Done(); !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
			t.Errorf("the cause is %v", context.Cause(ctx))
		}
	})
}

func TestOnlyAWorkingProcessIsBusy(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	await := func(want bool) {
		for timeout := After(10 * time.Second); isBusy() != want; time.Sleep(time.Millisecond) {
			if timeout.Expired() {
				t.Fatalf("isBusy never returned %t", want)
			}
		}
	}
	await(false)
	go func() {
		for t.Context().Err() == nil {
			continue
		}
	}()
	await(runtime.GOOS == "linux")
}
