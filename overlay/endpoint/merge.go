package endpoint

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// Rejected is the reason why the table did not accept records or a signed state of an owner: ErrUnsigned, ErrForged,
// ErrAltered or ErrInvalid.
type Rejected struct {
	Owner string
	Err   error
}

// ErrInvalid refuses data that no correct table produces, such as an epoch above EpochMax.
var ErrInvalid = errors.New("the endpoint records are invalid")

// String describes the rejection for log and netctl output.
func (r Rejected) String() string { return fmt.Sprintf("records of node %s: %v", r.Owner, r.Err) }

// Merge adds a delta to the table and returns the records that were new. Deltas may come in any order and repeatedly.
// Merge never changes the own records, but a delta of the own node can start a higher epoch; see detectRollback.
func (t *Table) Merge(d Delta) (news []Record, refused []Rejected) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if d.SignedState != nil {
		news, refused = t.mergeSigned(d)
	} else {
		news, refused = t.mergeRecords(d.Records)
	}
	if len(news) > 0 {
		t.notifyChanged()
	}
	return news, refused
}

func (t *Table) mergeSigned(d Delta) (news []Record, refused []Rejected) {
	if !d.consecutive() {
		return nil, []Rejected{{Err: ErrInvalid}}
	}
	owner := d.Records[0].Owner
	if owner == t.self {
		return nil, t.detectRollback(d.at(), d.SignedState)
	}
	o := t.owner(owner)
	switch {
	case o == nil:
		return nil, nil
	case !o.signedOrEmpty():
		news, refused = t.mergeRecords(d.Records)
		o.addSignedState(d.at(), d.SignedState)
		return news, refused
	}
	news, err := o.mergeDelta(owner, d)
	if errors.Is(err, ErrAltered) { // the signed state is valid, so the owner has written up to this position
		t.addHint(owner, d.at())
	}
	return news, rejection(owner, err)
}

func rejection(owner string, err error) []Rejected {
	if err == nil {
		return nil
	}
	return []Rejected{{owner, err}}
}

// mergeRecords adds records that carry no signature. It refuses them if their owner signs.
func (t *Table) mergeRecords(records []Record) (news []Record, refused []Rejected) {
	for _, r := range records {
		switch {
		case !r.valid():
			refused = append(refused, Rejected{r.Owner, ErrInvalid})
			continue
		case r.Owner == t.self:
			continue
		case t.keys[r.Owner] != nil:
			if t.positionOf(r.Owner).Before(r.At()) {
				refused = append(refused, Rejected{r.Owner, ErrUnsigned})
			}
			continue
		}
		if o := t.owner(r.Owner); o != nil && o.add(r) {
			news = append(news, r)
		}
	}
	return news, refused
}

// MergeSets adds sets to the table and returns the records that were new. Sets may come in any order and repeatedly.
func (t *Table) MergeSets(sets []Set) (news []Record, refused []Rejected) {
	t.mu.Lock()
	defer t.mu.Unlock()
	changed := false
	for _, s := range sets {
		got, grown, err := t.mergeSet(s)
		news, changed = append(news, got...), changed || grown
		refused = append(refused, rejection(s.Owner, err)...)
	}
	if changed {
		t.notifyChanged()
	}
	return news, refused
}

func (t *Table) mergeSet(s Set) (news []Record, changed bool, err error) {
	if !s.valid() {
		return nil, false, ErrInvalid
	}
	if s.Owner == t.self {
		for _, r := range t.detectRollback(Position{s.Epoch, s.Done}, s.SignedState) {
			err = r.Err
		}
		return nil, false, err
	}
	o := t.owner(s.Owner)
	if o == nil {
		return nil, false, nil
	}
	if o.key == nil && s.SignedState == nil || !o.signedOrEmpty() {
		news, changed = o.merge(s)
		return news, changed, nil
	}
	before := o.signedState
	news, err = o.mergeSignedSet(s)
	return news, o.signedState != before, err
}

// owner returns the state of an owner and creates it if needed. It returns nil for a removed owner and when the table
// is full.
func (t *Table) owner(id string) *ownerState {
	if o, ok := t.owners[id]; ok {
		return o
	}
	if _, ok := t.removed[id]; ok || len(t.owners) >= ownersMax {
		return nil
	}
	o := newOwnerState(0) // epoch 0 until the first records are accepted
	o.key = t.keys[id]
	t.owners[id] = o
	return o
}

// detectRollback checks what another node holds of the own records. If they carry a valid own signature for a state
// that this table was never in, the epoch on disk was set back: the table starts a higher epoch, so that its records
// replace those of its own past. Only data with this node's signature can cause this.
func (t *Table) detectRollback(at Position, by *SignedState) []Rejected {
	own := t.owners[t.self]
	same := at == own.at() && own.signedState != nil && by != nil && by.Records == own.signedState.Records
	if t.signingKey == nil || by == nil || at.Before(own.at()) || same {
		return nil
	}
	if err := by.check(publicOf(t.signingKey), t.self, at); err != nil {
		return rejection(t.self, err)
	}
	if at.Epoch < EpochMax {
		t.renumber(at.Epoch + 1)
	}
	return nil
}

// renumber writes all own records again in a higher epoch.
func (t *Table) renumber(epoch uint64) {
	old := t.owners[t.self].live
	own := newOwnerState(epoch)
	for _, key := range slices.Sorted(maps.Keys(old)) {
		r := *old[key].rec
		r.Epoch, r.Seq = epoch, own.done+1
		own.add(r)
	}
	own.done = max(own.done, 1)
	t.owners[t.self], t.ownSignedStates, t.opened = own, nil, own.done
	t.sign()
	t.notifyChanged()
}
