package store

import (
	"context"
	"sync"

	"shoal/control/api"
)

// watch notifies those who wait for commits. It never blocks a commit.
type watch struct {
	sync.Mutex
	// changed has one channel for each set of kinds that somebody waits for.
	changed map[kindSet]chan struct{}
	subs    map[*subscriber]struct{}
	// committed is closed at the next commit, also at one that changes nothing. It is nil while nobody waits for it.
	committed chan struct{}
}

func newWatch() watch {
	return watch{changed: map[kindSet]chan struct{}{}, subs: map[*subscriber]struct{}{}}
}

// kindSet is a set of kinds, a bit for each entry of api.Kinds.
type kindSet uint64

const allKinds = ^kindSet(0)

func setOf(kind api.Kind) kindSet { return 1 << kind.Order() }

// Changed returns a channel that is closed at the next commit that changes an object of one of the kinds, and when a
// snapshot replaces the state. Without arguments it covers all kinds. Call it before View, so that no change is
// missed in between.
func (s *Store) Changed(kinds ...api.Kind) <-chan struct{} {
	set := allKinds
	if len(kinds) > 0 {
		set = 0
		for _, k := range kinds {
			set |= setOf(k)
		}
	}
	s.watch.Lock()
	defer s.watch.Unlock()
	ch := s.watch.changed[set]
	if ch == nil {
		ch = make(chan struct{})
		s.watch.changed[set] = ch
	}
	return ch
}

// WaitIndex waits until the store's index is at least index. It returns ctx's error if ctx ends first.
func (s *Store) WaitIndex(ctx context.Context, index uint64) error {
	for {
		s.watch.Lock()
		if s.View().Index() >= index {
			s.watch.Unlock()
			return nil
		}
		if s.watch.committed == nil {
			s.watch.committed = make(chan struct{})
		}
		committed := s.watch.committed
		s.watch.Unlock()
		select {
		case <-committed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// publish calls swap, which sets the new view, and notifies all watchers of the changes.
func (w *watch) publish(swap func(), b Batch) {
	w.Lock()
	defer w.Unlock()
	swap()
	w.wake(touched(b.Changes))
	w.endWaits()
	if len(b.Changes) == 0 {
		return
	}
	for sub := range w.subs {
		if !sub.trySend(b) {
			w.end(sub, Batch{Index: b.Index, Err: ErrSlow})
		}
	}
}

// replace calls swap and ends all subscriptions, so that their readers start over.
func (w *watch) replace(swap func(), index uint64) {
	w.Lock()
	defer w.Unlock()
	swap()
	w.wake(allKinds)
	w.endWaits()
	for sub := range w.subs {
		w.end(sub, Batch{Index: index, Err: ErrReplaced})
	}
}

func touched(changes []Change) (set kindSet) {
	for i := range changes {
		set |= setOf(changes[i].Kind())
	}
	return set
}

func (w *watch) wake(kinds kindSet) {
	for set, ch := range w.changed {
		if set&kinds != 0 {
			close(ch)
			delete(w.changed, set)
		}
	}
}

// endWaits ends the current wait of each WaitIndex.
func (w *watch) endWaits() {
	if w.committed != nil {
		close(w.committed)
		w.committed = nil
	}
}
