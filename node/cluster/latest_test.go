package cluster

import (
	"errors"
	"slices"
	"testing"
	"time"

	"shoal/test/framework/stall"
)

func TestLatest(t *testing.T) {
	l := newLatest[int]()
	l.put(1)
	l.put(2)
	ctx, cancel := stall.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	var done []int
	_ = l.follow(ctx, time.Millisecond, func(word int) error {
		if done = append(done, word); len(done) == 3 {
			cancel()
		}
		return errors.New("not yet")
	})
	if !slices.Equal(done, []int{2, 2, 2}) {
		t.Errorf("the newest word is to be tried again: %v", done)
	}
}
