package leader

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/localvolumes"
)

func withPublishedPort(spec swarm.ServiceSpec) swarm.ServiceSpec {
	spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80}}}
	return spec
}

// beginHandover moves the only replica of db from n1 to n2, until the replacement task is assigned. The policy stay
// uses a volume move, and the policy move uses a drain.
func beginHandover(t *testing.T, policy string) (m *diskModel, old, next *api.Task) {
	m = newDiskModel(t, 2)
	m.strict = policy == "stay"
	spec := withPublishedPort(volumeSpec("db", 1, policy, "data"))
	spec.TaskTemplate.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{NanoCPUs: 40e9}}
	old = m.running(m.deploy(spec))[0]
	if !m.strict {
		m.setAvailability("n1", swarm.NodeAvailabilityDrain)
	} else if err := m.startMove("data", "n2"); err != nil {
		t.Fatal(err)
	}
	m.act("n2")
	m.plan()
	tasks := m.view().TasksByNode("n2")
	if !slices.ContainsFunc(tasks, orchestrate.TakesOver) || !m.view().Task(old.ID).ShouldRun() {
		t.Fatalf("%s: the old task does not wait for a replacement:\n%s", policy, m.dump(m.db()))
	}
	return m, old, tasks[0]
}

func TestOnlyReplicaStopsAfterItsReplacementIsPrepared(t *testing.T) {
	for _, policy := range []string{"stay", "move"} {
		for _, event := range []string{"prepared", "slow", "rejected"} {
			m, old, next := beginHandover(t, policy)
			switch event {
			case "prepared":
				m.act("n2")
			case "slow":
				m.now = m.now.Add(time.Minute)
			case "rejected":
				m.report(next, swarm.TaskStateRejected)
			}
			m.plan()
			if m.view().Task(old.ID).ShouldRun() || m.view().Task(next.ID).DesiredState == swarm.TaskStateRunning {
				t.Fatalf("%s, %s: the old task does not stop first:\n%s", policy, event, m.dump(m.db()))
			}
			m.rest()
			m.mustRun(m.db(), 1)
			if got := m.running(m.db())[0]; got.NodeID != "n2" || (got.ID == next.ID) == (event == "rejected") {
				t.Errorf("%s, %s: the wrong task runs:\n%s", policy, event, m.dump(m.db()))
			}
		}
	}
}

func TestAbortedMoveNeverStartsThePreparedTask(t *testing.T) {
	for steps := range 3 {
		m, _, _ := beginHandover(t, "stay")
		for _, nodeID := range []string{"n2", "n1"}[:steps] {
			m.act(nodeID)
			m.plan()
		}
		m.commit(api.Update(localvolumes.FindMove(m.view(), "data", "n1").Aborted("canceled")))
		m.rest()
		if got := m.running(m.db()); len(got) != 1 || got[0].NodeID != "n1" {
			t.Errorf("after %d steps, the task is not on the source:\n%s", steps, m.dump(m.db()))
		}
	}
}
