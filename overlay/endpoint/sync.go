package endpoint

import (
	"encoding/binary"
	"maps"
	"slices"
	"sort"
)

// DigestEntry summarizes a table's records of one owner.
type DigestEntry struct {
	Owner string
	Epoch uint64
	// The table has every write from 1 to Done. Max is the highest write it has seen; it is greater than Done if
	// there is a gap.
	Done, Max uint64
	// Live counts the live records. Sum is a hash of their contents that does not depend on their order.
	Live int
	Sum  uint64
}

// Digest has one entry per owner, sorted by owner. Tables with equal contents have equal digests.
type Digest []DigestEntry

// Sum hashes the whole digest into 64 bits.
func (d Digest) Sum() uint64 {
	var b []byte
	for _, e := range d {
		b = appendString(b, e.Owner)
		for _, n := range [...]uint64{e.Epoch, e.Done, e.Max, uint64(e.Live), e.Sum} {
			b = binary.BigEndian.AppendUint64(b, n)
		}
	}
	return hashBytes(b)
}

// PullRequest asks for an owner's records: those after Since if the asked table still has the owner in Epoch, otherwise
// all.
type PullRequest struct {
	Owner string
	Epoch uint64
	Since uint64
}

// lacks compares two tables' entries of one owner. It returns a request for the records that the table with entry
// have lacks and the table with entry offer has, and reports whether there are any. A zero entry means that the table
// has nothing of the owner.
func lacks(have, offer DigestEntry) (PullRequest, bool) {
	all := PullRequest{Owner: offer.Owner}
	more := PullRequest{Owner: offer.Owner, Epoch: have.Epoch, Since: have.Done}
	switch {
	case offer.Epoch > have.Epoch:
		return all, true
	case offer.Epoch < have.Epoch:
		return PullRequest{}, false
	case offer.Done > have.Done || offer.Max > have.Max:
		return more, true
	case offer.Sum == have.Sum && offer.Live == have.Live:
		return PullRequest{}, false
	}
	if offer.Max > offer.Done {
		return more, true // both end at the same write, but their gaps differ
	}
	// Without gaps the contents can differ only if the owner has used sequence numbers twice. The owner repairs that
	// when it sees it; see Table.Diff.
	return all, have.Max <= have.Done
}

func (d Digest) byOwner() map[string]DigestEntry {
	m := make(map[string]DigestEntry, len(d))
	for _, e := range d {
		m[e.Owner] = e
	}
	return m
}

func (o *ownerState) digest(owner string) DigestEntry {
	return DigestEntry{Owner: owner, Epoch: o.epoch, Done: o.done, Max: o.max(), Live: len(o.live), Sum: o.sum}
}

func sortDigest(d Digest) Digest {
	sort.Slice(d, func(i, j int) bool { return d[i].Owner < d[j].Owner })
	return d
}

// Digest summarizes the table for comparison with another node's. It leaves out owners without any known write,
// owners whose records must all be fetched again, and the own entry while the table is held.
func (t *Table) Digest() Digest {
	t.mu.Lock()
	defer t.mu.Unlock()
	d := make(Digest, 0, len(t.owners))
	for id, o := range t.owners {
		if id == t.self && t.held || o.needsFullSet() || o.empty() {
			continue
		}
		d = append(d, o.digest(id))
	}
	return sortDigest(d)
}

// DigestOf returns the digest entries of the given owners. The entry of an unknown owner has only its name.
func (t *Table) DigestOf(owners ...string) Digest {
	t.mu.Lock()
	defer t.mu.Unlock()
	var d Digest
	for _, id := range owners {
		if id == t.self && t.held {
			d = append(d, DigestEntry{Owner: id})
		} else {
			d = append(d, t.entry(id))
		}
	}
	return sortDigest(d)
}

// Diff compares a peer's digest with the table and returns the requests to send to the peer. If the digest shows own
// writes that this table has not made, Diff asks for the set, because a digest carries no signature; see
// detectRollback.
func (t *Table) Diff(remote Digest) []PullRequest {
	t.mu.Lock()
	defer t.mu.Unlock()
	var pulls []PullRequest
	for _, offer := range remote {
		if offer.Epoch == 0 || offer.Epoch > EpochMax {
			continue
		}
		if _, ok := t.removed[offer.Owner]; ok {
			continue
		}
		if want, ok := lacks(t.entry(offer.Owner), offer); ok {
			pulls = append(pulls, want)
		}
	}
	return pulls
}

// entry returns an owner's digest entry. It has only the name if the peer must send all records.
func (t *Table) entry(owner string) DigestEntry {
	if o, ok := t.owners[owner]; ok && !o.needsFullSet() {
		return o.digest(owner)
	}
	return DigestEntry{Owner: owner}
}

// PeerLacks returns the records that the peer with the given digest lacks. If whole is set, the digest covers all
// owners that the peer has, so the peer lacks everything of the others.
func (t *Table) PeerLacks(remote Digest, whole bool) []PullRequest {
	t.mu.Lock()
	defer t.mu.Unlock()
	theirs := remote.byOwner()
	var pulls []PullRequest
	for _, id := range slices.Sorted(maps.Keys(t.owners)) {
		have, named := theirs[id]
		if id == t.self && t.held || t.owners[id].empty() || !named && !whole {
			continue
		}
		if want, ok := lacks(have, t.owners[id].digest(id)); ok {
			pulls = append(pulls, want)
		}
	}
	return pulls
}

// SetsFor answers the requests in their order until the answer reaches about bytesMax bytes; more reports whether some
// are left. It never cuts a set, and returns at least one if the table has any of them.
func (t *Table) SetsFor(pulls []PullRequest, bytesMax int) (sets []Set, more bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	size := 0
	for _, pull := range pulls {
		o, ok := t.owners[pull.Owner]
		if !ok || o.empty() || pull.Owner == t.self && t.held {
			continue
		}
		since := pull.Since
		if pull.Epoch != o.epoch || since > o.done {
			since = 0
		}
		if size >= bytesMax {
			return sets, true
		}
		s := o.set(pull.Owner, since)
		size += s.size()
		sets = append(sets, s)
	}
	return sets, false
}

// Hint records an unverified claim that an owner has written up to at, and reports whether the table is behind that.
// DropHints drops claims that turn out to be wrong.
func (t *Table) Hint(owner string, at Position) (behind bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.addHint(owner, at)
}

// HintSigned is Hint with the owner's signed state, which is required if the owner signs.
func (t *Table) HintSigned(owner string, at Position, by *SignedState) (behind bool, refused []Rejected) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if key := t.keys[owner]; key != nil && t.positionOf(owner).Before(at) {
		if err := by.check(key, owner, at); err != nil {
			return false, rejection(owner, err)
		}
	}
	return t.addHint(owner, at), nil
}

func (t *Table) addHint(owner string, at Position) (behind bool) {
	if _, ok := t.removed[owner]; ok || owner == "" || owner == t.self || at.Epoch == 0 || at.Epoch > EpochMax ||
		at.Seq > seqMax {
		return false
	}
	if !t.positionOf(owner).Before(at) {
		return false
	}
	if old, ok := t.hints[owner]; ok || len(t.hints) < ownersMax {
		t.hints[owner] = maxPosition(old, at)
	}
	return true
}

// HintedPosition returns the highest position that the owner is claimed to have written. It may be behind the table.
func (t *Table) HintedPosition(owner string) Position {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := t.hints[owner]
	if o := t.owners[owner]; o != nil {
		at = maxPosition(at, o.mismatchAt)
		for _, d := range o.waiting {
			at = maxPosition(at, d.at())
		}
	}
	return at
}

// DropHints drops the claims about an owner's writes up to a position. Call it after a node that must have these
// writes has answered: claims that the table still has not reached are wrong.
func (t *Table) DropHints(owner string, hinted Position) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !hinted.Before(t.hints[owner]) {
		delete(t.hints, owner)
	}
	if o := t.owners[owner]; o != nil {
		if !hinted.Before(o.mismatchAt) {
			o.mismatchAt = Position{}
		}
		o.waiting = slices.DeleteFunc(o.waiting, func(d Delta) bool { return !hinted.Before(d.at()) })
	}
}

// IncompleteOwners returns the sorted ids of owners with missing writes: there is a gap, or a hint at later writes.
func (t *Table) IncompleteOwners() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var owners []string
	for id, at := range t.hints {
		if !t.positionOf(id).Before(at) {
			delete(t.hints, id)
			continue
		}
		owners = append(owners, id)
	}
	for id, o := range t.owners {
		if _, hinted := t.hints[id]; !hinted && o.incomplete() {
			owners = append(owners, id)
		}
	}
	slices.Sort(owners)
	return owners
}

// positionOf returns the position up to which the table has all writes of an owner.
func (t *Table) positionOf(owner string) Position {
	o, ok := t.owners[owner]
	if !ok {
		return Position{}
	}
	return Position{o.epoch, o.done}
}

func maxPosition(a, b Position) Position {
	if a.Before(b) {
		return b
	}
	return a
}
