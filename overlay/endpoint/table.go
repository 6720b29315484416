package endpoint

import (
	"bytes"
	"crypto/ed25519"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

const (
	// ownersMax bounds the owners in a table. The table ignores further ones.
	ownersMax = 1 << 14
	// forgottenMax bounds the ids of removed owners that a table keeps.
	forgottenMax = 1 << 16
)

// NodeKey is the key of the record a node writes about itself.
const NodeKey = "node"

// Table is one node's copy of all endpoint records. It is safe for concurrent use.
//
// # How copies agree
//
// An owner's writes are numbered 1, 2, 3, … within an epoch. For each owner a copy keeps the set of numbers it has
// merged, either from the delta itself or from a Set, which covers all of 1..Done at once. Merging is the union of
// such sets, so order and repetition do not matter. Views show the newest known write per key. A gap in the numbers
// is a lost delta.
//
// # Why deletions need no tombstones
//
// A copy ignores a write whose number it has already merged. So once 1..n are merged, a deletion with a number up to
// n needs no tombstone: every write that could undo it has a lower number. A Set conveys deletions by listing the
// numbers of the live records. Tombstones exist only beyond a gap and disappear when the gap closes; they do not
// expire by time.
//
// # Epochs
//
// Each start of a daemon uses an epoch one higher than the last (kept on disk). When a copy sees a higher epoch of an
// owner, all its data of lower epochs is void. Views still show the old records until the first write of the new
// epoch is merged. An owner that uses Hold while it restores itself sends its first state as one Set, so other nodes
// switch to it in one step and never miss its endpoints.
//
// # Signatures
//
// An owner signs its state after each write (SignedState). If the public key of an owner is known (Trust), a copy holds
// only states signed with it. So any node may pass them on, and no other node can make the owner start a higher
// epoch. Owners of the previous version do not sign; a copy accepts any of their data that keeps the rules above.
type Table struct {
	self string
	// signingKey signs the own writes. If it is nil, they stay unsigned.
	signingKey ed25519.PrivateKey
	// snapshotSize is the length of the last snapshot, from which the next one is allocated in one piece.
	snapshotSize atomic.Int64

	mu     sync.Mutex
	owners map[string]*ownerState
	// keys holds the public keys of the owners that sign.
	keys map[string]ed25519.PublicKey
	// ownSignedStates holds the signed states after the last own writes, the newest last.
	ownSignedStates []ownSignedState
	held            bool
	// opened is the sequence number of the last own write before Open.
	opened uint64
	// previousRun holds the own records of an earlier run until Open; see Restore.
	previousRun  map[string]entry
	down         map[string]struct{}
	hints        map[string]Position
	removed      map[string]struct{}
	removedOrder []string
	version      uint64
	changed      chan struct{}
	view         *View // of version, nil when stale
	lastView     *View // the last one that was asked for
}

// New returns the table of the node self. Its own writes carry epoch, which must be at least 1 and higher than at the
// daemon's last start.
func New(self string, epoch uint64) *Table {
	epoch = min(max(epoch, 1), EpochMax)
	t := &Table{
		self: self, owners: map[string]*ownerState{}, down: map[string]struct{}{},
		hints: map[string]Position{}, removed: map[string]struct{}{}, changed: make(chan struct{}),
	}
	t.owners[self] = newOwnerState(epoch)
	return t
}

// ownSignedState is the signed state after the own write seq.
type ownSignedState struct {
	seq uint64
	by  *SignedState
}

// signedStatesMax bounds the own signed states that the table keeps for deltas.
const signedStatesMax = 1024

// Sign sets the key that signs the own writes. Call it before the first write.
func (t *Table) Sign(key ed25519.PrivateKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.signingKey = key
}

// sign signs the present own records.
func (t *Table) sign() {
	own := t.owners[t.self]
	if own.signedState = nil; t.signingKey == nil {
		return
	}
	own.signedState = signState(t.signingKey, t.self, own.at(), own.live)
	if t.ownSignedStates = append(t.ownSignedStates, ownSignedState{own.done, own.signedState}); len(
		t.ownSignedStates) > signedStatesMax {
		t.ownSignedStates = slices.Clone(t.ownSignedStates[signedStatesMax/2:])
	}
}

// SignedDelta adds the signed state to consecutive own writes, so that they can be sent. ok is false if the table no
// longer has the signed state after the last of them. It is also false for writes before Open: other nodes would drop
// the records of the last epoch for an incomplete set of new ones.
func (t *Table) SignedDelta(records []Record) (d Delta, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	d = Delta{Records: records}
	if records[0].Seq <= t.opened {
		return d, false
	}
	if t.signingKey == nil {
		return d, true
	}
	last := d.at()
	i := slices.IndexFunc(t.ownSignedStates, func(s ownSignedState) bool { return s.seq == last.Seq })
	if i < 0 || last.Epoch != t.owners[t.self].epoch {
		return d, false
	}
	d.SignedState = t.ownSignedStates[i].by
	return d, true
}

// LastSignedState returns the position of the last own write and the signed state after it, nil if the table does not
// sign.
func (t *Table) LastSignedState() (Position, *SignedState) {
	t.mu.Lock()
	defer t.mu.Unlock()
	own := t.owners[t.self]
	return own.at(), own.signedState
}

// Trust sets the public keys of all owners that sign. Records that were not signed with their owner's key stay
// visible until signed ones arrive, but the table does not pass them on.
func (t *Table) Trust(keys map[string]ed25519.PublicKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.keys = maps.Clone(keys)
	changed := false
	for id, o := range t.owners {
		if id != t.self && !bytes.Equal(o.key, keys[id]) {
			o.trust(id, keys[id])
			delete(t.hints, id)
			changed = true
		}
	}
	if changed {
		t.notifyChanged()
	}
}

// Signs reports whether the table accepts the owner's data only with its signature.
func (t *Table) Signs(owner string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.keys[owner] != nil
}

// Self returns the id of the node that writes the own records.
func (t *Table) Self() string { return t.self }

// Hold keeps the own records out of digests and sets until Open. A node that restores its tasks after a restart calls
// it before its first Set, so that other nodes replace its old records with the new ones in one step.
func (t *Table) Hold() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.held = true
}

// Open ends Hold. Without Hold it does nothing. It makes sure that there is at least one write, so that other nodes
// void the records of earlier epochs even if this node has none now.
func (t *Table) Open() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.held {
		return
	}
	t.held, t.previousRun = false, nil
	t.owners[t.self].view = nil
	if own := t.owners[t.self]; own.done == 0 {
		own.done = 1
		t.sign()
	}
	t.opened = t.owners[t.self].done
	t.notifyChanged()
}

// Held reports whether the table keeps the own records from other nodes.
func (t *Table) Held() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.held
}

// At returns the position of the last own write.
func (t *Table) At() Position {
	t.mu.Lock()
	defer t.mu.Unlock()
	own := t.owners[t.self]
	return Position{own.epoch, own.done}
}

// Set writes the own record key and returns it. If the value equals the present one, Set writes nothing and returns
// the present record. The table keeps no reference to v's slices.
func (t *Table) Set(key string, v Value) Record {
	t.mu.Lock()
	defer t.mu.Unlock()
	own := t.owners[t.self]
	r := Record{Owner: t.self, Key: key, Epoch: own.epoch, Seq: own.done + 1, Value: cloneValue(v)}
	if old, ok := own.live[key]; ok && bytes.Equal(appendValue(nil, old.rec.Value), appendValue(nil, v)) {
		return *old.rec
	}
	t.dropPreviousRun(key)
	t.write(own, r)
	return r
}

// Remove deletes the own record key and returns the tombstone. If there is no such record, it writes nothing and ok
// is false.
func (t *Table) Remove(key string) (tombstone Record, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	own := t.owners[t.self]
	forgotten := t.dropPreviousRun(key)
	if _, ok := own.live[key]; !ok {
		if forgotten {
			t.notifyChanged()
		}
		return Record{}, false
	}
	r := Record{Owner: t.self, Key: key, Epoch: own.epoch, Seq: own.done + 1, Deleted: true}
	t.write(own, r)
	return r, true
}

func (t *Table) write(own *ownerState, r Record) {
	own.add(r)
	t.sign()
	t.notifyChanged()
}

// Forget drops all records of an owner that was removed from the cluster, and ignores later ones. Node ids are never
// used twice.
func (t *Table) Forget(owner string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.removed[owner]; ok || owner == t.self {
		return
	}
	t.removed[owner] = struct{}{}
	t.removedOrder = append(t.removedOrder, owner)
	if len(t.removedOrder) > forgottenMax {
		delete(t.removed, t.removedOrder[0])
		t.removedOrder = t.removedOrder[1:]
	}
	delete(t.owners, owner)
	delete(t.hints, owner)
	t.notifyChanged()
}

// ShowsEpoch reports whether views show the owner's records of the given epoch or a later one. Views show older records
// until the first write of the new epoch is merged.
func (t *Table) ShowsEpoch(owner string, epoch uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	o := t.owners[owner]
	return o != nil && o.epoch >= epoch && o.done > 0
}

// Owners returns the sorted ids of all known owners.
func (t *Table) Owners() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Sorted(maps.Keys(t.owners))
}

// SetDown sets the complete list of unreachable owners and reports whether it changed. Their records stay in the
// table; see View.Down.
func (t *Table) SetDown(owners ...string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	down := make(map[string]struct{}, len(owners))
	for _, id := range owners {
		down[id] = struct{}{}
	}
	if maps.Equal(down, t.down) {
		return false
	}
	t.down = down
	t.notifyChanged()
	return true
}

// notifyChanged raises the version and wakes the callers that wait on Changed.
func (t *Table) notifyChanged() {
	t.version++
	t.view = nil
	close(t.changed)
	t.changed = make(chan struct{})
}

// Changed returns a channel that is closed at the next change. Call it before View, so that no change between the two
// is missed.
func (t *Table) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed
}
