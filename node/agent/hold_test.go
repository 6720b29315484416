package agent_test

import (
	"context"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// activator records holds for a service with a fixed number of backends.
type activator struct {
	*journal
	backends int
}

func (a activator) Hold(_ context.Context, id string, until time.Time) error {
	a.add("hold %s, bounded: %t", id, !until.IsZero())
	return nil
}

func (a activator) Release(_ context.Context, id string) error {
	a.add("release %s", id)
	return nil
}

func (a activator) Backends(string) int                   { return a.backends }
func (activator) Forget(string)                           {}
func (activator) AwaitCall(context.Context, string) error { return nil }

func TestOnlyThePlannedReplacementOfTheLastTaskHolds(t *testing.T) {
	for name, tt := range map[string]struct {
		backends, holds  int
		crashed, restart bool
	}{
		"last task":       {backends: 1, holds: 1},
		"daemon restart":  {backends: 1, holds: 1, restart: true},
		"service is down": {backends: 0},
		"other replicas":  {backends: 2},
		"restart delay":   {backends: 1, crashed: true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.activator = activator{&n.journal, tt.backends}
			n.restart()
			next := task("t1", "web", swarm.TaskStateReady)
			if tt.crashed {
				next.StartAfter = time.Now()
			}
			n.assign(true, next)
			n.untilState("t1", swarm.TaskStateReady)
			if got := n.count("publish t1 holding"); got != tt.holds {
				t.Fatalf("the task published %d holds, want %d", got, tt.holds)
			}
			if tt.restart {
				n.activator = activator{&n.journal, 0}
				n.restart()
			}
			n.assign(true, withDesired(next, swarm.TaskStateRunning))
			n.untilState("t1", swarm.TaskStateRunning)
			if tt.holds > 0 {
				n.inOrder("hold t1, bounded: true", "publish t1 holding", "settle t1", "release t1", "publish t1 ready")
			}
		})
	}
}
