package orchestrate_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/orchestratetest"
)

func TestWaitsFor(t *testing.T) {
	type state = orchestratetest.State
	job := func(set map[string]string, runs ...api.JobRun) *api.Service {
		s := &api.Service{Job: api.Job{Runs: runs}}
		s.ID, s.Spec.Name, s.Spec.Labels = "j", "job", set
		s.Spec.Mode.ReplicatedJob = &swarm.ReplicatedJob{}
		return s
	}
	now := orchestratetest.New(1).Now
	over := func(r api.RunResult) api.JobRun { return api.JobRun{EndedAt: now, Result: r, Reason: "exit 1"} }
	daily := map[string]string{labels.Schedule: "@daily"}
	rows := []struct {
		name, on string
		given    func(*state)
		want     string
	}{
		{"nothing", "", func(*state) {}, ""},
		{"unknown", "db", func(*state) {}, "waiting for db (no such service)"},
		{"not running", "s", func(s *state) { s.Task("a", 1, "n1", swarm.TaskStateStarting, 0) },
			"waiting for s (no running task yet)"},
		{"one of several runs", "s", func(s *state) {
			s.Task("a", 1, "n1", swarm.TaskStateRunning, 0)
			s.Task("b", 2, "n1", swarm.TaskStateStarting, 0)
		}, ""},
		{"it runs on a node that is down", "s", func(s *state) {
			s.Task("a", 1, "n1", swarm.TaskStateRunning, 0)
			s.NodeMap["n1"].Status.State = swarm.NodeStateDown
		}, "waiting for s (no running task yet)"},
		{"a job that runs", "job, db", func(s *state) { s.Others = append(s.Others, job(nil, api.JobRun{})) },
			"waiting for job (not complete yet), db (no such service)"},
		{"a complete job", "job", func(s *state) { s.Others = append(s.Others, job(nil, over(api.RunComplete))) }, ""},
		{"that runs again", "job", func(s *state) {
			s.Others = append(s.Others, job(nil, over(api.RunComplete), api.JobRun{}))
		}, "waiting for job (not complete yet)"},
		{"by its schedule", "job", func(s *state) {
			s.Others = append(s.Others, job(daily, over(api.RunComplete), api.JobRun{}))
		}, ""},
		{"a failed job", "job", func(s *state) { s.Others = append(s.Others, job(nil, over(api.RunFailed))) },
			"waiting for job (failed: exit 1)"},
	}
	for _, row := range rows {
		s := orchestratetest.New(1)
		row.given(s)
		web := &api.Service{}
		web.ID, web.Spec.Name = "w", "web"
		if row.on != "" {
			web.Spec.Labels = map[string]string{labels.DependsOn: row.on}
		}
		if got := orchestrate.WaitsFor(s, web); got != row.want {
			t.Errorf("%s: got %q, want %q", row.name, got, row.want)
		}
	}
}
