// Package wait has the waits that end with a context: for time to pass, for an attempt that succeeds, and for a
// semaphore that belongs to a key. It also tells what happens for the first time in a while from its repetitions.
package wait

import (
	"context"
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

// An attempt of Retry is repeated after firstPause, and then after twice as long each time, up to lastPause.
const (
	firstPause = 100 * time.Millisecond
	lastPause  = 5 * time.Second
)

// Retry calls try until it succeeds or returns an error that again does not accept. It makes no attempt later than
// patience after the first one, nor after the end of ctx. It returns the error of the last attempt.
func Retry(ctx context.Context, patience time.Duration, again func(error) bool, try func() error) error {
	began := time.Now()
	for pause := firstPause; ; pause = min(2*pause, lastPause) {
		err := try()
		left := patience - time.Since(began)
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
