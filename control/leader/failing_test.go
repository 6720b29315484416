package leader

import (
	"fmt"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// runFailing advances the cluster in steps of one second. A task for which fails returns true ends in that step.
func (m *model) runFailing(d time.Duration, fails func(*api.Task) bool) (failures int) {
	for end := m.now.Add(d); m.now.Before(end); m.now = m.now.Add(time.Second) {
		for moved := true; moved; {
			m.plan()
			moved = false
			for _, t := range m.view().Tasks() {
				if t.NodeID != "" && t.Alive() && t.ShouldRun() && fails(t) {
					m.report(t, swarm.TaskStateFailed)
					failures, moved = failures+1, true
				}
			}
			moved = m.obey() || moved
		}
	}
	return failures
}

// exitsAfter returns a condition for tasks on the node that have run for the duration.
func (m *model) exitsAfter(nodeID string, d time.Duration) func(*api.Task) bool {
	return func(t *api.Task) bool {
		return t.NodeID == nodeID && t.Status.State == swarm.TaskStateRunning && m.now.Sub(t.StartedAt) >= d
	}
}

// TestFailedMovesKeepTheOldTask covers both causes of a move, and a failure at each moment of the monitoring period.
func TestFailedMovesKeepTheOldTask(t *testing.T) {
	for _, drain := range []bool{false, true} {
		for after := time.Duration(0); after < 5*time.Second; after += time.Second {
			m := newModel(t, 3)
			id := returnNode(m, replicatedSpec("web", 6))[0]
			before := m.running(id)
			if drain {
				m.setAvailability("n1", swarm.NodeAvailabilityDrain)
				m.setAvailability("n2", swarm.NodeAvailabilityPause)
			}

			failures := m.runFailing(2*settleTime, m.exitsAfter("n3", after))
			for _, old := range before {
				if now := m.view().Task(old.ID); now == nil || !now.ShouldRun() {
					t.Fatalf("drain %v, exit after %s: task %s has stopped:\n%s", drain, after, old.ID, m.dump(id))
				}
			}
			if failures == 0 || !drain && failures > 2 {
				t.Errorf("drain %v, exit after %s: %d moves have failed", drain, after, failures)
			}
		}
	}
}

// TestSchedulerAvoidsAFailingNode must hold for every size of the task history.
func TestSchedulerAvoidsAFailingNode(t *testing.T) {
	for _, history := range []int64{0, 1, api.DefaultTaskHistory, 20} {
		for _, data := range []bool{false, true} {
			t.Run(fmt.Sprintf("history=%d/data=%v", history, data), func(t *testing.T) {
				m, spec := newModel(t, 2), replicatedSpec("web", 1)
				cluster := m.view().Cluster().Copy()
				cluster.Spec.Orchestration.TaskHistoryRetentionLimit = &history
				m.commit(api.Update(cluster))
				if data {
					withMount(dataMount)(&spec)
				}
				id := m.create(spec)
				m.settle(time.Minute)
				bad := m.running(id)[0].NodeID
				failures := m.runFailing(2*time.Minute, m.exitsAfter(bad, time.Second))
				if avoided, want := failures == 5, !data || history > api.DefaultTaskHistory; avoided != want {
					t.Errorf("%d failures on %s, and the node should be avoided: %v", failures, bad, want)
				}
			})
		}
	}
}

func TestFailedUpdateOfAServiceAtZero(t *testing.T) {
	for action, want := range map[swarm.FailureAction]swarm.UpdateState{
		swarm.UpdateFailureActionPause:    swarm.UpdateStatePaused,
		swarm.UpdateFailureActionRollback: swarm.UpdateStateRollbackCompleted,
	} {
		m, id := sleeper(t) // fails the test whenever clients have no task
		m.autoscale(id, 0)
		m.settle(time.Minute)
		missing := func(t *api.Task) bool { return t.Spec.ContainerSpec.Image == "missing" }
		m.update(id, func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ContainerSpec.Image = "missing"
			s.UpdateConfig = &swarm.UpdateConfig{FailureAction: action}
		})
		check := func(when string) {
			t.Helper()
			failures, standbys := m.runFailing(time.Minute, missing), m.standbys(id)
			if got := m.view().Service(id).UpdateStatus.State; got != want || failures > 1 || len(standbys) != 1 ||
				missing(standbys[0]) {
				t.Fatalf("%s, %s: the update is %s after %d failures:\n%s", action, when, got, failures, m.dump(id))
			}
		}
		check("after the update")
		m.setAvailability(m.standbys(id)[0].NodeID, swarm.NodeAvailabilityDrain)
		check("after a drain")
		m.call(m.standbys(id)[0])
		m.runFailing(time.Minute, missing)
		m.mustRun(id, 1)
		m.autoscale(id, 0)
		check("after waking up once")
	}
}
