package store

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-memdb"

	"shoal/control/api"
)

// Store is the cluster's state on one manager. All methods may be called from any goroutine, but only the state
// machine may call Commit and Restore.
type Store struct {
	// writing serializes Commit and Restore.
	writing sync.Mutex
	db      *memdb.MemDB
	view    atomic.Pointer[View]
	watch   watch
	upgrade atomic.Pointer[Upgrade]
}

// New returns an empty store at index 0.
func New() *Store {
	s := &Store{db: newDB(), watch: newWatch()}
	s.view.Store(&View{txn: s.db.Txn(false)})
	return s
}

// newDB creates the tables. It returns a snapshot of the memdb, which can be written like the memdb itself but has no
// watch channels: this package does not use them, and with them a large transaction would compare whole trees.
func newDB() *memdb.MemDB {
	db, err := memdb.NewMemDB(schema())
	if err != nil {
		panic("store: invalid schema: " + err.Error())
	}
	return db.Snapshot()
}

// Commit applies the operations in order as one transaction: all of them, or none. In the latter case it returns an
// api.Error that names the refused operation and the reason. The store takes over the objects: callers must not
// change what they point to any more.
//
// index is the Raft index of the operations and must be above every earlier one. It becomes the version of the
// changed objects, and the store's index even if the operations are refused. now becomes the objects' time. The cost
// of an operation does not depend on the number of objects.
func (s *Store) Commit(index uint64, now time.Time, ops []api.Op) error {
	return s.CommitAs(UnknownAuthor, index, now, ops)
}

// CommitAs is like Commit, and tells subscribers the author of the operations. The author is not part of the state.
func (s *Store) CommitAs(author Author, index uint64, now time.Time, ops []api.Op) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	if have := s.View().Index(); index <= have {
		return api.Errorf(api.Internal, "cannot commit index %d after index %d", index, have)
	}
	t := newTxn(s.db, index, now, len(ops))
	if err := t.applyAll(ops); err != nil {
		t.Abort()
		s.publish(Batch{Index: index})
		return err
	}
	t.Txn.Commit()
	s.recordUpgrade(now, t.changes)
	s.publish(Batch{Index: index, At: now, Author: author, Changes: t.changes})
	return nil
}

// Fork returns a private copy of the store, to try changes on. Its cost does not depend on the number of objects.
func (s *Store) Fork() *Store {
	s.writing.Lock()
	defer s.writing.Unlock()
	fork := &Store{db: s.db.Snapshot(), watch: newWatch()}
	fork.view.Store(&View{txn: fork.db.Txn(false), index: s.View().Index()})
	return fork
}

// publish makes the committed state the current view, and notifies those who wait for it.
func (s *Store) publish(b Batch) {
	b.View = &View{txn: s.db.Txn(false), index: b.Index}
	s.watch.publish(func() { s.view.Store(b.View) }, b)
}

// View returns the state after the last commit. It is free and never blocks.
func (s *Store) View() *View { return s.view.Load() }
