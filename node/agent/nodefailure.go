package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/internal/wait"
	"shoal/node/runtime"
)

// A task of a service waits for containerd for at most runtimeTimeout at a time, and is prepared again at most
// runtimeRetries times. The task then fails, so that the managers can try another node.
const (
	runtimeTimeout = 30 * time.Second
	runtimeRetries = 3
	runtimePoll    = 100 * time.Millisecond
)

// errContainerLost is the error of a task whose container ended while neither shoald nor containerd observed it.
var errContainerLost = errors.New("the container was lost when the node was shut down or restarted")

// failByNode ends the task with an error that the node has caused, and that does not count against the service. The
// state rejected tells the managers that the task's process has certainly not run.
func (w *taskRunner) failByNode(s swarm.TaskState, err error) {
	w.mu.Lock()
	w.local.Observed.NodeFailure = true
	w.mu.Unlock()
	w.fail(s, err)
}

// runtimeFailed reports whether an operation failed because containerd is down. A request that containerd had already
// accepted fails with an arbitrary error, so runtimeFailed also checks whether containerd responds.
func (w *taskRunner) runtimeFailed(ctx context.Context, err error) bool {
	return errdefs.IsUnavailable(err) || !w.runtimeResponds(ctx)
}

func (w *taskRunner) runtimeResponds(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, runtimeTimeout)
	defer cancel()
	_, err := w.a.cfg.Runtime.Version(ctx)
	return err == nil
}

// awaitRuntime waits until containerd responds, for at most runtimeTimeout. It does not wait for a standalone
// container, because a client expects the result.
func (w *taskRunner) awaitRuntime(ctx context.Context, t *api.Task) error {
	if t.Standalone() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, runtimeTimeout)
	defer cancel()
	for {
		_, err := w.a.cfg.Runtime.Version(ctx)
		if err == nil {
			return nil
		}
		if wait.Sleep(ctx, runtimePoll) != nil {
			return fmt.Errorf("containerd is not responding: %w", err)
		}
	}
}

// requireRuntime waits for containerd before the task starts. It returns false if the task cannot start.
func (w *taskRunner) requireRuntime(ctx context.Context, t *api.Task) bool {
	err := w.interruptible(ctx, func(ctx context.Context) error { return w.awaitRuntime(ctx, t) })
	if ctx.Err() != nil || w.unwanted() {
		return false
	}
	if err != nil {
		w.failByNode(swarm.TaskStateRejected, err)
	}
	return err == nil
}

// rejectOrRetry rejects a task that could not be prepared. If containerd was down, it waits for containerd and leaves
// the task's state unchanged, so that the next step prepares the task again.
func (w *taskRunner) rejectOrRetry(ctx context.Context, t *api.Task, err error) {
	switch {
	case t.Standalone() || !w.runtimeFailed(ctx, err):
		w.fail(swarm.TaskStateRejected, err)
	case ctx.Err() != nil:
	case w.retries >= runtimeRetries:
		w.failByNode(swarm.TaskStateRejected, err)
	default:
		w.retries++
		w.prepared = false
		w.a.cfg.Logger.Warn("failed to prepare a task while containerd was down, will retry", "task", w.id,
			"error", err)
		if wait.Sleep(ctx, retryDelay) == nil {
			w.requireRuntime(ctx, t)
		}
	}
}

// failStart ends a task whose container did not start. It does not retry, because the process may have run.
func (w *taskRunner) failStart(ctx context.Context, t *api.Task, err error) {
	if !t.Standalone() && w.runtimeFailed(ctx, err) {
		w.failByNode(swarm.TaskStateFailed, err)
		return
	}
	w.countCrash(t, runtime.Status{ExitCode: -1})
	w.fail(swarm.TaskStateFailed, err)
}
