package api

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

func aJob(labels map[string]string) *Service {
	s := &Service{}
	s.Spec.Mode.ReplicatedJob = &swarm.ReplicatedJob{}
	s.Spec.Labels = labels
	s.CreatedAt = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	return s
}

func TestNextRun(t *testing.T) {
	s := aJob(map[string]string{labels.Schedule: "@hourly"})
	at := func(hour, minute int) time.Time { return time.Date(2026, 1, 1, hour, minute, 0, 0, time.UTC) }
	want := func(why string, next time.Time) {
		t.Helper()
		if got := s.NextRun(next); !got.Equal(next) {
			t.Errorf("%s: %s, want %s", why, got, next)
		}
	}
	want("after its creation", at(13, 0))
	s.Job.ScheduledSince = at(14, 30)
	want("after its schedule was changed", at(15, 0))
	s.StartRun(at(18, 10), false)
	want("after its last run, late as it was", at(19, 0))
	s.Spec.Mode = swarm.ServiceMode{}
	want("no job", time.Time{})
}

// TestRunsAreBounded: a job that runs for years remembers what is not over, and the last runs that are.
func TestRunsAreBounded(t *testing.T) {
	s, now := aJob(nil), time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	s.StartRun(now, false)
	for range 50 {
		s.StartRun(now, false)
		s.EndRun(now, s.JobStatus.JobIteration.Index, RunComplete, "")
		s.SkipRun(now, "busy")
		s.SkipRun(now, "still busy")
	}
	if first := s.Job.Runs[0]; first.Iteration != 0 || !first.EndedAt.IsZero() || len(s.Job.Runs) != 1+keptRuns {
		t.Errorf("%d runs, the first %+v", len(s.Job.Runs), first)
	}
	if got := s.LastRun(); got.Iteration != 50 || got.Result != RunComplete || !s.RunOver(50) || s.RunOver(0) {
		t.Errorf("the last run is %+v", got)
	}
}

// TestReplacedRun: a later run replaces the one before, and not in memory that others read.
func TestReplacedRun(t *testing.T) {
	s, now := aJob(nil), time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	s.StartRun(now, true)
	before := s.Job.Runs
	s.StartRun(now, true)
	if got := s.Job.Runs; got[0].Result != RunReplaced || got[1].Iteration != 1 || !before[0].EndedAt.IsZero() {
		t.Errorf("before %+v, now %+v", before, got)
	}
}

func TestLastSuccessOutlastsFailures(t *testing.T) {
	s, now := aJob(nil), time.Unix(1000, 0)
	for i := range uint64(50) {
		s.StartRun(now, false)
		result := RunFailed
		if i < 2 {
			result = RunComplete
		}
		s.EndRun(now, i, result, "")
	}
	if got := s.LastSuccess(); got.Iteration != 1 || len(s.Job.Runs) > keptRuns+1 {
		t.Errorf("the last success of %d runs is %+v", len(s.Job.Runs), got)
	}
}
