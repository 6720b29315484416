package agent

import (
	"cmp"
	"context"
	"path/filepath"
	"reflect"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/node/runtime"
	"shoal/overlay/endpoint"
)

// Standalone manages the containers of this node that belong to no service. The managers know only which overlay
// networks such a container is on, and nothing of one that is on none. Workers call the methods concurrently.
type Standalone interface {
	// LocalTasks returns the tasks of the containers that the managers know nothing of, by id, as far as the managers
	// would make them.
	LocalTasks() map[string]*api.Task
	// Complete returns a copy of the task with all that the node knows of its container, nil if the container must not
	// run as that task.
	Complete(t *api.Task) *api.Task
	// Customize adds to the container's specification what no service can ask for.
	Customize(containerID string, c *runtime.Container)
	// RunsAs reports whether the container now runs as that task. It may run as a newer task, or be removed.
	RunsAs(containerID, taskID string) bool
	// Exists reports whether the container must stay when its task is gone.
	Exists(containerID string) bool
	// StatusChanged is called with every new status of such a task.
	StatusChanged(taskID string, status swarm.TaskStatus)
	// NetworksApplied is called when the running container is connected to the networks of t, or with the reason why
	// it is not.
	NetworksApplied(t *api.Task, err error)
}

// StandaloneDir returns the directory, below the agent's own one, that holds a directory of files for each container
// outside services.
func StandaloneDir(dir string) string { return filepath.Join(dir, "standalone") }

// withContainerSpec adds the container's specification to the task of a standalone container, as if the managers
// had sent it. Such a task is ready as soon as it runs, since the user who started it is watching. If the node does
// not know the container, the specification stays empty, and the task runner rejects the task.
func (a *Agent) withContainerSpec(t *api.Task) *api.Task {
	if !t.Standalone() {
		return t
	}
	var whole *api.Task
	if a.cfg.Standalone != nil {
		whole = a.cfg.Standalone.Complete(t)
	}
	if whole == nil {
		whole = new(*t)
		whole.Spec.ContainerSpec = &swarm.ContainerSpec{}
	}
	whole.ServiceLabels = map[string]string{labels.Ready: "started"}
	return whole
}

// Refresh makes the task runners follow a change of the standalone containers.
func (a *Agent) Refresh() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.syncRunners()
}

// follow applies a new name or new networks to a running standalone container, and returns the newest version of its
// task. It returns t for the task of a service, whose networks never change.
//
// follow compares with the version that was connected last, not with t. A change can arrive between the connection and
// the start of watch, for example right after a restart of the daemon.
func (w *taskRunner) follow(ctx context.Context, t *api.Task) *api.Task {
	now, _ := w.current()
	if now == nil || now.OnNode == nil || now.Spec.ContainerSpec.Image == "" {
		return t
	}
	if old := cmp.Or(w.connected, t); now.Name != old.Name || !reflect.DeepEqual(now.OnNode, old.OnNode) ||
		!reflect.DeepEqual(now.NetworksAttachments, old.NetworksAttachments) {
		w.connected = now
		if _, w.connectErr = w.a.cfg.Network.Connect(ctx, now); w.connectErr != nil && ctx.Err() == nil {
			w.a.cfg.Logger.Error("failed to change the networks of a container", "task", w.id, "error", w.connectErr)
		}
		w.emitAttachments(events.ActionConnect, now.NetworksAttachments, old.NetworksAttachments)
		w.emitAttachments(events.ActionDisconnect, old.NetworksAttachments, now.NetworksAttachments)
		if w.status().State == swarm.TaskStateRunning {
			w.publish(now, endpoint.Ready)
			if missing := w.awaitApplied(ctx); len(missing) > 0 && ctx.Err() == nil {
				w.a.cfg.Logger.Warn("failed to confirm that all nodes received the new name or networks of a container",
					"task", w.id, "silent", missing)
			}
		}
	}
	w.a.cfg.Standalone.NetworksApplied(now, w.connectErr)
	return now
}

// containerOf returns the id of the container for which the managers made the task, "" for a service's task.
func containerOf(t *api.Task) string {
	if t == nil || !t.Standalone() || t.Spec.NetworkAttachmentSpec == nil {
		return ""
	}
	return t.Spec.NetworkAttachmentSpec.ContainerID
}

// containerID returns the id of the task's container.
func (w *taskRunner) containerID() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.containerIDLocked()
}

// containerIDLocked is called with mu held.
func (w *taskRunner) containerIDLocked() string {
	if w.local.Container != "" {
		return w.local.Container
	}
	return api.ContainerID(w.id)
}

// isStandalone reports whether the task's container belongs to no service.
func (w *taskRunner) isStandalone() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.local.Container != "" && w.a.cfg.Standalone != nil
}

// filesDir returns the directory of the container's files. A standalone container outlives its task, so its files
// are not in the task's directory.
func (w *taskRunner) filesDir() string {
	if w.isStandalone() {
		return filepath.Join(StandaloneDir(w.a.cfg.Dir), w.containerID())
	}
	return w.dir()
}

// stop stops the task's container, unless the container already runs as another task.
func (w *taskRunner) stop(ctx context.Context, t *api.Task) error {
	if w.isStandalone() && !w.a.cfg.Standalone.RunsAs(w.containerID(), w.id) {
		return nil
	}
	return ignoreMissing(w.a.cfg.Runtime.Stop(ctx, w.containerID(), "", grace(t)))
}

// removeContainer removes the container of a task that is no longer assigned. A standalone container is only
// stopped while its user keeps it.
func (w *taskRunner) removeContainer(ctx context.Context) error {
	if !w.isStandalone() || !w.a.cfg.Standalone.Exists(w.containerID()) {
		return w.a.cfg.Runtime.Remove(ctx, w.containerID())
	}
	_, seen := w.current()
	if seen == nil {
		seen = &api.Task{}
	}
	return w.stop(ctx, seen)
}
