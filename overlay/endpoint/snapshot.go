package endpoint

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// snapshotHeader is the start of the input of Restore. Its number changes with the encoding of records.
const snapshotHeader = "shoal endpoints 2\n"

// These bytes precede each set in a snapshot. The sets of unreachable owners come last.
const (
	reachableSet   = 1
	unreachableSet = 2
)

var errSnapshot = errors.New("the data is not an endpoint table snapshot, or is corrupt")

// Snapshot encodes the table's contents for the next start of this node's daemon. Until the new daemon has heard from
// the others, it uses these records. Snapshot must not delay changes, so it encodes the immutable records of views
// without the table's lock, and creates little garbage.
func (t *Table) Snapshot() []byte {
	now := t.View()
	own := now.Owner(t.self)
	last := t.snapshotSize.Load()
	out := append(make([]byte, 0, last+last/16), snapshotHeader...)
	out = binary.BigEndian.AppendUint64(out, 0) // the hash of the rest goes there
	var (
		records []*Record
		live    []uint64
		copied  []Record
		down    []byte
	)
	for _, id := range t.Owners() {
		s, view, ok := t.setForSnapshot(id)
		if !ok {
			continue
		}
		if view != nil {
			records = append(records[:0], view.records...)
			slices.SortFunc(records, func(a, b *Record) int { return cmp.Compare(a.Seq, b.Seq) })
			live, copied = live[:0], copied[:0]
			for _, r := range records {
				live, copied = append(live, r.Seq), append(copied, *r)
			}
			s.Live, s.Records = live, copied
		}
		if now.Down(id) { // its tasks may be running, and it cannot send their records again
			down = AppendSets(down, []Set{s}, unreachableSet)
		} else {
			out = AppendSets(out, []Set{s}, reachableSet)
		}
	}
	out = appendRecords(append(append(out, down...), 0), own)
	binary.BigEndian.PutUint64(out[len(snapshotHeader):], hashBytes(out[len(snapshotHeader)+8:]))
	t.snapshotSize.Store(int64(len(out)))
	return out
}

// setForSnapshot returns the state of another owner. If view is not nil, the caller must fill the set with the view's
// records. It returns false if there is nothing to save.
func (t *Table) setForSnapshot(owner string) (s Set, view *ownerView, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o := t.owners[owner]
	if owner == t.self || o == nil || o.done == 0 {
		return s, nil, false
	}
	if len(o.ahead)+len(o.tombs) > 0 { // a view does not describe gaps
		return o.set(owner, 0), nil, true
	}
	s = Set{Owner: owner, Epoch: o.epoch, Done: o.done, SignedState: o.signedState}
	return s, t.viewOwner(owner, o, nil), true
}

// Restore loads the output of an earlier table's Snapshot. Call it before anything else. Records of other owners count
// like those from any node that was away for a while. Owners that were unreachable are still marked as down. Own
// records stay visible until Open, unless they are written again or removed; the table must be held (see Hold). New
// writes use a higher epoch than those records. After an error the table is unchanged.
func (t *Table) Restore(memory []byte) error {
	sets, down, own, err := decodeSnapshot(memory)
	if err != nil {
		return err
	}
	t.MergeSets(append(sets, down...))
	var unreachable []string
	for _, s := range down {
		unreachable = append(unreachable, s.Owner)
	}
	t.SetDown(unreachable...)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.previousRun = map[string]entry{}
	for _, r := range own {
		if r.Owner == t.self && !r.Deleted && r.valid() {
			t.previousRun[r.Key] = newEntry(r)
			if r.Epoch >= t.owners[t.self].epoch { // detectRollback raised the epoch in an earlier run
				t.owners[t.self] = newOwnerState(min(r.Epoch+1, EpochMax))
			}
		}
	}
	t.owners[t.self].view = nil
	t.notifyChanged()
	return nil
}

func decodeSnapshot(b []byte) (sets, down []Set, own []Record, err error) {
	body, ok := bytes.CutPrefix(b, []byte(snapshotHeader))
	if !ok || len(body) < 8 || binary.BigEndian.Uint64(body) != hashBytes(body[8:]) {
		return nil, nil, nil, errSnapshot
	}
	if sets, body, err = DecodeSets(body[8:], reachableSet); err == nil {
		down, body, err = DecodeSets(body, unreachableSet)
	}
	if err != nil {
		return nil, nil, nil, fmt.Errorf("%w: %w", errSnapshot, err)
	}
	if len(body) == 0 {
		return nil, nil, nil, errSnapshot
	}
	d, err := DecodeDelta(body[1:])
	if err != nil {
		return nil, nil, nil, fmt.Errorf("%w: %w", errSnapshot, err)
	}
	return sets, down, d.Records, nil
}

// withPreviousRun adds to the own records those of the earlier run that this run has neither written nor removed.
func (t *Table) withPreviousRun(live map[string]entry) map[string]entry {
	if len(t.previousRun) == 0 {
		return live
	}
	all := maps.Clone(t.previousRun)
	maps.Copy(all, live)
	return all
}

// dropPreviousRun drops a record of the earlier run and reports whether it existed.
func (t *Table) dropPreviousRun(key string) bool {
	_, known := t.previousRun[key]
	if known {
		delete(t.previousRun, key)
		t.owners[t.self].view = nil
	}
	return known
}
