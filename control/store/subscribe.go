package store

import (
	"context"
	"errors"
	"time"

	"shoal/control/api"
)

// The reasons why a subscription may end before its context.
var (
	// ErrSlow: the reader fell further behind than its buffer.
	ErrSlow = errors.New("the subscriber fell too far behind the store's changes")
	// ErrReplaced: the whole state was replaced by a snapshot.
	ErrReplaced = errors.New("the store's state was replaced by a snapshot")
)

// Change is the effect of one operation on one object. Old is nil for a new object, New for a deleted one. Both are
// shared and must not be changed.
type Change struct {
	Old, New api.Object
}

// Kind returns the kind of the object.
func (c Change) Kind() api.Kind {
	if c.New != nil {
		return c.New.ObjectKind()
	}
	return c.Old.ObjectKind()
}

// Author identifies who proposed a commit: the name of an API caller, or one of the constants.
type Author string

const (
	// UnknownAuthor is the author of a commit that a manager of an earlier release proposed or forwarded.
	UnknownAuthor Author = ""
	// SystemAuthor is the author of the changes that Shoal makes itself. No caller's name starts with a colon.
	SystemAuthor Author = ":shoal"
)

// Batch holds the changes of one commit, in the order of its operations.
type Batch struct {
	Index uint64
	// At is the time that the objects of the commit have.
	At      time.Time
	Author  Author
	Changes []Change
	// View is the state just after the commit.
	View *View
	// Err is set in the last batch if the subscription ends early: ErrSlow or ErrReplaced. The reader must then
	// subscribe again and start over from a View.
	Err error
}

type subscriber struct {
	ch   chan Batch
	stop func() bool
}

// Subscribe returns a channel that gets the changes of every later commit, in order, until ctx ends; then it is
// closed. A subscription never blocks a commit: a reader that is more than buffer commits behind gets what is
// buffered, then a Batch with Err set, and then the channel is closed.
func (s *Store) Subscribe(ctx context.Context, buffer int) <-chan Batch {
	// One slot more than trySend fills, so that there is always room for the last batch.
	sub := &subscriber{ch: make(chan Batch, max(buffer, 1)+1)}
	s.watch.Lock()
	defer s.watch.Unlock()
	s.watch.subs[sub] = struct{}{}
	sub.stop = context.AfterFunc(ctx, func() { s.unsubscribe(sub) })
	return sub.ch
}

func (s *Store) unsubscribe(sub *subscriber) {
	s.watch.Lock()
	defer s.watch.Unlock()
	if _, ok := s.watch.subs[sub]; ok {
		delete(s.watch.subs, sub)
		close(sub.ch)
	}
}

// trySend sends the batch unless only the slot for the last batch is free. It reports whether it sent it.
func (sub *subscriber) trySend(b Batch) bool {
	if len(sub.ch) >= cap(sub.ch)-1 {
		return false
	}
	sub.ch <- b
	return true
}

// end sends the last batch and closes the channel. The caller holds w's lock.
func (w *watch) end(sub *subscriber, last Batch) {
	delete(w.subs, sub)
	sub.stop()
	sub.ch <- last
	close(sub.ch)
}
