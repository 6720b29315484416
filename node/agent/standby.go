package agent

import (
	"context"
	"errors"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/internal/wait"
	"shoal/overlay/endpoint"
)

// Activator keeps the clients of a standby or replacement task waiting, and notices them. Every method may be repeated.
type Activator interface {
	// Hold makes connections to the task wait, also while the daemon is stopped. The wait ends with Release, or
	// at the time until if that is not zero.
	Hold(ctx context.Context, taskID string, until time.Time) error
	Release(ctx context.Context, taskID string) error
	// Forget frees the packets that Hold keeps for Release.
	Forget(taskID string)
	// Listens reports whether the task has a TCP listener that other tasks can reach. It is true if that is unknown.
	Listens(taskID string) bool
	// Backends counts the ready and draining tasks of a service on all nodes.
	Backends(serviceID string) int
	// AwaitCall waits until a client tries to connect, or ctx ends.
	AwaitCall(ctx context.Context, taskID string) error
}

// takeClients makes all nodes send the clients of its service to a standby task that is prepared. The task counts as
// ready only then, because the managers stop the last running task for it.
func (w *taskRunner) takeClients(ctx context.Context, t *api.Task) error {
	if w.a.cfg.Activator == nil {
		return errors.New("this node does not support holding connections for a standby task")
	}
	if err := w.a.cfg.Activator.Hold(ctx, w.id, time.Time{}); err != nil {
		return err
	}
	w.publish(t, endpoint.Ready)
	if missing := w.awaitApplied(ctx); len(missing) > 0 && ctx.Err() == nil {
		w.a.cfg.Logger.Warn("failed to confirm that all nodes can route to a standby task, continuing anyway",
			"task", w.id, "silent", missing)
	}
	return nil
}

// standBy tells the managers of the task's first client. It returns then, or when the task no longer stands by.
func (w *taskRunner) standBy(ctx context.Context) {
	over := func() bool { t, _ := w.current(); return t == nil || !t.StandsBy() }
	err := w.interruptibleBy(ctx, over,
		func(ctx context.Context) error { return w.a.cfg.Activator.AwaitCall(ctx, w.id) })
	switch {
	case ctx.Err() != nil || over():
	case err != nil:
		w.fail(swarm.TaskStateFailed, err)
	default:
		w.mu.Lock()
		w.local.Observed.Called = true
		w.mu.Unlock()
		w.a.markUnreported(w.id)
	}
}

// letClientsIn ends the wait of the clients of a standby or replacement task that has started.
func (w *taskRunner) letClientsIn(ctx context.Context) {
	for w.a.cfg.Activator != nil {
		err := w.a.cfg.Activator.Release(ctx, w.id)
		if err == nil || w.unwanted() || ctx.Err() != nil {
			return
		}
		w.a.cfg.Logger.Error("failed to pass the waiting connections to a started task", "task", w.id, "error", err)
		wait.Sleep(ctx, retryDelay)
	}
}
