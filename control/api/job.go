package api

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

// Job is what managers remember about the runs of a service whose tasks run to completion.
type Job struct {
	// ScheduledSince is when the user last changed the schedule. Times before that are not made up for.
	ScheduledSince time.Time `json:"ScheduledSince,omitzero"`
	// Runs are the last runs, the newest last: at most MaxParallelRuns that are not over, and keptRuns others.
	Runs []JobRun `json:"Runs,omitempty"`
}

// JobRun is one run of a job.
type JobRun struct {
	// Iteration is the JobIteration of the run's tasks. A run that was skipped has that of the run before.
	Iteration uint64    `json:"Iteration,omitempty"`
	StartedAt time.Time `json:"StartedAt"`
	// EndedAt is zero while the run goes on.
	EndedAt time.Time `json:"EndedAt,omitzero"`
	Result  RunResult `json:"Result,omitempty"`
	// Reason says why the run failed or was skipped.
	Reason string `json:"Reason,omitempty"`
}

// RunResult is how a run of a job ended.
type RunResult string

// The results of runs.
const (
	RunComplete RunResult = "complete"
	RunFailed   RunResult = "failed"
	// RunReplaced: a later run stopped this one.
	RunReplaced RunResult = "replaced"
	// RunSkipped: the job was due, but did not run.
	RunSkipped RunResult = "skipped"
)

const (
	// MaxParallelRuns is how many runs of a job with labels.OverlapAllow there are at a time. Further ones are skipped.
	MaxParallelRuns = 10
	// keptRuns is how many runs are remembered after their end.
	keptRuns = 10
)

// RunOver reports whether the run of the iteration has ended. A run that is no longer remembered has.
func (s *Service) RunOver(iteration uint64) bool {
	return !slices.ContainsFunc(s.Job.Runs, func(r JobRun) bool {
		return r.Iteration == iteration && r.EndedAt.IsZero()
	})
}

// Schedule returns when a job runs by itself, nil if it does not.
func (s *Service) Schedule() *labels.Cron {
	if !s.IsJob() || s.Spec.Labels[labels.Schedule] == "" {
		return nil
	}
	p, _ := labels.Parse(s.Spec.Labels) // other labels may be older than the rules
	return p.Schedule()
}

// NextRun returns when a job with a schedule is due, which may be in the past; zero for never.
func (s *Service) NextRun(now time.Time) time.Time {
	schedule := s.Schedule()
	if schedule == nil {
		return time.Time{}
	}
	last, known := s.ScheduleBase(now)
	if !known {
		last = now
	}
	return schedule.Next(last)
}

// ScheduleBase returns the time after which the schedule selects the next run. It is unknown if a wrong clock has
// recorded the last run or, before the first run, the schedule.
func (s *Service) ScheduleBase(now time.Time) (last time.Time, known bool) {
	last = s.CreatedAt
	if s.Job.ScheduledSince.After(last) {
		last = s.Job.ScheduledSince
	}
	if n := len(s.Job.Runs); n > 0 && (s.Job.Runs[n-1].StartedAt.After(last) || Ahead(now, last)) {
		last = s.Job.Runs[n-1].StartedAt
	}
	return last, !Ahead(now, last)
}

// StartRun begins the next run of a job. Runs that are not over go on beside it, unless replace is set. The caller owns
// the service, but not what it points to.
func (s *Service) StartRun(now time.Time, replace bool) {
	s.Job.Runs = slices.Clone(s.Job.Runs)
	if replace {
		for i := range s.Job.Runs {
			if r := &s.Job.Runs[i]; r.EndedAt.IsZero() {
				r.EndedAt, r.Result = now, RunReplaced
			}
		}
	}
	status := swarm.JobStatus{LastExecution: now}
	if s.JobStatus != nil {
		status.JobIteration.Index = s.JobStatus.JobIteration.Index + 1
	}
	s.JobStatus = &status
	s.addRun(JobRun{Iteration: status.JobIteration.Index, StartedAt: now})
}

// Detach makes the docker CLI return at once where it would wait for the job to complete: nobody has asked for the run
// that is under way, or there is none.
func (s *Service) Detach(now time.Time) {
	s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateCompleted, CompletedAt: &now}
}

// SkipRun remembers that the job was due and did not run. Of several such times in a row, the last is kept.
func (s *Service) SkipRun(now time.Time, reason string) {
	s.Job.Runs = slices.Clone(s.Job.Runs)
	if n := len(s.Job.Runs); n > 0 && s.Job.Runs[n-1].Result == RunSkipped {
		s.Job.Runs = s.Job.Runs[:n-1]
	}
	r := JobRun{StartedAt: now, EndedAt: now, Result: RunSkipped, Reason: reason}
	if s.JobStatus != nil {
		r.Iteration = s.JobStatus.JobIteration.Index
	}
	s.addRun(r)
}

// addRun appends a run, and forgets the oldest that are over. It keeps the last success, which monitoring needs most
// when a job has been failing for a long time.
func (s *Service) addRun(r JobRun) {
	s.Job.Runs = append(s.Job.Runs, r)
	over, success := 0, s.LastSuccess()
	for _, r := range s.Job.Runs {
		if !r.EndedAt.IsZero() {
			over++
		}
	}
	s.Job.Runs = slices.DeleteFunc(s.Job.Runs, func(r JobRun) bool {
		if r.EndedAt.IsZero() || over <= keptRuns || r == success {
			return false
		}
		over--
		return true
	})
}

// EndRun ends the run of the iteration.
func (s *Service) EndRun(now time.Time, iteration uint64, result RunResult, reason string) {
	s.Job.Runs = slices.Clone(s.Job.Runs)
	for i := range s.Job.Runs {
		if r := &s.Job.Runs[i]; r.Iteration == iteration && r.Result != RunSkipped {
			r.EndedAt, r.Result, r.Reason = now, result, reason
		}
	}
}

// LastRun returns the newest run that was not skipped, nil before the first.
func (s *Service) LastRun() *JobRun {
	for i := len(s.Job.Runs) - 1; i >= 0; i-- {
		if s.Job.Runs[i].Result != RunSkipped {
			return &s.Job.Runs[i]
		}
	}
	return nil
}

// LastSuccess returns the newest run that completed, or the zero value.
func (s *Service) LastSuccess() JobRun {
	for _, r := range slices.Backward(s.Job.Runs) {
		if r.Result == RunComplete {
			return r
		}
	}
	return JobRun{}
}
