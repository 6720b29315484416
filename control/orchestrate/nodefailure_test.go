package orchestrate_test

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/orchestratetest"
)

// powerCut ends every task that has reached a state, as its node reports it after a power cut or a containerd outage.
func powerCut(s *state, reached swarm.TaskState) (cut int) {
	for id, task := range s.TaskMap {
		if task.Status.State != reached || task.SpecVersion != s.S.SpecVersion {
			continue
		}
		if reached == running {
			become(s, id, failed)
		} else {
			become(s, id, rejected)
		}
		s.TaskMap[id].Observed.NodeFailure = true
		cut++
	}
	return cut
}

// TestNodeFailuresDoNotFailAnUpdate fails the new tasks three times in each of their states, which is more often than
// the restart policy allows.
func TestNodeFailuresDoNotFailAnUpdate(t *testing.T) {
	for _, order := range []swarm.UpdateOrder{swarm.UpdateOrderStopFirst, swarm.UpdateOrderStartFirst} {
		for _, reached := range []swarm.TaskState{preparing, ready, running} {
			s := orchestratetest.New(2)
			s.S.Spec.UpdateConfig = &swarm.UpdateConfig{
				Parallelism: 1, Order: order, FailureAction: swarm.UpdateFailureActionRollback}
			s.S.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{MaxAttempts: new(uint64(1))}
			live(s, 9)
			s.Change(func(spec *swarm.ServiceSpec) { spec.TaskTemplate.ContainerSpec.Image = "two" })
			cuts := 0
			for i := 0; i < 120 && !ended(s.S); i++ {
				s.Now = s.Now.Add(time.Second)
				live(s, 1)
				if cuts < 3 {
					cuts += powerCut(s, reached)
				}
			}
			if st := s.S.UpdateStatus; st.State != swarm.UpdateStateCompleted || cuts < 3 {
				t.Errorf("%s, %d failures while %s: %+v", order, cuts, reached, st)
			}
			for _, slot := range orchestrate.Slots(s.S, s.TasksByService(s.S.ID)) {
				if task := slot.Running(); task == nil || task.Spec.ContainerSpec.Image != "two" {
					t.Errorf("%s, failures while %s: slot %d runs %+v", order, reached, slot.Number, task)
				}
			}
		}
	}
}

func TestUpdateWaitsForTheReplacementOfAnInterruptedTask(t *testing.T) {
	s := three(swarm.UpdateConfig{Parallelism: 1})
	step(t, s, "start", "new 1 later")
	prepare(t, s, "new001", "a")
	become(s, "new001", running)
	powerCut(s, running)
	step(t, s, "the next slot must wait")
	status(t, s, swarm.UpdateStateUpdating, "update in progress")
}

func TestRestartAfterANodeFailure(t *testing.T) {
	once := &swarm.RestartPolicy{MaxAttempts: new(uint64(1))}
	never := &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
	for name, c := range map[string]struct {
		policy  *swarm.RestartPolicy
		reached swarm.TaskState
		want    []string
	}{
		"no attempt and no delay":   {once, running, []string{"new 1", "stop b"}},
		"a task that has not run":   {never, preparing, []string{"new 1", "stop b"}},
		"a task must not run again": {never, running, []string{"stop b"}},
	} {
		s := orchestratetest.New(1)
		s.S.Spec.TaskTemplate.RestartPolicy = c.policy
		s.Task("a", 1, "n1", failed, 2*time.Hour).DesiredState = shutdown
		s.Task("b", 1, "n1", c.reached, time.Hour)
		powerCut(s, c.reached)
		got := orchestratetest.Words(orchestrate.PlanRestarts(s.Now, s, s.S, s.NewID))
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestNodeFailuresDoNotFailAJob(t *testing.T) {
	s := orchestratetest.New(1)
	s.S.Spec.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}
	s.S.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
	for range 4 {
		s.Now = s.Now.Add(time.Minute)
		s.Do(orchestrate.PlanJob(s.Now, s, s.S, s.NewID))
		for id, task := range s.TaskMap {
			if task.Alive() {
				become(s, id, running)
			}
		}
		if powerCut(s, running) != 1 || s.S.LastRun().Result == api.RunFailed {
			t.Fatalf("the job has no task to run: %+v", s.S.LastRun())
		}
	}
}

// TestTaskThatEndsAfterARollbackIsOnlyRestarted: the rejected task of the update is still the newest task of the slot.
func TestTaskThatEndsAfterARollbackIsOnlyRestarted(t *testing.T) {
	for name, c := range map[string]struct {
		end       swarm.TaskState
		condition swarm.RestartPolicyCondition
		want      []string
	}{
		"crash":           {failed, swarm.RestartPolicyConditionAny, []string{"new 1 later", "stop a"}},
		"stopped":         {shutdown, swarm.RestartPolicyConditionAny, []string{"new 1", "stop a"}},
		"successful exit": {complete, swarm.RestartPolicyConditionOnFailure, []string{"stop a"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := orchestratetest.New(1)
			s.C.Spec.Orchestration.TaskHistoryRetentionLimit = new(int64(1))
			s.S.Spec.UpdateConfig = &swarm.UpdateConfig{FailureAction: swarm.UpdateFailureActionRollback}
			s.S.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: c.condition}
			s.Task("a", 1, "n1", running, time.Hour)
			s.Change(func(spec *swarm.ServiceSpec) { spec.TaskTemplate.ContainerSpec.Image = "missing" })
			step(t, s, "start", "new 1 later")
			become(s, "new001", rejected)
			live(s, 3)
			status(t, s, swarm.UpdateStateRollbackCompleted, "")

			become(s, "a", c.end)
			step(t, s, "the task ends")
			p := orchestrate.PlanRestarts(s.Now, s, s.S, s.NewID)
			if got := orchestratetest.Words(p); !slices.Equal(got, c.want) {
				t.Errorf("restart: %v, want %v", got, c.want)
			}
			s.Do(p)
			s.Do(orchestrate.PlanHistory(s.Now, s, s.S.ID))
			step(t, s, "the history is trimmed")
			status(t, s, swarm.UpdateStateRollbackCompleted, "")
		})
	}
}
