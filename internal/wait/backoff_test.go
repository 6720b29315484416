package wait

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestAttemptsBackOffUntilTheContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second)
		defer cancel()
		start := time.Now()
		var seconds []int
		for attempt := range (Backoff{Min: time.Second, Max: 4 * time.Second}).Attempts(ctx) {
			seconds = append(seconds, int(time.Since(start)/time.Second))
			if attempt != len(seconds) {
				t.Errorf("attempt %d has the number %d", len(seconds), attempt)
			}
		}
		if want := []int{0, 1, 3, 7, 11}; !slices.Equal(seconds, want) {
			t.Errorf("attempts at %v s, want %v s", seconds, want)
		}
	})
}
