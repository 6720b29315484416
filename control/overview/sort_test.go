package overview

import (
	"slices"
	"testing"

	"shoal/control/api/problem"
)

func TestSortListsCausesFirst(t *testing.T) {
	want := []problem.Kind{
		problem.KindManagers, problem.KindNodeDown, problem.KindNode, problem.KindUpdatePaused, problem.KindCrashing,
		problem.KindUnreachable, problem.KindUnplaced, problem.KindDrain, problem.KindScaling, problem.KindWaiting,
	}
	var problems []Problem
	for _, kind := range slices.Backward(want) {
		problems = append(problems, Problem{Kind: kind, Severity: problem.Error})
	}
	Sort(problems)
	for i, p := range problems {
		if p.Kind != want[i] {
			t.Errorf("problem %d has the kind %s, want %s", i, p.Kind, want[i])
		}
	}
}
