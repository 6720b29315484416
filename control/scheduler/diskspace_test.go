package scheduler

import (
	"testing"

	"shoal/control/api"
	"shoal/control/api/problem"
)

func TestNodeWithFullDiskIsTheLastResort(t *testing.T) {
	full := func(n *api.Node) { n.Capabilities.Conditions = problem.Conditions(problem.DiskNearlyFull, "full") }
	older := func(n *api.Node) { n.Capabilities.Messages = []string{"disk nearly full: the file system that"} }
	busy := func(n *api.Node) { n.Busy = true }
	nodes := []*api.Node{testNode("a", full, busy), testNode("b", older), testNode("c", busy), testNode("d")}
	for i, want := range nodes {
		if got := run(nodes[:i+1], testTask("t", "web"))["t"]; got != want.ID {
			t.Errorf("the task is on %q, want %q", got, want.ID)
		}
	}
}
