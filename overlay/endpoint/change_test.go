package endpoint

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// TestChanges changes a table in any way. The changes between two views must lead from the records of one to those of
// the other, name each record once, and leave out what is the same.
func TestChanges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		reader := New("a", 1)
		owners := []*Table{reader, New("b", 1), New("c", 1)}
		views := []*View{reader.View()}
		for range rapid.IntRange(1, 20).Draw(t, "steps") {
			switch o := rapid.SampledFrom(owners).Draw(t, "owner"); rapid.IntRange(0, 5).Draw(t, "what") {
			case 0:
				reader.SetDown(rapid.SliceOfDistinct(
					rapid.SampledFrom([]string{"b", "c", "d"}), rapid.ID).Draw(t, "down")...)
			case 1:
				if r, ok := o.Remove(drawTask(t)); ok && o != reader {
					reader.Merge(Delta{Records: []Record{r}})
				}
			case 2:
				views = append(views, reader.View())
			case 3:
				reader.Forget("c")
			default:
				r := o.Set(drawTask(t), val(drawTask(t)))
				reader.Merge(Delta{Records: []Record{r}})
			}
		}
		now := reader.View()
		for id, o := range reader.owners {
			if want := newOwnerView(o.shown(), nil).records; !slices.Equal(now.recordsOf(id), want) {
				t.Fatalf("the updated view of %s has %v, but a new view has %v", id, now.recordsOf(id), want)
			}
		}
		before := rapid.SampledFrom(views).Draw(t, "before")
		checkChanges(t, before, now)
	})
}

func drawTask(t *rapid.T) string { return fmt.Sprint("t", rapid.IntRange(1, 5).Draw(t, "key")) }

func checkChanges(t *rapid.T, before, now *View) {
	records := before.Records()
	for _, c := range now.Changes(before) {
		if c.Before == c.After && now.Down(c.Before.Owner) == before.Down(c.Before.Owner) {
			t.Fatalf("%v did not change", c.Before)
		}
		if c.Before != nil {
			at := slices.Index(records, c.Before)
			if at < 0 {
				t.Fatalf("%v was not there, or is changed twice", c.Before)
			}
			records = slices.Delete(records, at, at+1)
		}
		if c.After != nil {
			records = append(records, c.After)
		}
	}
	want := now.Records()
	missing := func(r *Record) bool { return !slices.Contains(records, r) }
	if len(records) != len(want) || slices.ContainsFunc(want, missing) {
		t.Fatalf("the changes lead to %d records instead of %d", len(records), len(want))
	}
}
