package netsync

import "time"

const (
	// During an overload, the syncer waits batchFactor times the duration of a step before it applies further changes,
	// but at most batchMax. The limit is well below the two seconds for which other nodes wait for a confirmation.
	batchFactor, batchMax = 3, time.Second
	// driftFactor is the same for the search for drift, up to paceMax.
	driftFactor = 100
)

// throttle spaces the steps of an overloaded node, so that more changes share a step and the search for drift leaves
// the CPU to them. The pauses follow the node's own steps, so an overloaded peer does not slow down a healthy node.
type throttle struct {
	overloaded func() bool // may be nil
	// steps and fullSteps are the durations of the last two steps. The shorter duration counts, because a single step
	// can be slow on any node, for example when it loads the eBPF programs.
	steps, fullSteps [2]time.Duration
}

func (t *throttle) record(took time.Duration, full bool) {
	t.steps = [2]time.Duration{t.steps[1], took}
	if full {
		t.fullSteps = [2]time.Duration{t.fullSteps[1], took}
	}
}

// batchPause returns the shortest time between two steps.
func (t *throttle) batchPause() time.Duration { return t.pause(t.steps, batchFactor, batchMax) }

// driftPause returns the shortest time between two full steps.
func (t *throttle) driftPause() time.Duration { return t.pause(t.fullSteps, driftFactor, paceMax) }

func (t *throttle) pause(took [2]time.Duration, factor int, limit time.Duration) time.Duration {
	if t.overloaded == nil || !t.overloaded() {
		return 0
	}
	return min(time.Duration(factor)*min(took[0], took[1]), limit)
}
