package overview

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

func TestNodeFailuresAreNotCrashes(t *testing.T) {
	byNode := func(t *api.Task) { t.Observed.NodeFailure = true }
	checkServices(t, []serviceCase{
		{"two power cuts", func(w *world) {
			byNode(w.crashed(1, 200, 100))
			byNode(w.crashed(1, 99, 10))
			w.runs(1, 9)
		}, ""},
		{"a power cut does not hide a crash loop", func(w *world) {
			w.crashed(1, 40, 39)
			w.crashed(1, 30, 29)
			byNode(w.crashed(1, 20, 19))
			w.prepared(1, 2)
		}, "error crashing for 39s: web keeps failing: exit 1 [t2]"},
		{"the restart condition is none", func(w *world) {
			w.restarts(swarm.RestartPolicyConditionNone)
			byNode(w.crashed(1, 200, 100))
		}, "error crashing for 1m40s: web failed and will not be restarted: …"},
		{"containerd stays down", func(w *world) {
			byNode(w.task(1, swarm.TaskStateRejected, 9, "containerd is not responding"))
			w.task(1, swarm.TaskStatePreparing, 8, "")
		}, "error waiting for 9s: web cannot start because of a node failure: containerd is not responding [t1 h1]"},
		{"containerd is back", func(w *world) {
			byNode(w.task(1, swarm.TaskStateRejected, 9, "containerd is not responding"))
			w.runs(1, 8)
		}, ""},
		{"a crash after a reverted update", func(w *world) {
			w.restarts(swarm.RestartPolicyConditionNone)
			w.crashed(1, 9000, 5)
			old(w.task(1, swarm.TaskStateRejected, 5000, "no image"))
		}, "error crashing for 5s: web failed and will not be restarted: exit 1 …"},
	})
}
