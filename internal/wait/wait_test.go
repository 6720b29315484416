package wait

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		if err := Sleep(t.Context(), time.Second); err != nil || time.Since(began) != time.Second {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := Sleep(ctx, time.Hour); !errors.Is(err, context.DeadlineExceeded) ||
			time.Since(began) != 2*time.Second {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}

func TestSemaphores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSemaphores[string](3)
		acquire := func(key string, n int64) func() {
			t.Helper()
			release, err := s.Acquire(t.Context(), key, n)
			if err != nil {
				t.Fatal(err)
			}
			return release
		}
		one, two := acquire("busy", 2), acquire("busy", 1)
		acquire("other", 3)()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := s.Acquire(ctx, "busy", 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("more than the size was acquired: %v", err)
		}
		time.AfterFunc(time.Second, one)
		three := acquire("busy", 2)
		two()
		three()
		if len(s.byKey) != 0 {
			t.Errorf("%d unused semaphores are left", len(s.byKey))
		}
	})
}

// TestRetry: a program that starts late is found soon after it has come, and one that never comes costs no more than
// the timeout.
func TestRetry(t *testing.T) {
	errAway, errFinal := errors.New("away"), errors.New("final")
	for _, tt := range []struct {
		comes, timeout time.Duration
		then, want     error
		atMost         time.Duration
	}{
		{0, 30 * time.Second, nil, nil, 0},
		{0, 30 * time.Second, errFinal, errFinal, 0},
		{7 * time.Second, 30 * time.Second, nil, nil, 13 * time.Second},
		{29 * time.Second, 30 * time.Second, errFinal, errFinal, 30 * time.Second},
		{time.Hour, 30 * time.Second, nil, errAway, 30 * time.Second},
		{time.Hour, 0, nil, errAway, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, attempts := time.Now(), 0
			away := func(err error) bool { return errors.Is(err, errAway) }
			err := Retry(t.Context(), tt.timeout, away, func() error {
				if attempts++; time.Since(began) < tt.comes {
					return errAway
				}
				return tt.then
			})
			if took := time.Since(began); !errors.Is(err, tt.want) || took > tt.atMost || attempts > 20 {
				t.Errorf("%+v: %v after %v and %d attempts", tt, err, took, attempts)
			}
		})
	}
}

func TestRepeats(t *testing.T) {
	r, now := Repeats{Period: 10 * time.Second, Keys: 8}, time.Unix(0, 0)
	if !r.First("away", now) || r.First("away", now.Add(9*time.Second)) || !r.First("away", now.Add(10*time.Second)) {
		t.Error("a repetition is kept back for the wrong time")
	}
	for i := range 100 {
		if !r.First(fmt.Sprint(i), now) {
			t.Errorf("event %d is new", i)
		}
	}
	if len(r.since) > 8 {
		t.Errorf("%d keys are remembered", len(r.since))
	}
}
