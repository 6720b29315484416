package overview

import (
	"slices"
	"testing"
)

func TestSortListsCausesFirst(t *testing.T) {
	want := []Kind{
		KindManagers, KindNodeDown, KindNode, KindUpdatePaused, KindCrashing, KindUnreachable, KindUnplaced, KindDrain,
		KindScaling, KindWaiting,
	}
	var problems []Problem
	for _, kind := range slices.Backward(want) {
		problems = append(problems, Problem{Kind: kind, Severity: Error})
	}
	Sort(problems)
	for i, p := range problems {
		if p.Kind != want[i] {
			t.Errorf("problem %d has the kind %s, want %s", i, p.Kind, want[i])
		}
	}
}
