package orchestrate_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/orchestratetest"
)

// redeploy raises ForceUpdate to force, and pins the new version to a digest, as the API does.
func redeploy(s *state, force uint64, digest string) {
	s.Change(func(spec *swarm.ServiceSpec) { spec.TaskTemplate.ForceUpdate = force })
	s.S.ImageDigests = api.ImageDigests{api.AnyArchitecture: digest}
}

func TestTasksRunTheDigestOfTheirVersion(t *testing.T) {
	s := orchestratetest.New(1)
	s.S.Spec.UpdateConfig = &swarm.UpdateConfig{FailureAction: swarm.UpdateFailureActionRollback}
	redeploy(s, 1, "good")
	old := s.Task("a", 1, "n1", running, time.Hour)
	expect := func(what string, task *api.Task, want string) {
		t.Helper()
		if got := task.ImageDigests.Ref("one", "amd64"); got != "one@"+want {
			t.Errorf("%s runs %s, want the digest %s", what, got, want)
		}
	}
	redeploy(s, 2, "bad")
	step(t, s, "update", "new 1 later")
	expect("the task of the update", s.TaskMap["new001"], "bad")

	paused := s.S.Copy()
	paused.UpdateStatus.State = swarm.UpdateStatePaused
	expect("a restart during a pause", orchestrate.NewReplacement(s.Now, s, "b", paused, old), "good")

	become(s, "new001", rejected)
	s.Do(orchestrate.PlanUpdate(s.Now, s, s.S, s.NewID))
	status(t, s, swarm.UpdateStateRollbackStarted, "update rolled back")
	expect("a restart after the rollback", orchestrate.NewReplacement(s.Now, s, "b", s.S, old), "good")

	redeploy(s, 1, "good")
	if orchestrate.IsDirty(s.S, old, nil) {
		t.Error("a task with the same template and digest is replaced")
	}
	redeploy(s, 1, "rebuilt")
	if !orchestrate.IsDirty(s.S, old, nil) {
		t.Error("a task with the same template and another digest keeps running")
	}
}
