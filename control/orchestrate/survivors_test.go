package orchestrate_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/orchestratetest"
)

// A task that is deleted or orphaned loses its addresses, which the allocator then assigns to other tasks.
func TestSurvivorsKeepTheirAddresses(t *testing.T) {
	for _, survives := range []bool{true, false} {
		st := orchestratetest.New(1)
		task := orchestrate.NewTask(st.Now, "task", st.S, 1, "n1")
		task.Status.State = swarm.TaskStateRunning
		st.TaskMap[task.ID] = task
		container := orchestrate.Clone(task)
		container.ID, container.ServiceID, container.Spec.Runtime = "container", "", swarm.RuntimeNetworkAttachment
		n := st.NodeMap["n1"]
		n.Status.State, n.DownSince = swarm.NodeStateDown, st.Now.Add(-48*time.Hour)
		if survives {
			n.Survivors = []string{"container", "task"}
		}
		if ops := orchestrate.PlanHistory(st.Now, st, st.S.ID).Ops; (len(ops) == 0) != survives {
			t.Errorf("survives: %t, operations for the task: %+v", survives, ops)
		}
		if ops := orchestrate.PlanStandalone(st, []*api.Task{container}).Ops; (len(ops) == 0) != survives {
			t.Errorf("survives: %t, operations for the container: %+v", survives, ops)
		}
	}
}
