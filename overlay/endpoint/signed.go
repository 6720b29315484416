package endpoint

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
)

// SignedState is an owner's signature of all its records after one write. With the owner's public key, a node can check
// a copy of the records, whichever node sent it. One signature covers the whole state, so each change costs one
// check, however many records the owner has.
type SignedState struct {
	// Records is the hash of the live records; see hashRecords.
	Records [sha256.Size]byte
	// Signature is the Ed25519 signature of message.
	Signature [ed25519.SignatureSize]byte
}

// SignedStateBytes is the encoded length of a SignedState.
const SignedStateBytes = sha256.Size + ed25519.SignatureSize

// signatureDomain is the prefix of each signed message. It prevents the use of the key's other signatures as
// signed states. Its number changes with the rules of hashing.
const signatureDomain = "shoal endpoints 1\n"

var (
	// ErrUnsigned refuses data without a signed state if its owner signs.
	ErrUnsigned = errors.New("the endpoint records are unsigned, but their node is known to sign its records")
	// ErrForged refuses a signed state that was not signed with the owner's key.
	ErrForged = errors.New("the signature of the endpoint records does not match their node's key")
	// ErrAltered refuses records that differ from those that the owner signed.
	ErrAltered = errors.New("the endpoint records differ from those that their node signed")
)

// hashRecords hashes live records by ascending sequence number.
func hashRecords(live map[string]entry) (sum [sha256.Size]byte) {
	type write struct {
		seq  uint64
		hash [sha256.Size]byte
	}
	writes := make([]write, 0, len(live))
	for _, e := range live {
		writes = append(writes, write{e.rec.Seq, e.hash})
	}
	slices.SortFunc(writes, func(a, b write) int { return cmp.Compare(a.seq, b.seq) })
	h := sha256.New()
	for i := range writes {
		_, _ = h.Write(writes[i].hash[:]) // a hash's Write never fails
	}
	h.Sum(sum[:0])
	return sum
}

// message returns the bytes that the owner signs.
func (s *SignedState) message(owner string, at Position) []byte {
	b := appendString([]byte(signatureDomain), owner)
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, at.Epoch), at.Seq)
	return append(b, s.Records[:]...)
}

// signState signs the records that an owner has at a position.
func signState(key ed25519.PrivateKey, owner string, at Position, live map[string]entry) *SignedState {
	s := &SignedState{Records: hashRecords(live)}
	copy(s.Signature[:], ed25519.Sign(key, s.message(owner, at)))
	return s
}

// check returns ErrUnsigned without a signed state, and ErrForged if the signature was not made with the key for this
// owner and position.
func (s *SignedState) check(key ed25519.PublicKey, owner string, at Position) error {
	if s == nil {
		return ErrUnsigned
	}
	if !ed25519.Verify(key, s.message(owner, at), s.Signature[:]) {
		return ErrForged
	}
	return nil
}

// Text returns the encoded signed state.
func (s *SignedState) Text() string { return string(s.Records[:]) + string(s.Signature[:]) }

// SignedStateOf decodes the output of Text. It returns nil if the text is not a signed state.
func SignedStateOf(text string) *SignedState {
	if len(text) != SignedStateBytes {
		return nil
	}
	s := &SignedState{}
	copy(s.Records[:], text)
	copy(s.Signature[:], text[sha256.Size:])
	return s
}

// Delta holds consecutive writes of one owner, and the owner's signed state after the last of them. The signed state is
// nil for owners of the previous version, which do not sign.
type Delta struct {
	Records     []Record
	SignedState *SignedState
}

// at returns the position of the last write.
func (d Delta) at() Position { return d.Records[len(d.Records)-1].At() }

// consecutive reports whether the writes are consecutive and of one owner and epoch.
func (d Delta) consecutive() bool {
	for i, r := range d.Records {
		first := d.Records[0]
		if !r.valid() || r.Owner != first.Owner || r.Epoch != first.Epoch || r.Seq != first.Seq+uint64(i) {
			return false
		}
	}
	return len(d.Records) > 0
}

func publicOf(key ed25519.PrivateKey) ed25519.PublicKey { return key.Public().(ed25519.PublicKey) }

// For an owner that signs, the table always holds exactly a state that the owner signed. The only possible change is
// to replace it with a newer signed state. Such a state has no gaps and no tombstones; deltas beyond a gap wait in
// waiting.

// waitingMax bounds the deltas of one owner that wait for an earlier one.
const waitingMax = 64

// trust sets the owner's public key, nil if it does not sign. If the present state was not signed with that key,
// trust voids it, but views show its records until a signed state arrives.
func (o *ownerState) trust(owner string, key ed25519.PublicKey) {
	o.key, o.mismatchAt = key, Position{}
	if key == nil {
		return
	}
	o.waiting = slices.DeleteFunc(o.waiting,
		func(d Delta) bool { return d.SignedState.check(key, owner, d.at()) != nil })
	if o.signedState.check(key, owner, o.at()) == nil && len(o.ahead) == 0 &&
		hashRecords(o.live) == o.signedState.Records {
		return
	}
	shown, late := o.shown(), o.waiting
	*o = *newOwnerState(0)
	if o.key, o.waiting = key, late; len(shown) > 0 {
		o.prev = shown
	}
}

// signedOrEmpty reports whether the state was signed by the owner or is empty. Before the owner's key is known the
// signature is unchecked, but the state follows the same rules. So when the key arrives, no visible record has to be
// withdrawn.
func (o *ownerState) signedOrEmpty() bool { return o.key != nil || o.signedState != nil || o.empty() }

// check returns ErrUnsigned or ErrForged for a signed state that is not the owner's, else nil. Without a key it accepts
// every signed state.
func (o *ownerState) check(owner string, at Position, by *SignedState) error {
	if o.key == nil && by != nil {
		return nil
	}
	return by.check(o.key, owner, at)
}

func (o *ownerState) at() Position { return Position{o.epoch, o.done} }

// needsFullSet reports whether the table must ask for all of the owner's records, because received records did not
// match the signature.
func (o *ownerState) needsFullSet() bool { return o.at().Before(o.mismatchAt) }

// incomplete reports whether some of the owner's writes are missing.
func (o *ownerState) incomplete() bool {
	return len(o.ahead)+len(o.waiting) > 0 || o.needsFullSet() || o.epoch == 0 && o.prev != nil
}

// addSignedState stores a signed state if it matches the present state. Without the owner's key the signed state is
// stored unchecked, for other nodes and for trust.
func (o *ownerState) addSignedState(at Position, by *SignedState) {
	if by != nil && o.signedState == nil && o.at() == at && len(o.ahead) == 0 && hashRecords(o.live) == by.Records {
		o.signedState = by
	}
}

// mergeDelta merges a delta of an owner that signs, then the waiting deltas that continue it.
func (o *ownerState) mergeDelta(owner string, d Delta) (news []Record, err error) {
	if !o.at().Before(d.at()) {
		return nil, nil
	}
	if err := o.check(owner, d.at(), d.SignedState); err != nil {
		return nil, err
	}
	if !o.continuedBy(d) {
		if known := slices.ContainsFunc(o.waiting, func(l Delta) bool { return l.at() == d.at() }); !known &&
			len(o.waiting) < waitingMax {
			o.waiting = append(o.waiting, d)
		}
		return nil, nil
	}
	if news, err = o.extend(d); err != nil {
		return nil, err
	}
	return append(news, o.mergeWaiting()...), nil
}

// continuedBy reports whether the delta continues the state without a gap.
func (o *ownerState) continuedBy(d Delta) bool {
	first := d.Records[0]
	return first.Seq == 1 || first.Epoch == o.epoch && first.Seq <= o.done+1
}

// mergeWaiting merges the waiting deltas that now continue the state.
func (o *ownerState) mergeWaiting() (news []Record) {
	for {
		o.waiting = slices.DeleteFunc(o.waiting, func(d Delta) bool { return !o.at().Before(d.at()) })
		i := slices.IndexFunc(o.waiting, o.continuedBy)
		if i < 0 {
			return news
		}
		more, err := o.extend(o.waiting[i])
		if err != nil {
			o.mismatchAt = maxPosition(o.mismatchAt, o.waiting[i].at())
			o.waiting = slices.Delete(o.waiting, i, i+1)
			continue
		}
		news = append(news, more...)
	}
}

// extend applies a delta. It returns ErrAltered and changes nothing if the result is not what the owner signed.
func (o *ownerState) extend(d Delta) (news []Record, err error) {
	next := o // within an epoch the records change in place, so that a delta does not copy them all
	if d.at().Epoch != o.epoch || o.done == 0 {
		next = newOwnerState(d.at().Epoch)
	}
	var replaced []entry
	for _, r := range d.Records {
		if r.Seq <= next.done {
			continue
		}
		news, replaced = append(news, r), append(replaced, next.live[r.Key])
		if r.Deleted {
			next.drop(r.Key)
		} else {
			next.setLive(r.Key, newEntry(r))
		}
	}
	if hashRecords(next.live) != d.SignedState.Records {
		for i, old := range slices.Backward(replaced) {
			next.setLive(news[i].Key, old)
		}
		return nil, ErrAltered
	}
	if next == o {
		o.done, o.signedState = d.at().Seq, d.SignedState
	} else {
		o.replaceWith(d.at(), next.live, d.SignedState)
	}
	return news, nil
}

// mergeSignedSet replaces the state with a newer set of an owner that signs.
func (o *ownerState) mergeSignedSet(s Set) (news []Record, err error) {
	at := Position{s.Epoch, s.Done}
	if !o.older(at, s.SignedState) {
		return nil, nil
	}
	if err := o.check(s.Owner, at, s.SignedState); err != nil {
		return nil, err
	}
	if s.Since > 0 && (s.Epoch != o.epoch || s.Since > o.done) {
		return nil, nil // the set continues a state that this table does not have
	}
	live := o.kept(s)
	for _, r := range s.Records {
		if !r.Deleted {
			live[r.Key] = newEntry(r)
			news = append(news, r)
		}
	}
	if hashRecords(live) != s.SignedState.Records {
		o.mismatchAt = maxPosition(o.mismatchAt, at)
		return nil, ErrAltered
	}
	o.replaceWith(at, live, s.SignedState)
	return append(news, o.mergeWaiting()...), nil
}

// older reports whether the state comes before another one. If an owner signed two states for one position, all nodes
// prefer the same one.
func (o *ownerState) older(at Position, by *SignedState) bool {
	if at != o.at() || by == nil || o.signedState == nil {
		return o.at().Before(at)
	}
	return bytes.Compare(o.signedState.Records[:], by.Records[:]) < 0
}

// kept returns the entries that the set leaves out because the table has them already.
func (o *ownerState) kept(s Set) map[string]entry {
	live := make(map[string]entry, len(s.Live))
	if s.Since == 0 {
		return live
	}
	for key, e := range o.live {
		if _, still := slices.BinarySearch(s.Live, e.rec.Seq); still && e.rec.Seq <= s.Since {
			live[key] = e
		}
	}
	return live
}

// replaceWith replaces the state with another signed one.
func (o *ownerState) replaceWith(at Position, live map[string]entry, by *SignedState) {
	late, misfit, key := o.waiting, o.mismatchAt, o.key
	*o = *newOwnerState(at.Epoch)
	o.done, o.live, o.signedState = at.Seq, live, by
	o.waiting, o.mismatchAt, o.key = late, misfit, key
	for _, e := range live {
		o.sum += e.sum
	}
}
