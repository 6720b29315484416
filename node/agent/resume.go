package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/internal/wait"
	"shoal/node/runtime"
	"shoal/overlay/endpoint"
)

// resume continues with a task of an earlier run. It connects a running one again without disturbing it, and reports
// one that has ended meanwhile.
func (w *taskRunner) resume(ctx context.Context) error {
	task, _ := w.current()
	state := w.status().State
	if state == "" || task == nil {
		return nil
	}
	if api.Terminal(state) {
		w.a.markUnreported(w.id)
		return nil
	}
	w.holds.Store(time.Now().Before(w.ruleDeadline())) // the earlier run may have left its rule
	if api.Rank(state) < api.Rank(swarm.TaskStateStarting) {
		w.a.markUnreported(w.id)
		return nil // prepare makes everything again
	}
	st, err := w.awaitContainerStatus(ctx)
	if api.KindOf(err) == api.NotFound {
		return errContainerLost
	}
	if err != nil {
		return fmt.Errorf("inspect the container after a node restart: %w", err)
	}
	if st.State == runtime.Created {
		return fmt.Errorf("the node restarted before the task's process started")
	}
	w.a.cfg.Runtime.OnExit(ctx, w.containerID(), w.leaveNetworks)
	if st.State == runtime.Running {
		w.recordStart(task, st.PID) // the earlier run may have ended before it could
		if !w.local.NamesInterfaces {
			task = withoutInterfaceNames(task)
		}
		w.adoptVolumes(ctx, task)
		if err := w.adopt(task); err != nil {
			return fmt.Errorf("restore the network of task %s after a node restart: %w", w.id, err)
		}
		w.markAdopted()
		w.connected = task
		if _, err := w.a.cfg.Network.Connect(ctx, task); err != nil {
			return fmt.Errorf("restore the network of task %s after a node restart: %w", w.id, err)
		}
		if state != swarm.TaskStateRunning && task.ShouldRun() {
			w.hold(ctx, task)
		}
	}
	w.a.markUnreported(w.id)
	return nil
}

// withoutInterfaceNames returns the task without the names that its networks choose for its interfaces.
func withoutInterfaceNames(t *api.Task) *api.Task {
	out := *t
	out.Spec.Networks = slices.Clone(t.Spec.Networks)
	for i := range out.Spec.Networks {
		out.Spec.Networks[i].DriverOpts = nil
	}
	return &out
}

// adopt adds a task that survived the restart to the desired state before that is compared with the kernel. Otherwise
// the node would remove the task's kernel entries and create them again.
func (w *taskRunner) adopt(t *api.Task) error {
	if err := w.a.cfg.Network.Adopt(t); err != nil {
		return err
	}
	switch {
	case w.status().State != swarm.TaskStateRunning:
		w.publish(t, endpoint.Starting)
		return nil
	case !t.ShouldRun() || w.local.Unhealthy:
		w.publish(t, endpoint.Draining)
	default:
		w.publish(t, endpoint.Ready)
	}
	w.a.cfg.Network.SetLive(w.id, true)
	return nil
}

// awaitContainerStatus returns the status of the task's container. It retries until the runtime answers, because a
// runtime that is still starting says nothing about the task.
func (w *taskRunner) awaitContainerStatus(ctx context.Context) (runtime.Status, error) {
	for {
		st, err := w.a.cfg.Runtime.Get(ctx, w.containerID())
		if err == nil || errdefs.IsNotFound(err) || ctx.Err() != nil {
			return st, err
		}
		w.a.cfg.Logger.Warn("failed to inspect a task from before the restart", "task", w.id, "error", err)
		if err := wait.Sleep(ctx, retryDelay); err != nil {
			return st, err
		}
	}
}
