package containers

import (
	"cmp"
	"context"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal/control/api"
	"shoal/control/overview"
	"shoal/internal/wait"
	"shoal/node/runtime"
)

// The pause before a restart is Docker's: it doubles from pauseMin to pauseMax, and is pauseMin again after a run of
// steadyRun.
const (
	pauseMin  = 100 * time.Millisecond
	pauseMax  = time.Minute
	steadyRun = 10 * time.Second
)

func nextPause(last, ran time.Duration) time.Duration {
	if ran >= steadyRun {
		last = 0
	}
	return min(max(2*last, pauseMin), pauseMax)
}

// checkRestartPolicy refuses a restart policy that a container cannot have.
func checkRestartPolicy(h *container.HostConfig) error {
	p := h.RestartPolicy
	p.Name = cmp.Or(p.Name, container.RestartPolicyDisabled)
	if err := container.ValidateRestartPolicy(p); err != nil {
		return api.Errorf(api.Invalid, "%w", err)
	}
	if h.AutoRemove && !h.RestartPolicy.IsNone() {
		return api.Errorf(api.Invalid, "can't create 'AutoRemove' container with restart policy: remove --rm or "+
			"--restart")
	}
	return nil
}

func (r *Record) policy() (p container.RestartPolicy) {
	if r.Request.Host != nil {
		p = r.Request.Host.RestartPolicy
	}
	return p
}

// restartsAfter reports whether the container is to start again after an exit with the code.
func (r *Record) restartsAfter(code int) bool {
	p := r.policy()
	if p.IsOnFailure() {
		return !r.Stopped && code != 0 && (p.MaximumRetryCount == 0 || r.Restarts < p.MaximumRetryCount)
	}
	return !r.Stopped && !p.IsNone()
}

// Begin lets restart policies start containers, also those that have ended while no daemon ran. A process that only
// stops containers does not call it.
func (s *Store) Begin() { close(s.begun) }

// KeepStopped keeps a container's restart policy from starting it. Call it before a user's stop.
func (s *Store) KeepStopped(id string) error {
	e, err := s.find(id)
	if err != nil {
		return err
	}
	e.opMu.Lock() // a restart that is under way is through then
	defer e.opMu.Unlock()
	return s.change(e, func(r *Record) { r.Stopped = true })
}

// Restarting reports whether a container does not run, and is about to be started by its restart policy.
func (s *Store) Restarting(c runtime.Status) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[c.ID]
	if e == nil || c.State == runtime.Running || e.record.TaskID == "" {
		return false
	}
	if e.starting {
		return e.byPolicy
	}
	return e.record.restartsAfter(c.ExitCode)
}

// restart starts a container again that has ended as a task, if its policy says so. It goes on after a start that
// fails, because what was missing may come: the managers, a file system, another container.
func (s *Store) restart(e *entry, taskID string, last runtime.Status) {
	for code, ran := last.ExitCode, last.FinishedAt.Sub(last.StartedAt); ; code, ran = -1, 0 {
		if r := s.record(e); r.TaskID != taskID || !r.restartsAfter(code) {
			return
		}
		s.mu.Lock()
		e.pause = nextPause(e.pause, ran)
		pause := e.pause
		s.mu.Unlock()
		select {
		case <-s.begun:
		case <-s.ctx.Done():
		}
		if wait.Sleep(s.ctx, pause) != nil {
			return
		}
		failed, err := s.startAgain(e, taskID, code)
		if err == nil || s.ctx.Err() != nil {
			return
		}
		s.cfg.Logger.Warn("failed to restart a container, will retry", "container", e.id, "error", err)
		taskID = failed
		s.noteExit(e, taskID, overview.Exit{At: time.Now().UTC(), Code: -1, StartError: reportable(err.Error())})
	}
}

// startAgain starts the container unless a user has started, stopped or removed it since the task. It returns the
// container's newest task.
func (s *Store) startAgain(e *entry, taskID string, code int) (newest string, err error) {
	e.opMu.Lock()
	defer e.opMu.Unlock()
	r := s.record(e)
	if _, there := s.Get(e.id); !there || r.TaskID != taskID || !r.restartsAfter(code) {
		return r.TaskID, nil
	}
	ctx, cancel := context.WithTimeout(s.ctx, startTimeout)
	defer cancel()
	err = s.run(ctx, e, r.Restarts+1)
	return s.record(e).TaskID, err
}
