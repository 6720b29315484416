package orchestrate_test

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/orchestratetest"
)

// job makes the service a job that has just been started: total tasks, most at a time; a global one if total is 0.
func job(s *state, total, most uint64) {
	s.S.Spec.Mode = swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}}
	if total > 0 {
		numbers := swarm.ReplicatedJob{MaxConcurrent: &most, TotalCompletions: &total}
		s.S.Spec.Mode = swarm.ServiceMode{ReplicatedJob: &numbers}
	}
	s.S.StartRun(s.Now, true)
}

func never(s *state) {
	s.S.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
}

func down(s *state, node string)    { s.NodeMap[node].Status.State = swarm.NodeStateDown }
func drained(s *state, node string) { s.NodeMap[node].Spec.Availability = swarm.NodeAvailabilityDrain }

func TestJob(t *testing.T) {
	rows := []struct {
		name   string
		given  func(*state)
		want   []string
		result api.RunResult // of the last run, "" while it goes on
	}{
		{"two at a time", func(s *state) { job(s, 5, 2) }, []string{"new 1", "new 2"}, ""},
		{"all at once", func(s *state) { job(s, 3, 0) }, []string{"new 1", "new 2", "new 3"}, ""},
		{"no more than are left", func(s *state) {
			job(s, 3, 2)
			s.Task("a", 1, "n1", complete, time.Minute)
			s.Task("b", 2, "n1", complete, time.Minute)
		}, []string{"new 3"}, ""},
		{"a job without a run has its first", func(s *state) {
			job(s, 1, 1)
			s.S.Job, s.S.JobStatus = api.Job{}, nil
		}, []string{"new 1"}, ""},
		{"all complete", func(s *state) {
			job(s, 1, 1)
			s.Task("a", 1, "n1", complete, time.Minute)
		}, []string{}, api.RunComplete},
		{"a failed task is tried again after a delay, whatever the condition", func(s *state) {
			job(s, 2, 1)
			s.Task("a", 1, "n1", failed, time.Minute)
		}, []string{"new 1 later", "stop a"}, ""},
		{"but not with condition none: the others have their turn", func(s *state) {
			never(s)
			job(s, 2, 1)
			s.Task("a", 1, "n1", failed, time.Minute)
		}, []string{"new 2"}, ""},
		{"and then the run has failed", func(s *state) {
			never(s)
			job(s, 2, 1)
			s.Task("a", 1, "n1", failed, time.Minute)
			s.Task("b", 2, "n1", complete, time.Minute)
		}, []string{}, api.RunFailed},
		{"a later run stops the tasks of the one before, and waits for them", func(s *state) {
			job(s, 2, 2)
			s.Task("a", 1, "n1", running, time.Minute)
			s.Task("b", 2, "n1", complete, time.Minute)
			s.S.StartRun(s.Now, true)
		}, []string{"new 1 later", "new 2", "stop a"}, ""},
		{"a node is down: its tasks run elsewhere", func(s *state) {
			job(s, 1, 1)
			s.Task("a", 1, "n1", running, time.Minute)
			down(s, "n1")
		}, []string{"stop a"}, ""},
		{"and at once", func(s *state) {
			job(s, 1, 1)
			s.Task("a", 1, "n1", running, time.Minute).DesiredState = shutdown
			down(s, "n1")
		}, []string{"new 1"}, ""},
		{"a node is drained: the task moves once it has stopped", func(s *state) {
			job(s, 1, 1)
			s.Task("a", 1, "n1", running, time.Minute).DesiredState = shutdown
			drained(s, "n1")
		}, []string{"new 1 later"}, ""},
		{"one on each node", func(s *state) { job(s, 0, 0); drained(s, "n2") }, []string{"new n1", "new n3"}, ""},
		{"a run does not wait for a node that is down", func(s *state) {
			job(s, 0, 0)
			s.Task("a", 0, "n1", complete, time.Minute)
			s.Task("b", 0, "n2", running, time.Minute)
			s.Task("c", 0, "n3", complete, time.Minute)
			down(s, "n2")
		}, []string{}, api.RunComplete},
		{"a task goes on when its node comes back, even if that was drained meanwhile", func(s *state) {
			job(s, 0, 0)
			s.Task("a", 0, "n1", running, time.Minute)
			s.Task("b", 0, "n2", complete, time.Minute)
			s.Task("c", 0, "n3", complete, time.Minute)
			down(s, "n1")
			drained(s, "n1")
		}, []string{}, api.RunComplete},
		{"a node that joins later has its part", func(s *state) {
			job(s, 0, 0)
			s.Task("a", 0, "n1", complete, time.Minute)
			s.Task("b", 0, "n2", complete, time.Minute)
			s.S.EndRun(s.Now, 0, api.RunComplete, "")
		}, []string{"new n3"}, api.RunComplete},
		{"what is over stays over", func(s *state) {
			job(s, 1, 1)
			s.S.EndRun(s.Now, 0, api.RunFailed, "")
			s.Task("a", 1, "n1", failed, time.Minute).DesiredState = shutdown
		}, []string{}, api.RunFailed},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			s := orchestratetest.New(1)
			row.given(s)
			p := orchestrate.PlanJob(s.Now, s, s.S, s.NewID)
			if got := orchestratetest.Words(p); !slices.Equal(got, row.want) {
				t.Errorf("got %q, want %q", got, row.want)
			}
			s.Do(p)
			if got := s.S.LastRun().Result; got != row.result {
				t.Errorf("the run is %q, want %q", got, row.result)
			}
		})
	}
}

func TestSchedule(t *testing.T) {
	rows := []struct {
		overlap string
		late    time.Duration
		want    []string
		runs    []api.RunResult
	}{
		{"skip", 0, []string{}, []api.RunResult{"", api.RunSkipped}},
		{"replace", 0, []string{"new 1 later", "stop a"}, []api.RunResult{api.RunReplaced, ""}},
		{"allow", 0, []string{"new 1"}, []api.RunResult{"", ""}},
		{"replace", 100 * time.Hour, []string{"new 1 later", "stop a"}, []api.RunResult{api.RunReplaced, ""}},
	}
	for _, row := range rows {
		s := orchestratetest.New(1)
		s.S.Spec.Labels = map[string]string{labels.Schedule: "@hourly", labels.ScheduleOverlap: row.overlap}
		job(s, 1, 1)
		s.Task("a", 1, "n1", running, 0)
		p := orchestrate.PlanJob(s.Now, s, s.S, s.NewID)
		if len(p.Ops) > 0 || !p.Wake.Equal(s.Now.Add(time.Hour)) {
			t.Fatalf("%s: it runs before its time: %q, wake %s", row.overlap, orchestratetest.Words(p), p.Wake)
		}
		s.Now = s.Now.Add(time.Hour + row.late)
		p = orchestrate.PlanJob(s.Now, s, s.S, s.NewID)
		if got := orchestratetest.Words(p); !slices.Equal(got, row.want) {
			t.Errorf("%s: got %q, want %q", row.overlap, got, row.want)
		}
		s.Do(p)
		var runs []api.RunResult
		for _, r := range s.S.Job.Runs {
			runs = append(runs, r.Result)
		}
		if !slices.Equal(runs, row.runs) {
			t.Errorf("%s: runs %q, want %q", row.overlap, runs, row.runs)
		}
		if p = orchestrate.PlanJob(s.Now, s, s.S, s.NewID); len(p.Ops) > 0 || !p.Wake.After(s.Now) {
			t.Errorf("%s: a new leader repeats it: %q", row.overlap, orchestratetest.Words(p))
		}
	}
}

// TestParallelRuns: a task that is tried again does not wait for the one that another run has in its slot.
func TestParallelRuns(t *testing.T) {
	s := orchestratetest.New(1)
	job(s, 1, 1)
	s.Task("a", 1, "n1", running, time.Minute)
	s.S.StartRun(s.Now, false)
	s.Task("b", 1, "n1", failed, time.Minute)
	s.Do(orchestrate.PlanJob(s.Now, s, s.S, s.NewID))
	s.Now = s.Now.Add(time.Minute)
	p := orchestrate.PlanJob(s.Now, s, s.S, s.NewID)
	if got := orchestratetest.Words(p); !slices.Equal(got, []string{"run new001"}) {
		t.Errorf("got %q", got)
	}
}

// TestRunsComplete: whatever happens to tasks on the way, never more run at a time than may, and in the end each slot
// has a complete task of the last run.
func TestRunsComplete(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		s := orchestratetest.New(1)
		total := rapid.Uint64Range(1, 6).Draw(r, "total")
		most := rapid.Uint64Range(1, 6).Draw(r, "most")
		job(s, total, most)
		for step := 0; s.S.LastRun().EndedAt.IsZero(); step++ {
			if step > 500 {
				r.Fatalf("the run does not end: %+v", s.TaskMap)
			}
			s.Now = s.Now.Add(time.Second)
			s.Do(orchestrate.PlanJob(s.Now, s, s.S, s.NewID))
			if step < 40 && rapid.IntRange(0, 9).Draw(r, "again") == 0 {
				c := *s.S
				c.StartRun(s.Now, true)
				s.S = &c
			}
			active := 0
			for _, task := range s.TasksByService("s") {
				if task.ShouldRun() && task.Alive() && task.JobIteration.Index == s.S.JobStatus.JobIteration.Index {
					active++
				}
				s.TaskMap[task.ID] = obey(r, task, step < 40)
			}
			if active > int(most) {
				r.Fatalf("%d tasks run, at most %d may", active, most)
			}
		}
		done := map[int]int{}
		for _, task := range s.TasksByService("s") {
			if task.JobIteration.Index == s.S.JobStatus.JobIteration.Index && task.Status.State == complete {
				done[task.Slot]++
			}
		}
		if len(done) != int(total) {
			r.Fatalf("slots %v are complete, want %d", done, total)
		}
	})
}

// obey moves a task as its node would.
func obey(r *rapid.T, t *api.Task, mayFail bool) *api.Task {
	c := *t
	switch {
	case !t.Alive():
	case !t.ShouldRun():
		c.Status.State = shutdown
	case t.DesiredState == running && mayFail && rapid.Bool().Draw(r, "fails"):
		c.Status.State = failed
	case t.DesiredState == running && t.Status.State == running:
		c.Status.State = complete
	case t.DesiredState == running:
		c.Status.State = running
	}
	return &c
}
