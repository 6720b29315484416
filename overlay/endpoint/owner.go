package endpoint

import (
	"crypto/ed25519"
	"crypto/sha256"
	"slices"
	"sort"
)

// aheadMax bounds the sequence numbers of one owner that a table holds beyond a gap. The table drops deltas beyond
// this bound; a set of the owner brings them later.
const aheadMax = 8192

// staleMax is the number of changed records above which an owner's view is built again instead of updated.
const staleMax = 64

// entry is a record with two hashes of its content: sum to compare tables, hash for the owner's signature. Nobody
// modifies the record, because views have it too.
type entry struct {
	rec  *Record
	sum  uint64
	hash [sha256.Size]byte
}

func newEntry(r Record) entry {
	b := appendRecord(nil, r)
	return entry{rec: &r, sum: hashBytes(b), hash: sha256.Sum256(b)}
}

// ownerState holds a table's knowledge of one owner's writes. It is the set of writes seen in the highest epoch, so
// merging two states is a union: commutative, associative and idempotent.
type ownerState struct {
	epoch uint64
	// Every write from 1 to done has been merged.
	done uint64
	// ahead holds the sequence numbers seen beyond a gap. All are greater than done+1.
	ahead map[uint64]struct{}
	live  map[string]entry
	// tombs holds, by key, the deletions with a sequence number above done.
	tombs map[string]entry
	// prev holds the live records of the previous epoch. Views show them until the first write of this epoch is
	// merged.
	prev map[string]entry
	// sum is the wrapping sum of the live entries' hashes.
	sum uint64
	// view is an immutable copy for readers, nil if it must be built again. stale lists the keys whose records have
	// changed since the view was built.
	view  *ownerView
	stale []string
	// signed state is the owner's signature of the state at done, nil without one.
	signedState *SignedState

	// key is the owner's public key, nil if the owner does not sign. Without a key, waiting and mismatchAt are unused
	// and the rules at the top of signed.go do not hold.
	key ed25519.PublicKey
	// waiting holds deltas that wait for an earlier one.
	waiting []Delta
	// mismatchAt is the highest position at which the signed hash did not match the records received. Either the
	// records here or those that a peer sent are wrong.
	mismatchAt Position
}

func newOwnerState(epoch uint64) *ownerState {
	return &ownerState{epoch: epoch, ahead: map[uint64]struct{}{}, live: map[string]entry{}, tombs: map[string]entry{}}
}

// startEpoch prepares for data of an epoch. A higher epoch clears the state. It reports false for a lower epoch, whose
// data no longer counts.
func (o *ownerState) startEpoch(epoch uint64) bool {
	if epoch < o.epoch {
		return false
	}
	if epoch > o.epoch {
		prev := o.prev
		if o.done > 0 {
			prev = o.live
		}
		*o = *newOwnerState(epoch)
		o.prev = prev
	}
	return true
}

// empty reports whether the state has no write of the current epoch.
func (o *ownerState) empty() bool { return o.done == 0 && len(o.ahead) == 0 }

// knows reports whether the state has the write seq of the current epoch.
func (o *ownerState) knows(seq uint64) bool {
	_, ok := o.ahead[seq]
	return ok || seq <= o.done
}

// max returns the highest sequence number seen.
func (o *ownerState) max() uint64 {
	most := o.done
	for seq := range o.ahead {
		most = max(most, seq)
	}
	return most
}

// add merges one record and reports whether it was new.
func (o *ownerState) add(r Record) bool {
	if !o.startEpoch(r.Epoch) || o.knows(r.Seq) || len(o.ahead) >= aheadMax && r.Seq != o.done+1 {
		return false
	}
	o.put(r)
	o.signedState = nil
	o.ahead[r.Seq] = struct{}{}
	o.advance()
	return true
}

// put stores r unless the state has a newer write of the same key.
func (o *ownerState) put(r Record) {
	if old, ok := o.tombs[r.Key]; ok && old.rec.Seq >= r.Seq {
		return
	}
	if old, ok := o.live[r.Key]; ok && old.rec.Seq >= r.Seq {
		return
	}
	delete(o.tombs, r.Key)
	if r.Deleted {
		o.tombs[r.Key] = newEntry(r)
		o.drop(r.Key)
	} else {
		o.setLive(r.Key, newEntry(r))
	}
}

func (o *ownerState) drop(key string) { o.setLive(key, entry{}) }

// setLive replaces the live record of a key. The zero entry removes the record.
func (o *ownerState) setLive(key string, e entry) {
	o.sum += e.sum - o.live[key].sum
	if e.rec == nil {
		delete(o.live, key)
	} else {
		o.live[key] = e
	}
	if len(o.stale) == staleMax {
		o.view = nil
	}
	if o.view != nil {
		o.stale = append(o.stale, key)
	}
}

// advance raises done over the numbers in ahead that follow it. Deletions up to done need no tombstone: a write that
// could undo one has a sequence number of at most done, and the table ignores such writes.
func (o *ownerState) advance() {
	before := o.done
	for {
		if _, ok := o.ahead[o.done+1]; !ok {
			break
		}
		o.done++
		delete(o.ahead, o.done)
	}
	if o.done != before {
		o.dropObsolete()
	}
}

// dropObsolete removes tombstones and old records that are no longer needed after done has risen.
func (o *ownerState) dropObsolete() {
	for key, e := range o.tombs {
		if e.rec.Seq <= o.done {
			delete(o.tombs, key)
		}
	}
	if o.prev != nil {
		o.prev, o.view = nil, nil
	}
}

// merge adds a set and returns the records that were new. changed reports whether anything changed.
func (o *ownerState) merge(s Set) (news []Record, changed bool) {
	if !o.startEpoch(s.Epoch) {
		return nil, false
	}
	for _, r := range s.Records {
		if !o.knows(r.Seq) {
			o.put(r)
			news = append(news, r)
		}
	}
	changed = len(news) > 0
	for _, r := range s.Records {
		changed = o.markSeen(r.Seq, s) || changed
	}
	for _, seq := range s.Ahead {
		changed = o.markSeen(seq, s) || changed
	}
	if s.Done > o.done && s.Since <= o.done {
		o.adopt(s)
		changed = true
	}
	o.advance()
	if changed {
		o.signedState = nil
	}
	o.addSignedState(Position{s.Epoch, s.Done}, s.SignedState)
	return news, changed
}

// markSeen marks one write as seen if the set has it beyond the own gap or its own. It reports whether that is a
// change.
func (o *ownerState) markSeen(seq uint64, s Set) bool {
	covered := seq <= s.Done && s.Since <= o.done
	if covered || o.knows(seq) || len(o.ahead) >= aheadMax {
		return false
	}
	o.ahead[seq] = struct{}{}
	return true
}

// adopt raises done to s.Done. A record up to there that the set does not list has been deleted or replaced since, so
// adopt drops it.
func (o *ownerState) adopt(s Set) {
	keep := make(map[uint64]struct{}, len(s.Live))
	for _, seq := range s.Live {
		keep[seq] = struct{}{}
	}
	for key, e := range o.live {
		if _, ok := keep[e.rec.Seq]; !ok && e.rec.Seq <= s.Done {
			o.drop(key)
		}
	}
	o.done = s.Done
	for seq := range o.ahead {
		if seq <= o.done {
			delete(o.ahead, seq)
		}
	}
	o.dropObsolete()
}

// set returns the records that a peer needs if it has every write up to since.
func (o *ownerState) set(owner string, since uint64) Set {
	s := Set{Owner: owner, Epoch: o.epoch, Done: o.done, Since: since, SignedState: o.signedState}
	if since == 0 {
		s.Records = slices.Grow(s.Records, len(o.live)+len(o.tombs))
	}
	for seq := range o.ahead {
		s.Ahead = append(s.Ahead, seq)
	}
	for _, e := range o.live {
		if e.rec.Seq <= o.done {
			s.Live = append(s.Live, e.rec.Seq)
		}
		if e.rec.Seq > since {
			s.Records = append(s.Records, *e.rec)
		}
	}
	for _, e := range o.tombs {
		if e.rec.Seq > since {
			s.Records = append(s.Records, *e.rec)
		}
	}
	sort.Slice(s.Records, func(i, j int) bool { return s.Records[i].Seq < s.Records[j].Seq })
	slices.Sort(s.Live)
	slices.Sort(s.Ahead)
	return s
}

// shown returns the records that views show: those of the previous epoch until the first write of the current one is
// merged.
func (o *ownerState) shown() map[string]entry {
	if o.done == 0 && o.prev != nil {
		return o.prev
	}
	return o.live
}
