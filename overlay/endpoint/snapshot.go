package endpoint

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
)

// snapshotHeader is the start of the input of Restore. Its number changes with the encoding of records.
const snapshotHeader = "shoal endpoints 2\n"

var errSnapshot = errors.New("the data is not an endpoint table snapshot, or is corrupt")

// Snapshot encodes the table's contents for the next start of this node's daemon. Until the new daemon has heard from
// the others, it uses these records. Changes need not wait for it: it locks the table for one owner at a time.
func (t *Table) Snapshot() []byte {
	own := t.View().Owner(t.self)
	parts := [][]byte{[]byte(snapshotHeader), make([]byte, 8)} // the hash of the rest goes there
	var buffer []byte
	for _, id := range t.Owners() { // one at a time: what a large table allocates here delays changes of the kernel
		if s, ok := t.setForSnapshot(id); ok {
			buffer = AppendSets(buffer[:0], []Set{s}, 1)
			parts = append(parts, bytes.Clone(buffer))
		}
	}
	out := bytes.Join(append(parts, appendRecords([]byte{0}, own)), nil)
	binary.BigEndian.PutUint64(out[len(snapshotHeader):], hashBytes(out[len(snapshotHeader)+8:]))
	return out
}

// setForSnapshot returns the records of another owner. It returns false for an unreachable one, because clients are not
// sent there, neither now nor after the start.
func (t *Table) setForSnapshot(owner string) (s Set, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o := t.owners[owner]
	if _, down := t.down[owner]; down || owner == t.self || o == nil || o.done == 0 {
		return s, false
	}
	return o.set(owner, 0), true
}

// Restore loads the output of an earlier table's Snapshot. Call it before anything else. Records of other owners count
// like those from any node that was away for a while. Own records stay visible until Open, unless they are written
// again or removed; the table must be held (see Hold). After an error the table is unchanged.
func (t *Table) Restore(memory []byte) error {
	sets, own, err := decodeSnapshot(memory)
	if err != nil {
		return err
	}
	t.MergeSets(sets)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.previousRun = map[string]entry{}
	for _, r := range own {
		if r.Owner == t.self && !r.Deleted && r.valid() {
			t.previousRun[r.Key] = newEntry(r)
		}
	}
	t.owners[t.self].view = nil
	t.notifyChanged()
	return nil
}

func decodeSnapshot(b []byte) (sets []Set, own []Record, err error) {
	body, ok := bytes.CutPrefix(b, []byte(snapshotHeader))
	if !ok || len(body) < 8 || binary.BigEndian.Uint64(body) != hashBytes(body[8:]) {
		return nil, nil, errSnapshot
	}
	if sets, body, err = DecodeSets(body[8:], 1); err != nil {
		return nil, nil, fmt.Errorf("%w: %w", errSnapshot, err)
	}
	if len(body) == 0 {
		return nil, nil, errSnapshot
	}
	d, err := DecodeDelta(body[1:])
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", errSnapshot, err)
	}
	return sets, d.Records, nil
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
