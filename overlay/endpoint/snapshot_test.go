package endpoint

import (
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// reborn returns a node's table after a restart: one epoch higher, held, with the memory of the old one.
func reborn(t interface{ Fatal(...any) }, old *Table) *Table {
	next := New(old.Self(), old.At().Epoch+1)
	next.Hold()
	if err := next.Restore(old.Snapshot()); err != nil {
		t.Fatal(err)
	}
	return next
}

// TestAllStartAgainAtOnce checks that tables that restart at the same moment show the old records until they receive
// new ones, and agree in the end.
func TestAllStartAgainAtOnce(t *testing.T) {
	a, b := New("a", 1), New("b", 1)
	for _, tab := range []*Table{a, b} {
		tab.Set(NodeKey, val(""))
		tab.Set(tab.Self()+"1", val("web", "n1"))
		tab.Set(tab.Self()+"2", val("web", "n1"))
	}
	exchange(a, b)
	a, b = reborn(t, a), reborn(t, b)
	want := []string{"a/a1", "a/a2", "a/node", "b/b1", "b/b2", "b/node"}
	check := func(when string, want ...string) {
		t.Helper()
		for _, tab := range []*Table{a, b} {
			if got := keys(tab.View().All()); !slices.Equal(got, want) {
				t.Errorf("%s %s shows %v, want %v", when, tab.Self(), got, want)
			}
		}
	}
	check("after the start", want...)
	exchange(a, b)
	check("after the first contact", want...)
	a.Set(NodeKey, val(""))
	a.Set("a1", val("web", "n1"))
	if _, written := a.Remove("a2"); written { // it was not written after the restart
		t.Error("a record of the earlier run was deleted in this one")
	}
	if got := keys(a.View().Owner("a")); !slices.Equal(got, []string{"a/a1", "a/node"}) {
		t.Errorf("a shows of its own %v", got)
	}
	exchange(a, b)
	if got := keys(b.View().Owner("a")); !slices.Equal(got, []string{"a/a1", "a/a2", "a/node"}) {
		t.Errorf("before a opens b shows of it %v", got)
	}
	a.Open()
	b.Open() // none of b's records is written again
	exchange(a, b)
	check("in the end", "a/a1", "a/node")
	if a.Digest().Sum() != b.Digest().Sum() {
		t.Error("the digests differ")
	}
}

// TestMemoryIsWhatIsShown checks that a restored table has exactly the old table's records of other owners.
func TestMemoryIsWhatIsShown(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, rapid.IntRange(2, 4).Draw(t, "nodes"))
		t.Repeat(w.actions(false))
		_, old := w.table(t)
		next := reborn(t, old)
		for _, owner := range old.Owners() {
			if o := old.owners[owner]; owner != old.Self() && o.done == 0 {
				continue // it writes its own records again
			}
			if a, b := old.View().Owner(owner), next.View().Owner(owner); !sameRecords(a, b) {
				t.Fatalf("%s knew of %s\n%v\nand remembers\n%v", old.Self(), owner, a, b)
			}
		}
	})
}

// If all other nodes restart while a daemon is stopped, only their snapshots have the records of its tasks.
func TestSnapshotKeepsUnreachableOwnersAsDown(t *testing.T) {
	old, dead, live := New("a", 1), New("b", 1), New("c", 1)
	for _, other := range []*Table{dead, live} {
		other.Set("t1", val("web", "n1"))
		sets, _ := other.SetsFor(other.PeerLacks(nil, true), 1<<20)
		old.MergeSets(sets)
	}
	old.SetDown("b")
	v := reborn(t, reborn(t, old)).View()
	if !slices.Equal(keys(v.All()), []string{"b/t1", "c/t1"}) || !v.Down("b") || v.Down("c") {
		t.Errorf("after two restarts, the table has %v; down: b %t, c %t", v.All(), v.Down("b"), v.Down("c"))
	}
}

// After a node's disk was restored from an old copy, the table's epoch is ahead of the daemon's count of its starts.
func TestRestoreNeverReusesAnEpoch(t *testing.T) {
	old := New("a", 5)
	old.Set(NodeKey, val(""))
	for start, want := range map[uint64]uint64{3: 6, 5: 6, 6: 6, 8: 8} {
		next := New("a", start)
		next.Hold()
		if err := next.Restore(old.Snapshot()); err != nil {
			t.Fatal(err)
		}
		if got := next.Set(NodeKey, val("")).At(); got != (Position{want, 1}) {
			t.Errorf("the first write of start %d is %v, want epoch %d", start, got, want)
		}
	}
}

func TestDamagedMemoryIsRefused(t *testing.T) {
	tab := New("a", 1)
	tab.Set("t1", val("web", "n1"))
	good := tab.Snapshot()
	for name, bad := range map[string][]byte{
		"empty": nil, "short": good[:len(good)-1], "other": []byte("something else"),
		"changed": append(slices.Clone(good[:len(good)-1]), good[len(good)-1]^1),
	} {
		fresh := New("a", 2)
		if err := fresh.Restore(bad); !errors.Is(err, errSnapshot) || len(fresh.View().All()) != 0 {
			t.Errorf("%s: %v, shows %v", name, err, fresh.View().All())
		}
	}
}

func FuzzRemember(f *testing.F) {
	tab := New("a", 1)
	tab.Set("t1", val("web", "n1"))
	f.Add(tab.Snapshot())
	f.Fuzz(func(t *testing.T, b []byte) {
		next := New("a", 2)
		next.Hold()
		if next.Restore(b) == nil {
			reborn(t, next)
		}
	})
}
