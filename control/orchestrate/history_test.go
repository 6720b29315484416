package orchestrate_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/orchestratetest"
)

func TestHistory(t *testing.T) {
	past := func(s *state, count int) {
		for i := range count {
			s.Task(fmt.Sprint("old", i), 1, "n1", failed, time.Hour*time.Duration(i+1)).DesiredState = shutdown
		}
	}
	keep := func(s *state, n int64) { s.C.Spec.Orchestration.TaskHistoryRetentionLimit = &n }
	rows := []struct {
		name  string
		given func(*state)
		want  []string
	}{
		{"five with the live one", func(s *state) {
			s.Task("live", 1, "n1", running, time.Minute)
			past(s, 6)
		}, []string{"delete old4", "delete old5"}},
		{"the limit is the cluster's", func(s *state) { past(s, 3); keep(s, 2) }, []string{"delete old2"}},
		{"negative keeps all", func(s *state) { past(s, 9); keep(s, -1) }, []string{}},
		{"zero keeps what says that the slot exists", func(s *state) { past(s, 2); keep(s, 0) },
			[]string{"delete old1"}},
		{"attempts must be countable", func(s *state) {
			seven := uint64(7)
			s.S.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{MaxAttempts: &seven}
			past(s, 9)
		}, []string{"delete old8"}},
		{"what has not stopped stays", func(s *state) {
			past(s, 2)
			keep(s, 1)
			s.TaskMap["old1"].Status.State = running
		}, []string{}},
		{"removed and stopped", func(s *state) { s.Task("a", 1, "n1", shutdown, 0).DesiredState = going },
			[]string{"delete a"}},
		{"removed but running", func(s *state) { s.Task("a", 1, "n1", running, 0).DesiredState = going }, []string{}},
		{"removed and never placed",
			func(s *state) { s.Task("a", 1, "", swarm.TaskStatePending, 0).DesiredState = going },
			[]string{"delete a"}},
		{"removed on a dead node", func(s *state) {
			s.Task("a", 1, "n1", running, 0).DesiredState = going
			s.NodeMap["n1"].Status.State = swarm.NodeStateDown
		}, []string{"delete a"}},
		{"the service is gone", func(s *state) {
			s.Task("a", 1, "n1", running, 0)
			s.Task("b", 2, "n1", failed, 0)
			s.S = nil
		}, []string{"delete b", "remove a"}},
		{"the node is gone", func(s *state) {
			s.Task("a", 1, "n9", running, 0).DesiredState = shutdown
		}, []string{"orphan a"}},
		{"the node is dead for a day", func(s *state) {
			s.Task("a", 1, "n1", running, 0).DesiredState = shutdown
			s.NodeMap["n1"].Status.State, s.NodeMap["n1"].DownSince = swarm.NodeStateDown, s.Now.Add(-24*time.Hour)
		}, []string{"orphan a"}},
		{"the node is dead for an hour", func(s *state) {
			s.Task("a", 1, "n1", running, 0).DesiredState = shutdown
			s.NodeMap["n1"].Status.State, s.NodeMap["n1"].DownSince = swarm.NodeStateDown, s.Now.Add(-time.Hour)
		}, []string{}},
	}
	for _, r := range rows {
		s := orchestratetest.New(1)
		r.given(s)
		p := orchestrate.PlanHistory(s.Now, s, "s")
		if got := orchestratetest.Words(p); !slices.Equal(got, r.want) {
			t.Errorf("%s: %v, want %v", r.name, got, r.want)
		}
		s.Do(p)
		if again := orchestrate.PlanHistory(s.Now, s, "s"); len(again.Ops) != 0 {
			t.Errorf("%s: then %v", r.name, orchestratetest.Words(again))
		}
	}
}

func task(node string, desired, state swarm.TaskState) *api.Task {
	t := &api.Task{}
	t.ID, t.NodeID, t.DesiredState, t.Status.State = "t", node, desired, state
	t.Spec.Runtime = swarm.RuntimeNetworkAttachment
	return t
}

func TestStandalone(t *testing.T) {
	const running = swarm.TaskStateRunning
	for name, test := range map[string]struct {
		task *api.Task
		gone bool
	}{
		"runs":                    {task("n1", running, running), false},
		"waits for an address":    {task("n1", running, swarm.TaskStateNew), false},
		"ended well":              {task("n1", running, swarm.TaskStateComplete), true},
		"failed":                  {task("n1", running, swarm.TaskStateFailed), true},
		"was refused by its node": {task("n1", running, swarm.TaskStateRejected), true},
		"on a node that is down":  {task("down", running, running), true},
		"on a node that is gone":  {task("nowhere", running, running), true},
	} {
		st := orchestratetest.New(1)
		down := &api.Node{}
		down.ID, down.Status.State = "down", swarm.NodeStateDown
		st.NodeMap["down"] = down
		ops := orchestrate.PlanStandalone(st, []*api.Task{test.task}).Ops
		if gone := len(ops) == 1 && ops[0].Action == api.ActionDelete; gone != test.gone || len(ops) > 1 {
			t.Errorf("%s: %+v", name, ops)
		}
	}
	ofService := task("nowhere", running, swarm.TaskStateFailed)
	ofService.Spec.Runtime = ""
	if ops := orchestrate.PlanStandalone(orchestratetest.New(1), []*api.Task{ofService}).Ops; len(ops) != 0 {
		t.Errorf("a service's task: %+v", ops)
	}
}
