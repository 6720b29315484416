package endpoint

import (
	"crypto/ed25519"
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// boundaries holds the sequence numbers and epochs that a forger tries.
var boundaries = []uint64{0, 1, 2, 3, 255, 1<<32 - 1, 1 << 32, 1<<32 + 1, 1<<48 - 1, 1 << 48, 1<<48 + 1, 1 << 60,
	1<<63 - 1, 1 << 63, 1<<64 - 1}

// forger forges data of other owners from the data it has received and its own key.
type forger struct {
	w   *world
	key ed25519.PrivateKey
}

func (f forger) number(t *rapid.T, what string) uint64 {
	return rapid.SampledFrom(boundaries).Draw(t, what)
}

// signedState returns nil, a signed state that the owner made about another state, or one signed by the forger.
func (f forger) signedState(t *rapid.T, owner string, at Position, live map[string]entry) *SignedState {
	switch rapid.IntRange(0, 2).Draw(t, "signed by") {
	case 1:
		if len(f.w.sent) > 0 {
			return rapid.SampledFrom(f.w.sent).Draw(t, "stolen from").SignedState
		}
	case 2:
		return signState(f.key, owner, at, live)
	}
	return nil
}

func (f forger) record(t *rapid.T) Record {
	return Record{
		Owner: rapid.SampledFrom(f.w.ids).
			Draw(t, "owner"),
		Key: drawKey(t), Epoch: f.number(t, "epoch"), Seq: f.number(t, "seq"),
		Deleted: rapid.Bool().Draw(t, "deleted"), Value: val("forged", "n1"),
	}
}

func (f forger) delta(t *rapid.T) Delta {
	r := f.record(t)
	if r.Deleted {
		r.Value = Value{}
	}
	return Delta{Records: []Record{r},
		SignedState: f.signedState(t, r.Owner, r.At(), map[string]entry{r.Key: newEntry(r)})}
}

func (f forger) set(t *rapid.T) Set {
	if len(f.w.sets) > 0 && rapid.Bool().Draw(t, "alter a sound one") {
		s := rapid.SampledFrom(f.w.sets).Draw(t, "set")
		s.Records, s.Live = nil, nil
		return s
	}
	r := f.record(t)
	r.Deleted = false
	s := Set{
		Owner:   r.Owner,
		Epoch:   r.Epoch,
		Done:    f.number(t, "done"),
		Since:   f.number(t, "since"),
		Live:    []uint64{r.Seq},
		Records: []Record{r},
	}
	if rapid.Bool().Draw(t, "empty") {
		s.Records, s.Live = nil, nil
	}
	s.SignedState = f.signedState(t, s.Owner, Position{s.Epoch, s.Done}, map[string]entry{r.Key: newEntry(r)})
	return s
}

func (f forger) digest(t *rapid.T) (d Digest) {
	for _, id := range f.w.ids {
		d = append(
			d,
			DigestEntry{
				Owner: id,
				Epoch: f.number(t, "epoch"),
				Done:  f.number(t, "done"),
				Max:   f.number(t, "max"),
				Live:  1,
				Sum:   f.number(t, "sum"),
			},
		)
	}
	return d
}

// attack sends one forged message to some table.
func (f forger) attack(t *rapid.T) {
	_, tab := f.w.table(t)
	switch rapid.IntRange(0, 4).Draw(t, "attack") {
	case 0:
		tab.Merge(f.delta(t))
	case 1:
		tab.MergeSets([]Set{f.set(t)})
	case 2:
		tab.SetsFor(tab.Diff(f.digest(t)), 1<<20)
	case 3:
		tab.SetsFor(tab.PeerLacks(f.digest(t), rapid.Bool().Draw(t, "whole")), 1<<20)
	case 4:
		r := f.record(t)
		tab.HintSigned(r.Owner, r.At(), f.signedState(t, r.Owner, r.At(), nil))
	}
}

// TestNobodySpeaksForOthers checks that a compromised node cannot forge data of owners that sign, whatever it sends
// to any table. No table shows a record that its owner did not write, no owner runs out of epochs, and all tables
// agree in the end. Forged data that a table accepted before it had the owner's key disappears.
func TestNobodySpeaksForOthers(t *testing.T) {
	for name, early := range map[string]bool{"keys known": false, "keys learned later": true} {
		t.Run(name, func(t *testing.T) {
			rapid.Check(t, func(t *rapid.T) {
				w := newWorld(t, rapid.IntRange(2, 4).Draw(t, "nodes"))
				for i, id := range w.ids {
					w.signs[id] = true
					w.tables[i] = w.make(id, 1)
					w.wrote(w.tables[i], w.tables[i].Set(NodeKey, val("node")))
				}
				started := map[string]uint64{}
				actions := w.actions(false)
				actions["restart"] = func(t *rapid.T) {
					w.restart(t, false)
					for i, id := range w.ids {
						started[id] = w.tables[i].At().Epoch
						if !early {
							w.tables[i].Trust(w.keys())
						}
					}
				}
				actions["attack"] = forger{w, keyOf("the forger")}.attack
				actions[""] = func(t *rapid.T) {
					if !early {
						w.checkNothingResurrected(t)
						w.checkWritten(t)
					}
				}
				if early {
					delete(actions, "learn the keys")
				} else {
					w.learn()
				}
				t.Repeat(actions)
				for i, id := range w.ids {
					if got, want := w.tables[i].At().Epoch, max(started[id], 1); got != want {
						t.Fatalf("%s is in epoch %d, not %d", id, got, want)
					}
				}
				w.settle()
				w.checkWritten(t)
				w.checkAgree(t)
			})
		})
	}
}

func (w *world) learn() {
	for _, tab := range w.tables {
		tab.Trust(w.keys())
	}
}

// checkWritten checks that each record in a table was written by its owner.
func (w *world) checkWritten(t *rapid.T) {
	for _, tab := range w.tables {
		for _, r := range tab.View().All() {
			if !slices.ContainsFunc(w.writes[r.Owner][r.Epoch],
				func(own Record) bool { return sameRecords([]Record{own}, []Record{r}) }) {
				t.Fatalf("%s shows %+v, which its owner never wrote", tab.Self(), r)
			}
		}
	}
}

// TestRefusalsSayWhy checks one case for each kind of rejection.
func TestRefusalsSayWhy(t *testing.T) {
	a := signing("a", 3)
	r := a.Set("t1", val("web"))
	good, _ := a.SignedDelta([]Record{r})
	sets, _ := a.SetsFor(a.PeerLacks(nil, true), 1<<20)
	other := r
	other.Value = val("db")
	for name, c := range map[string]struct {
		say  func(*Table) []Rejected
		want error
	}{
		"unsigned delta": {func(t *Table) []Rejected { _, re := t.Merge(Delta{Records: good.Records}); return re },
			ErrUnsigned},
		"altered delta": {func(t *Table) []Rejected {
			_, re := t.Merge(Delta{Records: []Record{other}, SignedState: good.SignedState})
			return re
		}, ErrAltered},
		"forged delta": {func(t *Table) []Rejected {
			_, re := t.Merge(Delta{Records: good.Records,
				SignedState: signState(keyOf("b"), "a", r.At(), map[string]entry{"t1": newEntry(r)})})
			return re
		}, ErrForged},
		"unsigned set": {func(t *Table) []Rejected {
			s := sets[0]
			s.SignedState = nil
			_, re := t.MergeSets([]Set{s})
			return re
		}, ErrUnsigned},
		"altered set": {func(t *Table) []Rejected {
			s := sets[0]
			s.Records = []Record{other}
			_, re := t.MergeSets([]Set{s})
			return re
		}, ErrAltered},
		"set of another position": {func(t *Table) []Rejected {
			s := sets[0]
			s.Done++
			_, re := t.MergeSets([]Set{s})
			return re
		}, ErrForged},
		"impossible epoch": {func(t *Table) []Rejected {
			_, re := t.MergeSets([]Set{{Owner: "a", Epoch: EpochMax + 1, Done: 1}})
			return re
		}, ErrInvalid},
		"unsigned hint": {func(t *Table) []Rejected { _, re := t.HintSigned("a", Position{9, 9}, nil); return re },
			ErrUnsigned},
	} {
		reader := New("reader", 1)
		reader.Trust(publicKeys("a"))
		refused := c.say(reader)
		if len(refused) != 1 || refused[0].Owner != "a" || !errors.Is(refused[0].Err, c.want) {
			t.Errorf("%s: %v, want %v", name, refused, c.want)
		}
		if got := reader.View().All(); len(got) > 0 {
			t.Errorf("%s: taken in: %v", name, got)
		}
		if news, refused := reader.Merge(good); len(news) != 1 || len(refused) != 0 {
			t.Errorf("%s: what the owner says is not taken in after it: %v", name, refused)
		}
	}
}
