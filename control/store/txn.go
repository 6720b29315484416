package store

import (
	"bytes"
	"encoding/json"
	"maps"
	"reflect"
	"strings"
	"time"

	"github.com/hashicorp/go-memdb"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// txn is one Commit in progress. After a read from a memdb transaction, the next write copies again what the
// transaction had already copied for itself. Frequent look-ups therefore read the state before the transaction, where
// that is still correct.
type txn struct {
	*memdb.Txn
	// before is the state before the transaction; nil while a snapshot is loaded.
	before *memdb.Txn
	// touched holds the objects that were written so far, nil for deleted ones. claimed holds the keys of the
	// addresses that these objects ask for.
	touched map[api.Key]api.Object
	claimed map[string]bool
	// wrotePendingRelease is set once a PendingRelease was written or deleted.
	wrotePendingRelease bool
	index               uint64
	now                 time.Time
	changes             []Change
}

func newTxn(db *memdb.MemDB, index uint64, now time.Time, ops int) *txn {
	return &txn{
		Txn: db.Txn(true), before: db.Txn(false), index: index, now: now.UTC().Round(0),
		touched: make(map[api.Key]api.Object, ops), claimed: map[string]bool{}, changes: make([]Change, 0, ops),
	}
}

// applyAll applies the operations, and deletes what nothing uses after them.
func (t *txn) applyAll(ops []api.Op) error {
	for _, op := range ops {
		if err := t.apply(op); err != nil {
			return err
		}
	}
	return t.deleteUnused()
}

// apply applies one operation.
func (t *txn) apply(op api.Op) error {
	if op.Object == nil {
		return api.Errorf(api.Invalid, "%s operation without an object", op.Action)
	}
	if err := checkKeys(op.Object); err != nil {
		return err
	}
	old := t.get(api.KeyOf(op.Object))
	if old != nil && op.IfVersion != 0 && old.ObjectMeta().Version.Index != op.IfVersion {
		return api.Errorf(api.OutOfSequence, "update out of sequence")
	}
	switch op.Action {
	case api.ActionCreate:
		return t.create(old, op.Object)
	case api.ActionUpdate:
		return t.update(old, op.Object)
	case api.ActionDelete:
		return t.delete(old)
	case api.ActionStatus:
		return t.status(old, op)
	case api.ActionRelease:
		return t.release(op.Object)
	}
	return api.Errorf(api.Invalid, "unknown action %q on %s %s", op.Action, op.Object.ObjectKind(),
		op.Object.ObjectID())
}

// checkKeys refuses an empty id, and an id or unique name that contains keyEnd.
func checkKeys(o api.Object) error {
	if o.ObjectID() == "" {
		return api.Errorf(api.Invalid, "%s has no ID", o.ObjectKind())
	}
	if strings.Contains(o.ObjectID(), keyEnd) ||
		strings.Contains(o.ObjectName(), keyEnd) && !o.ObjectKind().Info().SharedNames {
		return api.Errorf(api.Invalid, "%s %q: the ID or name contains a NUL byte", o.ObjectKind(), o.ObjectID())
	}
	return nil
}

func (t *txn) create(old, obj api.Object) error {
	if old != nil {
		return api.Errorf(api.Conflict, "id conflicts with an existing object: %s %s already exists", obj.ObjectKind(),
			obj.ObjectID())
	}
	next := api.Shallow(obj)
	*next.ObjectMeta() = swarm.Meta{Version: swarm.Version{Index: t.index}, CreatedAt: t.now, UpdatedAt: t.now}
	if _, changed := next.ObjectSpec(); changed != nil {
		changed.Index = t.index
	}
	return t.put(nil, next)
}

func (t *txn) update(old, obj api.Object) error {
	if old == nil {
		return notFound(obj.ObjectKind(), obj.ObjectID())
	}
	next := api.Shallow(obj)
	t.setSpecVersion(old, next)
	if task, ok := next.(*api.Task); ok {
		keepStatus(old.(*api.Task), task)
	}
	return t.put(old, t.stamp(old, next))
}

// stamp gives next the version and time of this transaction, and keeps the creation time of old.
func (t *txn) stamp(old, next api.Object) api.Object {
	*next.ObjectMeta() = swarm.Meta{
		Version: swarm.Version{Index: t.index}, CreatedAt: old.ObjectMeta().CreatedAt, UpdatedAt: t.now,
	}
	return next
}

// keepStatus keeps the stored status if it is newer than the one in the update: a node may have reported between the
// planner's read and its write.
func keepStatus(old, next *api.Task) {
	older := !next.Status.Timestamp.IsZero() && next.Status.Timestamp.Before(old.Status.Timestamp)
	rise := api.Rank(next.Status.State) - api.Rank(old.Status.State)
	if rise < 0 || rise == 0 && older {
		next.Status, next.Cause = old.Status, old.Cause
	}
	if next.StartedAt.IsZero() {
		next.StartedAt = old.StartedAt
	}
	next.Observed = next.Observed.With(old.Observed)
}

// setSpecVersion sets the version at which the spec last changed, from which planners learn which spec a task was made
// from.
func (t *txn) setSpecVersion(old, next api.Object) {
	oldSpec, oldChanged := old.ObjectSpec()
	spec, changed := next.ObjectSpec()
	switch {
	case changed == nil:
		return
	case sameSpec(oldSpec, spec) && sameImageDigests(old, next):
		*changed = *oldChanged
		return
	}
	changed.Index = t.index
	s, ok := next.(*api.Service)
	if ok && s.PreviousSpec != nil && sameSpec(s.PreviousSpec, oldSpec) {
		s.PreviousSpecVersion = *oldChanged
	}
}

// sameImageDigests is false if a service's tag is pinned to another image, which is a new version of the service.
// Older managers lack this rule, but a cluster that includes them stores no digests.
func sameImageDigests(old, next api.Object) bool {
	before, wasService := old.(*api.Service)
	after, isService := next.(*api.Service)
	return !wasService || !isService || maps.Equal(before.ImageDigests, after.ImageDigests)
}

// sameSpec compares specs in the form in which Raft entries and snapshots carry them, so that a manager that restored
// a snapshot decides like one that did not.
func sameSpec(a, b any) bool {
	if reflect.DeepEqual(a, b) {
		return true
	}
	rawA, errA := json.Marshal(a)
	rawB, errB := json.Marshal(b)
	return errA == nil && errB == nil && bytes.Equal(rawA, rawB)
}

func (t *txn) delete(old api.Object) error {
	if old == nil {
		return nil
	}
	if err := t.checkUnused(old); err != nil {
		return err
	}
	if err := t.Txn.Delete(string(old.ObjectKind()), old); err != nil {
		return api.Errorf(api.Internal, "delete %s %s: %w", old.ObjectKind(), old.ObjectID(), err)
	}
	t.touched[api.KeyOf(old)] = nil
	t.changes = append(t.changes, Change{Old: old})
	if err := t.countRemoval(old); err != nil {
		return err
	}
	return t.addPendingRelease(old, nil)
}

// countRemoval records the deletion of a node in the cluster. The gossip keys that the node had must be replaced, and
// its machine must stop if it returns.
func (t *txn) countRemoval(old api.Object) error {
	node, isNode := old.(*api.Node)
	if !isNode {
		return nil
	}
	c := t.cluster()
	if c == nil {
		return nil
	}
	next := *c
	next.RecordRemoval(node)
	return t.put(c, t.stamp(c, &next))
}

// put checks next and stores it in place of old, which is nil for a new object.
func (t *txn) put(old, next api.Object) error {
	if err := t.check(old, next); err != nil {
		return err
	}
	if err := t.Insert(string(next.ObjectKind()), next); err != nil {
		return api.Errorf(api.Internal, "store %s %s: %w", next.ObjectKind(), next.ObjectID(), err)
	}
	t.touched[api.KeyOf(next)] = next
	t.changes = append(t.changes, Change{Old: old, New: next})
	if old == nil {
		return nil
	}
	return t.addPendingRelease(old, next)
}

// get returns the object with the key, nil if there is none.
func (t *txn) get(k api.Key) api.Object {
	if o, ok := t.touched[k]; ok {
		return o
	}
	return first(t.before, k.Kind, byID, k.ID)
}

// addressOwner returns the object that has the address as of now in the transaction, nil if none has.
func (t *txn) addressOwner(kind api.Kind, key string) api.Object {
	if t.before == nil || t.claimed[key] {
		return t.first(kind, byAddress, key)
	}
	owner := first(t.before, kind, byAddress, key)
	if owner == nil {
		return nil
	}
	if _, ok := t.touched[api.KeyOf(owner)]; ok {
		return t.first(kind, byAddress, key)
	}
	return owner
}

// first reads by an index, including what the transaction has written.
func (t *txn) first(kind api.Kind, index, key string) api.Object {
	return first(t.Txn, kind, index, key)
}
