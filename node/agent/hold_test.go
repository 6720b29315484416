package agent_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

// activator records holds for a service with a fixed number of backends.
type activator struct {
	*journal
	backends int
	listens  *atomic.Bool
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
func (a activator) Listens(string) bool                   { return a.listens.Load() }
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
			n.activator = activator{journal: &n.journal, backends: tt.backends}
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
				n.activator = activator{journal: &n.journal}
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

func TestTaskWithoutKnownPortsHoldsUntilItListens(t *testing.T) {
	for _, event := range []string{"listens", "daemon restart", "never listens"} {
		t.Run(event, func(t *testing.T) {
			n := newNode(t)
			var listens atomic.Bool
			n.activator = activator{&n.journal, 1, &listens}
			n.restart()
			next := task("t1", "web", swarm.TaskStateReady)
			next.Ports, next.ServiceLabels = nil, map[string]string{labels.ReadyTimeout: "1m"}
			if event == "never listens" {
				next.ServiceLabels[labels.ReadyTimeout] = "1s"
			}
			n.assign(true, next)
			n.untilState("t1", swarm.TaskStateReady)
			n.assign(true, withDesired(next, swarm.TaskStateRunning))
			n.untilState("t1", swarm.TaskStateRunning)
			if event != "never listens" && n.count("release t1") > 0 {
				t.Fatal("connections continue before the task listens")
			}
			if event == "daemon restart" {
				n.restart()
			}
			listens.Store(event != "never listens")
			n.until("the release", func() bool { return n.count("release t1") > 0 })
		})
	}
}

func TestHoldContinuesAfterDaemonRestart(t *testing.T) {
	for _, state := range []swarm.TaskState{swarm.TaskStateReady, swarm.TaskStateStarting} {
		t.Run(string(state), func(t *testing.T) {
			n := newNode(t)
			n.activator = activator{journal: &n.journal, backends: 1}
			n.network.deaf["t1"] = true
			n.restart()
			next := task("t1", "web", swarm.TaskStateReady)
			next.ServiceLabels = map[string]string{labels.ReadyTimeout: "1h"}
			n.assign(true, next)
			n.untilState("t1", swarm.TaskStateReady)
			if state == swarm.TaskStateStarting {
				n.assign(true, withDesired(next, swarm.TaskStateRunning))
				n.until("a probe", func() bool {
					n.network.mu.Lock()
					defer n.network.mu.Unlock()
					return len(n.network.asked) > 0
				})
			}
			n.activator = activator{journal: &n.journal} // the old task has stopped
			n.restart()
			n.until("the second hold", func() bool { return n.count("publish t1 holding") == 2 })
		})
	}
}
