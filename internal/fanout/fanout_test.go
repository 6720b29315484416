package fanout

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"shoal/internal/wait"
)

var errRejected = errors.New("rejected")

// respondAfter simulates a node that responds after its number of seconds. Node 0 fails immediately.
func respondAfter(ctx context.Context, seconds int) (int, error) {
	if seconds == 0 {
		return 0, errRejected
	}
	return 10 * seconds, wait.Sleep(ctx, time.Duration(seconds)*time.Second)
}

func TestResultsAreInTheOrderOfNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		responses, failures := Query(t.Context(), []int{9, 3, 0, 1}, Limits{Timeout: 5 * time.Second}, respondAfter)
		if want := []Response[int, int]{{3, 30}, {1, 10}}; !slices.Equal(responses, want) {
			t.Errorf("got the responses %v, want %v", responses, want)
		}
		want := []Failure[int]{{9, context.DeadlineExceeded, true}, {0, errRejected, false}}
		if !slices.Equal(failures, want) {
			t.Errorf("got the failures %v, want %v", failures, want)
		}
	})
}

func TestLimits(t *testing.T) {
	for name, tt := range map[string]struct {
		limits          Limits
		deadline, takes time.Duration
		failures        int
	}{
		"no limits":                   {Limits{}, time.Hour, 2 * time.Second, 0},
		"each request has a timeout":  {Limits{Concurrent: 2, Timeout: 3 * time.Second}, time.Hour, 6 * time.Second, 0},
		"the caller limits the total": {Limits{Concurrent: 2}, 3 * time.Second, 3 * time.Second, 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), tt.deadline)
			defer cancel()
			start := time.Now()
			_, failures := Query(ctx, []int{2, 2, 2, 2, 2}, tt.limits, respondAfter)
			if took := time.Since(start); took != tt.takes || len(failures) != tt.failures {
				t.Errorf("%s: %d failures after %s, want %d after %s", name, len(failures), took, tt.failures, tt.takes)
			}
		})
	}
}
