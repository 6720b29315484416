package agent

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/semaphore"

	"shoal/internal/wait"
)

func TestStartLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startLimiter{perService: wait.NewSemaphores[serviceVersion](2), atOnce: 2, all: semaphore.NewWeighted(3),
			crashes: &crashes{}}
		start := func(service string) (release func(), err error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return l.acquire(ctx, serviceVersion{service: service})
		}
		hanging := 0
		for _, tt := range []struct {
			service string
			free    bool
		}{{"a", true}, {"a", true}, {"a", false}, {"b", true}, {"b", false}, {"c", false}} {
			release, err := start(tt.service)
			if (err == nil) != tt.free || err != nil && !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("start of %s beside %d others: %v", tt.service, hanging, err)
			}
			if err == nil {
				hanging++
				defer release()
			}
		}
		time.Sleep(longStart)
		for i := range 3 { // those that hang count no longer, except for their own service
			release, err := start(fmt.Sprint("d", i))
			if err != nil {
				t.Fatalf("start %d beside %d that hang: %v", i, hanging, err)
			}
			release()
		}
		if _, err := start("a"); err == nil {
			t.Error("a service with two starts that hang got a third")
		}
	})
}

func TestCrashingServicesRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, broken, repaired := newStartLimiter(), serviceVersion{"s", 1}, serviceVersion{"s", 2}
		start := func(v serviceVersion) (waited time.Duration) {
			began := time.Now()
			release, err := l.acquire(t.Context(), v)
			if err != nil {
				t.Fatal(err)
			}
			waited = time.Since(began)
			time.Sleep(time.Second)
			release()
			return waited
		}
		for i := range 3 * crashesAllowed {
			want := time.Duration(0)
			if i > crashesAllowed {
				want = crashRest * time.Second
			}
			if waited := start(broken); waited != want {
				t.Errorf("start %d waited %s, want %s", i, waited, want)
			}
			l.crashes.add(broken, time.Now())
		}
		if waited := start(repaired); waited != 0 {
			t.Errorf("the repaired version waited %s", waited)
		}
		time.Sleep(crashMemory)
		start(broken)
		if waited := start(broken); waited != 0 {
			t.Errorf("long after the last crash a start waited %s", waited)
		}
	})
}
