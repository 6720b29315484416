package endpoint

import (
	"encoding/hex"
	"fmt"
	"net"
	"runtime"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// tableWith returns a table that has the records of one other owner, and that owner's table.
func tableWith(t *testing.T, records int, signed bool) (reader, owner *Table) {
	reader, owner = New("a", 1), New("b", 1)
	value := val("web", "net")
	value.ContainerID = strings.Repeat("c0", 32)
	for i := range records {
		owner.Set(fmt.Sprint("task", i), value)
	}
	if signed { // only the last state, because signing is slow
		owner.Sign(keyOf("b"))
		owner.Set("task0", val("db"))
		reader.Trust(publicKeys("b"))
	}
	sets, _ := owner.SetsFor([]PullRequest{{Owner: "b"}}, 1<<30)
	if _, refused := reader.MergeSets(sets); len(refused) > 0 {
		t.Fatal(refused)
	}
	return reader, owner
}

// TestCostOfOneChange: for each unchanged record of the owner, a change copies one pointer into the next view. The
// signature also needs the record's sequence number and hash.
func TestCostOfOneChange(t *testing.T) {
	const records, changes = 2000, 20
	for signed, bytesPerRecord := range map[bool]uint64{false: 12, true: 56} {
		reader, owner := tableWith(t, records, signed)
		var deltas []Delta
		for i := range changes {
			d, _ := owner.SignedDelta([]Record{owner.Set("task7", val(fmt.Sprint("web", i)))})
			deltas = append(deltas, d)
		}
		view := reader.View()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for _, d := range deltas {
			reader.Merge(d)
			next := reader.View()
			if got := next.Changes(view); len(got) != 1 {
				t.Fatalf("signed %v: %d records changed, want 1", signed, len(got))
			}
			view = next
		}
		runtime.ReadMemStats(&after)
		if got := (after.TotalAlloc - before.TotalAlloc) / changes; got > records*bytesPerRecord {
			t.Errorf("signed %v: a change allocates %d bytes, want at most %d", signed, got, records*bytesPerRecord)
		}
	}
}

func TestSnapshotDoesNotAllocatePerRecord(t *testing.T) {
	reader, _ := tableWith(t, 2000, true)
	if got := testing.AllocsPerRun(2, func() { reader.Snapshot() }); got > 100 {
		t.Errorf("a snapshot of 2,000 records takes %v allocations", got)
	}
}

// TestPackedTexts compares the encoding with the standard library's parsers. All versions must encode alike, because
// nodes compare hashes of the encoded records.
func TestPackedTexts(t *testing.T) {
	texts := rapid.OneOf(rapid.StringMatching(`[0-9a-f]{0,6}`), rapid.StringMatching(`[09afAg:]{0,6}`),
		rapid.StringMatching(`([0-9a-f]{2}:){4}[0-9a-fA:]{2}[:-][0-9a-fg]{1,3}`))
	rapid.Check(t, func(t *rapid.T) {
		s := texts.Draw(t, "text")
		packed, mac := appendString([]byte{0}, s), appendString([]byte{0}, s)
		if raw, err := hex.DecodeString(s); err == nil && s != "" && hex.EncodeToString(raw) == s {
			packed = appendString([]byte{1}, string(raw))
		}
		if raw, err := net.ParseMAC(s); err == nil && len(raw) == 6 && raw.String() == s {
			mac = append([]byte{1}, raw...)
		}
		if got := appendPacked(make([]byte, 0, 32), s); string(got) != string(packed) {
			t.Errorf("appendPacked returns %x, want %x", got, packed)
		}
		if got := appendMAC(make([]byte, 0, 32), s); string(got) != string(mac) {
			t.Errorf("appendMAC returns %x, want %x", got, mac)
		}
	})
}
