// Package wait provides waits that a context can cancel: sleeps, retries with exponential backoff, and semaphores per
// key. It also repeats failed writes, and rate-limits repeated events such as log messages.
package wait

import (
	"context"
	"iter"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// Sleep returns nil after d, or the error of ctx if that ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// Wake wakes the goroutine that receives from c, which must have a buffer of one. It never blocks, and repeated calls
// cause one wakeup.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// ClockCheck is the longest sleep of a loop that waits for a time of day or a date. Timers do not notice when the clock
// is set or the machine is suspended.
const ClockCheck = 10 * time.Second

// UntilClock returns how long a loop may sleep before it compares the wall clock with t again.
func UntilClock(t time.Time) time.Duration { return min(time.Until(t), ClockCheck) }

// Backoff is an exponential backoff between two delays.
type Backoff struct{ Min, Max time.Duration }

// Next returns the delay that follows the previous one: twice as long, within the bounds. Next(0) is Min.
func (b Backoff) Next(previous time.Duration) time.Duration {
	return min(max(2*previous, b.Min), b.Max)
}

// Attempts yields the attempt numbers 1, 2, 3 and so on, and sleeps between them. The first attempt starts immediately.
// The sequence ends when ctx ends during a sleep.
func (b Backoff) Attempts(ctx context.Context) iter.Seq[int] {
	return func(yield func(int) bool) {
		var delay time.Duration
		for attempt := 1; yield(attempt); attempt++ {
			delay = b.Next(delay)
			if Sleep(ctx, delay) != nil {
				return
			}
		}
	}
}

var retryBackoff = Backoff{Min: 100 * time.Millisecond, Max: 5 * time.Second}

// Retry calls try until it succeeds or returns an error that again does not accept. It makes no attempt later than
// timeout after the first one, nor after the end of ctx. It returns the error of the last attempt.
func Retry(ctx context.Context, timeout time.Duration, again func(error) bool, try func() error) error {
	began := time.Now()
	for pause := retryBackoff.Min; ; pause = retryBackoff.Next(pause) {
		err := try()
		left := timeout - time.Since(began)
		if err == nil || !again(err) || left <= 0 || Sleep(ctx, min(pause, left)) != nil {
			return err
		}
	}
}

// Semaphores holds one semaphore for each key, so that the users of one key never wait for those of another. A
// semaphore exists only while somebody waits for it or has acquired it.
type Semaphores[K comparable] struct {
	size  int64
	mu    sync.Mutex
	byKey map[K]*keyed
}

// keyed is the semaphore of one key. users counts the callers of Acquire that refer to it.
type keyed struct {
	*semaphore.Weighted
	users int
}

// NewSemaphores returns semaphores of the given size.
func NewSemaphores[K comparable](size int64) *Semaphores[K] {
	return &Semaphores[K]{size: size, byKey: map[K]*keyed{}}
}

// Acquire waits until n of the key's semaphore are free, or until ctx ends. The caller calls release once.
func (s *Semaphores[K]) Acquire(ctx context.Context, key K, n int64) (release func(), err error) {
	s.mu.Lock()
	k := s.byKey[key]
	if k == nil {
		k = &keyed{Weighted: semaphore.NewWeighted(s.size)}
		s.byKey[key] = k
	}
	k.users++
	s.mu.Unlock()
	if err := k.Acquire(ctx, n); err != nil {
		s.leave(key, k)
		return nil, err
	}
	return func() { k.Release(n); s.leave(key, k) }, nil
}

func (s *Semaphores[K]) leave(key K, k *keyed) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k.users--; k.users == 0 {
		delete(s.byKey, key)
	}
}

// Repeats tells the first event with a key from those that follow within Period, such as messages for a log. It
// remembers at most Keys keys and then forgets them all. It can be used from many goroutines.
type Repeats struct {
	Period time.Duration
	Keys   int

	mu    sync.Mutex
	since map[string]time.Time
}

// First reports whether no event with the key was the first one less than Period ago.
func (r *Repeats) First(key string, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if last, known := r.since[key]; known && now.Sub(last) < r.Period {
		return false
	}
	if r.since == nil || len(r.since) >= r.Keys {
		r.since = map[string]time.Time{}
	}
	r.since[key] = now
	return true
}
