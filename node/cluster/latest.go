package cluster

import (
	"context"
	"time"
)

// latest passes the newest value to the one goroutine that follows it. Older values are dropped.
type latest[T any] chan T

func newLatest[T any]() latest[T] { return make(latest[T], 1) }

// put replaces a value that was not taken yet.
func (l latest[T]) put(word T) {
	for {
		select {
		case l <- word:
			return
		default:
		}
		select {
		case <-l:
		default:
		}
	}
}

// follow calls do with each value until ctx ends. After an error it repeats the call after retry, unless a newer
// value arrives first.
func (l latest[T]) follow(ctx context.Context, retry time.Duration, do func(T) error) error {
	var word T
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case word = <-l:
		case <-again:
		}
		again = nil
		if do(word) != nil {
			again = time.After(retry)
		}
	}
}
