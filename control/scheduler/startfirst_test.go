package scheduler

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// A start-first update must not gather the replicas on the nodes that run the fewest other tasks.
func TestStartFirstUpdateKeepsTheSpread(t *testing.T) {
	for _, tt := range []struct {
		name        string
		nodes       []string
		old         []string // the node of each slot
		parallelism int
		want        string
	}{
		{"one replica per node", []string{"busy", "idle"}, []string{"busy", "idle"}, 1, "[busy idle]"},
		{"in the other order", []string{"busy", "idle"}, []string{"idle", "busy"}, 1, "[busy idle]"},
		{"an uneven service", []string{"busy", "idle"}, []string{"idle", "idle"}, 1, "[busy idle]"},
		{"two at a time", []string{"a", "b", "busy"}, []string{"busy", "a", "b"}, 2, "[a b busy]"},
		{"a single replica prefers another node", []string{"busy", "idle"}, []string{"idle"}, 1, "[busy]"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newScheduler()
			for _, id := range tt.nodes {
				s.SetNode(testNode(id))
			}
			for i := range 5 {
				s.SetTask(testTask(fmt.Sprint("other", i), fmt.Sprint("other", i), on("busy", swarm.TaskStateRunning)))
			}
			inSlot := func(i int, created time.Time) func(*api.Task) {
				return func(t *api.Task) { t.Slot, t.CreatedAt = i+1, created }
			}
			for i, node := range tt.old {
				s.SetTask(testTask(fmt.Sprint("old", i), "web", on(node, swarm.TaskStateRunning), inSlot(i, noon)))
			}
			var got []string
			for i := range tt.old {
				s.SetTask(testTask(fmt.Sprint("new", i), "web", inSlot(i, noon.Add(time.Hour))))
				for _, op := range s.Plan(noon) {
					got = append(got, op.Object.(*api.Task).NodeID)
				}
				s.DropTask(fmt.Sprint("old", i+1-tt.parallelism))
			}
			slices.Sort(got)
			if fmt.Sprint(got) != tt.want {
				t.Errorf("the new tasks run on %v, want %s", got, tt.want)
			}
		})
	}
}
