package soak

import (
	"errors"
	"reflect"
	"slices"
	"testing"
	"time"
)

func firstSteps(seed uint64, withFaults bool, n int) (steps []Step) {
	for s := range Generate(seed, withFaults) {
		if steps = append(steps, s); len(steps) == n {
			break
		}
	}
	return steps
}

func TestGeneratedStepsCoverTheTablesAndCanBeRepeated(t *testing.T) {
	steps := firstSteps(1, true, 200)
	parsed, err := ParseSteps(FormatSteps(firstSteps(1, true, 200)))
	if err != nil || !reflect.DeepEqual(parsed, steps) {
		t.Fatalf("the printed steps are %v (%v), want %v", parsed, err, steps)
	}
	for _, name := range append(sortedKeys(operations), sortedKeys(faults)...) {
		if !slices.ContainsFunc(steps, func(s Step) bool { return s.Fault == name || s.Operation == name }) {
			t.Errorf("no step has %s", name)
		}
	}
	for _, s := range firstSteps(1, false, 200) {
		if s.Fault != "" || operations[s.Operation].restarts {
			t.Errorf("a run without faults has the step %s", s)
		}
	}
}

// riskiestSteps are the steps in which a mistake loses data or the cluster. The list is fixed, so that a slow machine
// tests as much as a fast one. The seeds select short faults: 55 on the database's host, and 16 and 53 on the
// leader.
const riskiestSteps = "deploy:1,rollback:16,move-volume:1,power-cut+move-volume:55,kill-daemon+drain:53," +
	"partition+deploy:16,edit-project:1,restore-snapshot:1,undo-upgrade:1,power-cut-all:53,recover-quorum:1," +
	"removed-returns:1,clone:2,lossy-edit:1,lose-database:1"

func TestRiskiestStepsAreValid(t *testing.T) {
	if _, err := ParseSteps(riskiestSteps); err != nil {
		t.Error(err)
	}
}

func TestInvalidStepsAreRejected(t *testing.T) {
	for _, text := range []string{"", "drain", "drain:x", "dran:1", "drain+scale:1", "drain:1,"} {
		if steps, err := ParseSteps(text); err == nil {
			t.Errorf("%q became %v", text, steps)
		}
	}
}

func TestShrinkKeepsOnlyTheCause(t *testing.T) {
	steps := firstSteps(1, false, 40)
	steps[7], steps[39] = Step{"freeze", "drain", 1}, Step{"partition", "scale", 2}
	got := Shrink(steps, func(steps []Step) bool {
		return slices.ContainsFunc(steps, func(s Step) bool { return s.Fault == "freeze" }) &&
			steps[len(steps)-1].Operation == "scale"
	})
	if text := FormatSteps(got); text != "freeze:1,scale:2" {
		t.Errorf("got %s", text)
	}
}

func TestFailoverMayLoseOnlyLaterWrites(t *testing.T) {
	for value, correct := range []bool{false, false, true, true, false} {
		var h history
		write := func() error { return h.perform(true, func(value uint64) (uint64, error) { return value, nil }) }
		err := errors.Join(write(), write())
		copied := time.Now().Add(time.Nanosecond)
		if err = errors.Join(err, write(), h.failOver(copied, uint64(value))); (err == nil) != correct {
			t.Errorf("the value %d: %v", value, err)
		}
	}
}

// TestHistory uses sequential accesses. w is a write, f a write without a response, and a digit a read of that value.
func TestHistory(t *testing.T) {
	for accesses, linearizable := range map[string]bool{
		"w1w2|2": true, "wf1|2": true, "wf2w3": true, "wfw3|2": true,
		"ww1": false, "ww2|1": false, "w0": false, "w7": false, "wf2w2": false, "wf21": false,
	} {
		var h history
		var err error
		for _, a := range accesses + "|" {
			if a == '|' {
				err = errors.Join(err, h.check())
				continue
			}
			_ = h.perform(a == 'w' || a == 'f', func(value uint64) (uint64, error) { // the history has the result
				if a == 'f' {
					return 0, errors.New("no response")
				}
				return max(value, uint64(a-'0')%uint64('w'-'0')), nil
			})
		}
		if (err == nil) != linearizable {
			t.Errorf("%s: %v", accesses, err)
		}
	}
}
