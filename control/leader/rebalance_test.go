package leader

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

func isMove(t *api.Task) bool { return t.Move.Replaces != "" }

// movesTo counts the replacement tasks that moves have created on a node.
func movesTo(v *store.View, nodeID string) (count int) {
	for _, t := range v.TasksByNode(nodeID) {
		if isMove(t) {
			count++
		}
	}
	return count
}

// emptyNodeAtRest returns a cluster in which n3 has always been available, but has had no task for an hour: a service
// that is now removed occupied it while the other services were scheduled.
func emptyNodeAtRest(t *testing.T) *model {
	m, pinned := newModel(t, 3), replicatedSpec("pinned", 9)
	pinned.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname == n3"}}
	id := m.create(pinned)
	m.settle(time.Hour)
	for _, name := range []string{"a", "b", "c", "d"} {
		m.create(replicatedSpec(name, 1))
	}
	m.settle(time.Hour)
	m.commit(api.Delete(m.view().Service(id)))
	m.settle(time.Hour)
	m.now = m.now.Add(time.Hour)
	m.node("n3", func(n *api.Node) { n.Spec.Labels = map[string]string{"rack": "1"} })
	m.settle(time.Hour)
	m.now = m.now.Add(time.Hour)
	if tasks := m.view().TasksByNode("n3"); len(tasks) > 0 {
		t.Fatalf("n3 has %d tasks, want none", len(tasks))
	}
	return m
}

func TestElectionAtRestMovesNoTask(t *testing.T) {
	m := emptyNodeAtRest(t)
	m.elect()
	m.settle(time.Hour)
	if got := movesTo(m.view(), "n3"); got > 0 {
		t.Errorf("%d tasks moved to n3, want none", got)
	}
}

// runRejecting runs the leader's loop in virtual time. It rejects the proposal that creates the nth task for which
// match returns true, and calls onReject, if set, before the loop learns of the rejection.
func runRejecting(t *testing.T, m *model, nth int, match func(*api.Task) bool, onReject func()) *log {
	t.Helper()
	time.Sleep(time.Until(m.now))
	l, _ := start(t, m, func(ops []api.Op) error {
		if !slices.ContainsFunc(ops, func(op api.Op) bool {
			task, ok := op.Object.(*api.Task)
			return ok && op.Action == api.ActionCreate && match(task)
		}) {
			return nil
		}
		if nth--; nth != 0 {
			return nil
		}
		if onReject != nil {
			onReject()
		}
		return api.Errorf(api.OutOfSequence, "update out of sequence")
	})
	synctest.Wait()
	return l
}

func anyTask(*api.Task) bool { return true }

func TestRejectedProposalStartsNoRebalancing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := emptyNodeAtRest(t)
		l := runRejecting(t, m, 1, anyTask, nil)
		n := m.view().Node("n3").Copy()
		n.Spec.Labels = map[string]string{"rack": "2"}
		s := service("new", 1)
		s.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname == n1"}}
		l.must(t, api.ForceUpdate(n), api.Create(s))
		time.Sleep(2 * settleTime)
		if got := movesTo(m.view(), "n3"); got > 0 || assigned(m.view(), "new") != 1 {
			t.Errorf("%d tasks moved to n3, want none; the new service has:\n%s", got, m.dump("new"))
		}
	})
}

func TestRebalancingContinuesAfterRejectedProposal(t *testing.T) {
	for _, nth := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			m := newModel(t, 3)
			returnNode(m, replicatedSpec("web", 6))
			runRejecting(t, m, nth, isMove, nil)
			time.Sleep(2 * settleTime)
			if got := movesTo(m.view(), "n3"); got != 2 {
				t.Errorf("move %d was rejected: %d tasks moved to n3, want 2", nth, got)
			}
		})
	}
}

// TestNodeReturnsDuringRejectedProposal covers a node change that no reconciler receives from its subscription.
func TestNodeReturnsDuringRejectedProposal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(t, 3)
		returnNode(m, replicatedSpec("web", 6))
		m.kill("n3")
		l := runRejecting(t, m, 1, anyTask, func() {
			n := m.view().Node("n3").Copy()
			n.Status.State, n.DownSince = swarm.NodeStateReady, time.Time{}
			if err := m.store.Commit(m.view().Index()+1, time.Now(), []api.Op{api.ForceUpdate(n)}); err != nil {
				t.Error(err)
			}
		})
		l.must(t, api.Create(service("new", 1)))
		time.Sleep(2 * settleTime)
		if got := movesTo(m.view(), "n3"); got != 2 {
			t.Errorf("%d tasks moved to n3, want 2", got)
		}
	})
}
