package endpoint

import (
	"maps"
	"slices"
	"strings"
)

// View is the table's content at one moment. It never changes, and callers must not change what it returns.
type View struct {
	version uint64
	ids     []string
	owners  map[string]*ownerView
	down    map[string]struct{}
}

// ownerView is one owner's part of a view. Consecutive views share it until the owner's records change, and after that
// they share the records that did not.
type ownerView struct {
	at      Position
	records []*Record // by key
}

// View returns the table's present content. It reuses the parts of owners that have not changed since the last view.
func (t *Table) View() *View {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.view != nil {
		return t.view
	}
	last := t.lastView
	if last == nil {
		last = &View{}
	}
	v := &View{version: t.version, ids: last.ids, owners: make(map[string]*ownerView, len(t.owners)), down: t.down}
	sameOwners := len(t.owners) == len(last.owners)
	for id, o := range t.owners {
		before, known := last.owners[id]
		sameOwners = sameOwners && known
		v.owners[id] = t.viewOwner(id, o, before)
	}
	if !sameOwners {
		v.ids = slices.Sorted(maps.Keys(v.owners))
	}
	t.view, t.lastView = v, v
	return v
}

// viewOwner returns one owner's part of the next view. before is that of the last one, nil if it had none.
func (t *Table) viewOwner(id string, o *ownerState, before *ownerView) *ownerView {
	if o.view == nil || len(o.stale) > 0 {
		shown := o.shown()
		if id == t.self {
			shown = t.withPreviousRun(shown)
		}
		if o.view == nil {
			o.view = newOwnerView(shown, before)
		} else {
			o.view = o.view.with(shown, o.stale)
		}
		o.stale = nil
	}
	if at := (Position{o.epoch, o.done}); o.view.at != at {
		moved := *o.view
		moved.at = at
		o.view = &moved
	}
	return o.view
}

// with returns a view in which the given keys have the records of live.
func (o *ownerView) with(live map[string]entry, keys []string) *ownerView {
	records := append(make([]*Record, 0, len(o.records)+len(keys)), o.records...)
	for _, key := range keys {
		i, found := slices.BinarySearchFunc(records, key, compareKey)
		switch r := live[key].rec; {
		case r != nil && found:
			records[i] = r
		case r != nil:
			records = slices.Insert(records, i, r)
		case found:
			records = slices.Delete(records, i, i+1)
		}
	}
	return &ownerView{at: o.at, records: records}
}

func compareKey(r *Record, key string) int { return strings.Compare(r.Key, key) }

// newOwnerView sorts the records. It begins with those of the last view that are still there, so that little is left to
// sort.
func newOwnerView(live map[string]entry, before *ownerView) *ownerView {
	o := &ownerView{records: make([]*Record, 0, len(live))}
	kept := map[*Record]struct{}{}
	if before != nil {
		for _, r := range before.records {
			if live[r.Key].rec == r {
				o.records = append(o.records, r)
			}
		}
	}
	if len(o.records) == len(live) {
		return o
	}
	for _, r := range o.records {
		kept[r] = struct{}{}
	}
	for _, e := range live {
		if _, is := kept[e.rec]; !is {
			o.records = append(o.records, e.rec)
		}
	}
	slices.SortFunc(o.records, func(a, b *Record) int { return strings.Compare(a.Key, b.Key) })
	return o
}

// Version rises with every change of the table it was taken from.
func (v *View) Version() uint64 { return v.version }

// All returns the live records of all owners, sorted by owner and key.
func (v *View) All() []Record { return copies(v.Records()) }

// Records is All without copies. Nobody may modify the records. Views of one table share those that did not change, so
// the same pointer stands for the same record.
func (v *View) Records() []*Record {
	var out []*Record
	for _, id := range v.ids {
		out = append(out, v.owners[id].records...)
	}
	return out
}

func copies(records []*Record) []Record {
	if len(records) == 0 {
		return nil
	}
	out := make([]Record, len(records))
	for i, r := range records {
		out[i] = *r
	}
	return out
}

// Owners returns the sorted ids of all owners.
func (v *View) Owners() []string { return v.ids }

// Owner returns the live records of one owner, sorted by key.
func (v *View) Owner(id string) []Record { return copies(v.recordsOf(id)) }

func (v *View) recordsOf(id string) []*Record {
	if o, ok := v.owners[id]; ok {
		return o.records
	}
	return nil
}

// Record returns one live record.
func (v *View) Record(owner, key string) (Record, bool) {
	records := v.recordsOf(owner)
	i, ok := slices.BinarySearchFunc(records, key, compareKey)
	if !ok {
		return Record{}, false
	}
	return *records[i], true
}

// Node returns the record that an owner wrote about itself.
func (v *View) Node(owner string) (Record, bool) { return v.Record(owner, NodeKey) }

// Down reports whether the owner was not reachable.
func (v *View) Down(owner string) bool {
	_, ok := v.down[owner]
	return ok
}

// At returns the position up to which this view has all writes of the owner, zero for an unknown owner.
func (v *View) At(owner string) Position {
	if o, ok := v.owners[owner]; ok {
		return o.at
	}
	return Position{}
}

// Change is what became of one record from one view to a later one. Before is nil if the record is new, and After if it
// is gone. Both are the same if only Down changed for its owner. Nobody may modify the records.
type Change struct{ Before, After *Record }

// Changes returns what differs from an earlier view of the same table. Its cost depends on the number of owners, and on
// the records of those that changed.
func (v *View) Changes(before *View) (out []Change) {
	for _, id := range v.ids {
		now, old := v.owners[id], before.owners[id]
		if now == old && v.Down(id) == before.Down(id) {
			continue
		}
		out = appendChanges(out, before.recordsOf(id), now.records, v.Down(id) != before.Down(id))
	}
	for _, id := range before.ids {
		if v.owners[id] == nil {
			out = appendChanges(out, before.owners[id].records, nil, false)
		}
	}
	return out
}

// appendChanges compares two lists of one owner's records. With all, it adds also those that did not change.
func appendChanges(out []Change, old, now []*Record, all bool) []Change {
	for len(old) > 0 || len(now) > 0 {
		order := 0
		switch {
		case len(old) == 0:
			order = 1
		case len(now) == 0:
			order = -1
		case old[0] != now[0]:
			order = strings.Compare(old[0].Key, now[0].Key)
		}
		var c Change
		if order <= 0 {
			c.Before, old = old[0], old[1:]
		}
		if order >= 0 {
			c.After, now = now[0], now[1:]
		}
		if all || c.Before != c.After {
			out = append(out, c)
		}
	}
	return out
}
