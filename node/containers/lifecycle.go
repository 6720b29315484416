package containers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/internal/wait"
	"shoal/node/agent"
	"shoal/node/runtime"
)

var _ agent.Standalone = (*Store)(nil)

const (
	// startTimeout bounds a start: the managers assign addresses, then the agent starts the container.
	startTimeout = time.Minute
	// detachTimeout bounds how long the removal of a container waits for the managers.
	detachTimeout = 3 * time.Second
	// cleanupTimeout bounds a cleanup that no client waits for.
	cleanupTimeout = 30 * time.Second
)

// Start starts a container and returns once it runs. It continues if the client disconnects. If the start fails,
// Start takes the task back from the managers, and removes the container if it has AutoRemove.
func (s *Store) Start(ctx context.Context, id string) error {
	e, err := s.find(id)
	if err != nil {
		return err
	}
	s.countStarts(e, 1)
	defer s.countStarts(e, -1)
	e.opMu.Lock()
	defer e.opMu.Unlock()
	if st, err := s.cfg.Runtime.Get(ctx, id); err == nil && st.State == runtime.Running {
		return errAlreadyRuns
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), startTimeout)
	defer cancel()
	s.mu.Lock()
	failing := e.mayBeFailing()
	e.pause, e.history = 0, history{}
	s.mu.Unlock()
	s.announceFailures(failing)
	return s.run(ctx, e, 0)
}

// run starts a container and watches it. restarts is 0 for a user's start. The caller holds opMu.
func (s *Store) run(ctx context.Context, e *entry, restarts int) error {
	err := s.start(ctx, e, restarts)
	s.mu.Lock()
	e.starting = false
	if err == nil {
		e.history.startedAt = time.Now()
	}
	taskID := e.record.TaskID
	s.mu.Unlock()
	if err != nil && s.ctx.Err() == nil { // or else the next daemon finds out what has become of it
		last, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
		defer cancel()
		return errors.Join(err, s.undoStart(last, e, restarts, err))
	}
	if err == nil {
		e.awaitsOwner = false
		s.wg.Go(func() { s.watchExit(e, taskID) })
	}
	if err == nil && restarts > 0 {
		s.restartSidecars(e.id)
	}
	return err
}

func (s *Store) countStarts(e *entry, more int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e.starts += more
	e.notify()
}

// AwaitStart waits while a client starts a container, or until ctx ends.
func (s *Store) AwaitStart(ctx context.Context, id string) {
	for ctx.Err() == nil {
		s.mu.Lock()
		e := s.entries[id]
		if e == nil || e.starts == 0 {
			s.mu.Unlock()
			return
		}
		news := e.changed
		s.mu.Unlock()
		select {
		case <-news:
		case <-ctx.Done():
		}
	}
}

// errAlreadyRuns is what Start returns for a running container.
var errAlreadyRuns = errors.New("the container is already running")

// AlreadyRuns reports whether Start failed because the container already runs.
func AlreadyRuns(err error) bool { return errors.Is(err, errAlreadyRuns) }

// start makes a task for the container, or asks the managers for one if it is on overlay networks, and waits until the
// agent has started it.
func (s *Store) start(ctx context.Context, e *entry, restarts int) error {
	cluster, began := s.cfg.Cluster(), time.Now()
	if cluster == nil && len(overlaysOf(s.record(e).Request.Networks)) > 0 {
		return errNoSwarm()
	}
	node, err := s.cfg.Node()
	if err != nil {
		return err
	}
	r, err := s.recordNewTask(ctx, node, e, restarts)
	if err != nil {
		return err
	}
	if r.Allocation.Local {
		s.cfg.Refresh()
		return s.awaitStart(ctx, e, began)
	}
	if _, err = cluster.Attach(ctx, attachRequest(r, r.Request.Networks)); api.KindOf(err) == api.NotFound {
		if r, err = s.resolveRecreatedOverlays(ctx, e); err == nil {
			_, err = cluster.Attach(ctx, attachRequest(r, r.Request.Networks))
		}
	}
	if err != nil {
		return err
	}
	return s.awaitStart(ctx, e, began)
}

// recordNewTask allocates addresses and ports for the container, and records that it must run as a new task.
func (s *Store) recordNewTask(ctx context.Context, node Node, e *entry, restarts int) (r Record, err error) {
	s.allocating.Lock()
	defer s.allocating.Unlock()
	r, others := s.record(e), s.allocated(ctx, e)
	r.Request.Networks = s.resolveRecreatedBridges(r)
	if r.Allocation, err = s.allocate(ctx, r, Allocation{}, others); err != nil {
		return r, err
	}
	if r.Allocation.Bindings, err = s.bindPorts(ctx, node, r, others); err != nil {
		return r, err
	}
	r.TaskID = api.NewID()
	s.mu.Lock()
	e.starting, e.byPolicy, e.assigned, e.applied = true, restarts > 0, nil, nil
	s.mu.Unlock()
	return r, s.change(e, func(now *Record) {
		now.TaskID, now.Wanted, now.Attachments, now.Allocation = r.TaskID, true, nil, r.Allocation
		now.Request.Networks, now.Stopped, now.Restarts, now.StartError = r.Request.Networks, false, restarts, ""
	})
}

// awaitStart waits until the container runs, or has run since the start began. Otherwise it returns the reason.
func (s *Store) awaitStart(ctx context.Context, e *entry, began time.Time) error {
	for {
		s.mu.Lock()
		news, status, leaving := e.changed, e.taskStatus(), e.leaving
		s.mu.Unlock()
		if status.State == swarm.TaskStateRunning {
			return nil
		}
		if api.Terminal(status.State) {
			st, err := s.cfg.Runtime.Get(ctx, e.id)
			if err == nil && st.StartedAt.After(began) && st.State == runtime.Exited {
				return nil
			}
			return api.Errorf(api.Invalid, "%s", status.Err)
		}
		if leaving {
			return errNoSwarm()
		}
		select {
		case <-news:
		case <-ctx.Done():
			cause := cmp.Or(status.Err, fmt.Sprintf("it is still in the state %s: check the log of shoald",
				cmp.Or(status.State, swarm.TaskStateNew)))
			return api.Errorf(api.Unavailable, "the container did not start within %s: %s", startTimeout, cause)
		}
	}
}

// undoStart cleans up after a failed start.
func (s *Store) undoStart(ctx context.Context, e *entry, restarts int, why error) error {
	errs := []error{s.change(e, func(r *Record) {
		r.Wanted, r.Stopped, r.Restarts, r.StartError = false, restarts == 0, restarts, why.Error()
	})}
	s.cfg.Refresh()
	s.cfg.Runtime.EndWaiting(e.id)
	r := s.record(e)
	if cluster := s.cfg.Cluster(); cluster != nil && r.TaskID != "" && !r.Allocation.Local {
		if err := cluster.Detach(ctx, r.TaskID); err != nil {
			// The agent refuses the task once it is assigned, which ends it too.
			s.cfg.Logger.Warn("failed to detach a container from its overlay networks after a failed start",
				"container", e.id, "error", err)
		}
	}
	if r.Request.AutoRemove {
		errs = append(errs, s.remove(ctx, e, true))
	}
	return errors.Join(errs...)
}

// resume goes on with a container that an earlier run of the daemon has started. If that run died before the container
// ran, the start has failed: the client that wanted it is gone, and the agent must not go on with it.
func (s *Store) resume(e *entry, r Record) {
	st, err := s.cfg.Runtime.Get(s.ctx, e.id)
	if p := r.policy(); p.IsAlways() && !st.StartedAt.IsZero() { // a user's stop holds until the daemon starts
		s.mu.Lock()
		e.record.Stopped = false
		s.mu.Unlock()
	}
	if err == nil && st.State != runtime.Created && r.Wanted {
		s.wg.Go(func() { s.watchExit(e, r.TaskID) })
		return
	}
	if st.State == runtime.Exited {
		s.noteExit(e, r.TaskID, exitOf(st))
	}
	if r.Wanted {
		s.recordEnd(e, r.TaskID)
	}
	s.wg.Go(func() {
		s.autoRemove(e)
		s.restart(e, r.TaskID, st)
	})
}

// watchExit waits until a container that runs as a task exits, and then removes or restarts it if its client wants
// that. The container may be started again before watchExit has learned of the end: then it runs as another task.
func (s *Store) watchExit(e *entry, taskID string) {
	last, err := s.cfg.Runtime.Wait(s.ctx, e.id) // fails if the container is removed
	if s.ctx.Err() != nil {
		return
	}
	if err == nil {
		s.noteExit(e, taskID, exitOf(last))
	}
	s.recordEnd(e, taskID)
	s.cfg.Refresh()
	s.autoRemove(e)
	if err == nil {
		s.restart(e, taskID, last)
	}
}

// recordEnd records that a container does not run as the task any more.
func (s *Store) recordEnd(e *entry, taskID string) {
	err := s.change(e, func(r *Record) { r.Wanted = r.Wanted && r.TaskID != taskID })
	if err != nil && api.KindOf(err) != api.NotFound {
		s.cfg.Logger.Error("failed to record that a container exited", "container", e.id, "error", err)
	}
}

// autoRemove removes a container that has ended if it has AutoRemove. It tries until the container is gone, since the
// client of docker run --rm waits for that: containerd may be restarting.
func (s *Store) autoRemove(e *entry) {
	if !s.record(e).Request.AutoRemove {
		return
	}
	there := func(error) bool { _, err := s.find(e.id); return err == nil }
	_ = wait.Retry(s.ctx, math.MaxInt64, there, func() error { // each failure is logged
		e.opMu.Lock()
		defer e.opMu.Unlock()
		ctx, cancel := context.WithTimeout(s.ctx, cleanupTimeout)
		defer cancel()
		err := s.remove(ctx, e, true)
		if err != nil {
			s.cfg.Logger.Error("failed to auto-remove an exited container", "container", e.id, "error", err)
		}
		return err
	})
}

// Remove removes a container. It removes a running one only with force. With volumes it also removes the container's
// anonymous volumes. A container whose record is damaged or gone can be removed too.
func (s *Store) Remove(ctx context.Context, id string, force, volumes bool) error {
	e, err := s.find(id)
	if err != nil {
		st, missing := s.cfg.Runtime.Get(ctx, id)
		if missing != nil {
			return err
		}
		e = newEntry(&Record{ID: id, Name: st.Name})
	}
	e.opMu.Lock()
	defer e.opMu.Unlock()
	st, err := s.cfg.Runtime.Get(ctx, id)
	state := "running"
	if s.Restarting(st) {
		state = "restarting"
	}
	if err == nil && (st.State == runtime.Running || state == "restarting") && !force {
		return api.Errorf(api.Conflict,
			"cannot remove container \"/%s\": container is %s: stop the container before removing or force remove",
			s.record(e).Name, state)
	}
	return s.remove(ctx, e, volumes)
}

// remove is called with opMu held. It may be repeated. The runtime removes the container last, since clients wait for
// that.
func (s *Store) remove(ctx context.Context, e *entry, volumes bool) error {
	if err := s.cfg.Runtime.End(ctx, e.id); err != nil {
		return err
	}
	s.detach(ctx, e)
	s.mu.Lock()
	e.removed = true
	s.mu.Unlock()
	err := errors.Join(s.removeFiles(e), s.cfg.Volumes.Release(ctx, e.id, volumes))
	if err := s.cfg.Runtime.Remove(ctx, e.id); err != nil {
		return err
	}
	s.mu.Lock()
	delete(s.entries, e.id)
	delete(s.damaged, e.id)
	failing := e.mayBeFailing()
	s.mu.Unlock()
	s.announceFailures(failing)
	s.cfg.Refresh()
	return err
}

// detach takes the container's task back from the managers, so that a client that has seen the container go can remove
// its networks at once. Without an answer they learn it from the agent's next report.
func (s *Store) detach(ctx context.Context, e *entry) {
	cluster, r := s.cfg.Cluster(), s.record(e)
	if cluster == nil || r.TaskID == "" || r.Allocation.Local {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, detachTimeout)
	defer cancel()
	if err := cluster.Detach(ctx, r.TaskID); err != nil {
		s.cfg.Logger.Warn("failed to detach a removed container, so its networks stay in use briefly",
			"container", e.id,
			"error", err)
	}
}

// RemoveUnstarted removes a container that has AutoRemove and was never started, because the client that would have
// started it has left.
func (s *Store) RemoveUnstarted(ctx context.Context, id string) error {
	e, err := s.find(id)
	if err != nil {
		return nil //nolint:nilerr // it is gone
	}
	e.opMu.Lock()
	defer e.opMu.Unlock()
	if r := s.record(e); !r.Request.AutoRemove || r.TaskID != "" {
		return nil
	}
	return s.remove(ctx, e, true)
}

// RunsAs implements agent.Standalone.
func (s *Store) RunsAs(containerID, taskID string) bool {
	r, known := s.Get(containerID)
	return !known || r.TaskID == taskID
}

// Exists implements agent.Standalone. A container whose record is damaged exists until a user removes it.
func (s *Store) Exists(containerID string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.entries[containerID] != nil || s.damaged[containerID]
}

// Empty reports whether no container exists.
func (s *Store) Empty() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.entries)+len(s.damaged) == 0
}

// StatusChanged implements agent.Standalone.
func (s *Store) StatusChanged(taskID string, status swarm.TaskStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.entries {
		if e.record.TaskID == taskID {
			e.status, e.statusOf = status, taskID
			e.notify()
		}
	}
}
