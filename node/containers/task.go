package containers

import (
	"context"
	"errors"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/runtime"
	"shoal/node/runtime/logfile"
)

// task is the Lifecycle of the container of a service task. Clients may stop, kill and remove the container. The task
// has then ended, and the managers replace it if the service requires that. Only the service can change anything else.
type task struct {
	catalog Catalog
	runtime.Status
}

func (t task) service() string                     { return t.Labels[runtime.LabelServiceName] }
func (t task) Ended() bool                         { return t.State == runtime.Exited }
func (task) Restarting() bool                      { return false }
func (task) RemoveUnstarted(context.Context) error { return nil }
func (task) keepStopped() error                    { return nil }

func (t task) Spec() *swarm.ContainerSpec {
	if known := t.catalog.Task(t.Status); known != nil {
		return known.Spec.ContainerSpec
	}
	return nil
}

func (t task) Start(context.Context) error {
	return api.Errorf(api.Conflict, "container %s can only be started by its service: use docker service update "+
		"--force %s to start new tasks", t.Name, t.service())
}

func (t task) Rename(context.Context, string) error {
	return api.Errorf(api.Conflict, "container %s belongs to a service and cannot be renamed: create a new service "+
		"with docker service create --name", t.Name)
}

func (t task) Update(context.Context, container.UpdateConfig) error {
	return api.Errorf(api.Conflict, "the limits of container %s are managed by its service: use docker service "+
		"update %s with --limit-cpu, --limit-memory or --limit-pids", t.Name, t.service())
}

func (t task) Connect(_ context.Context, to Network) error {
	return t.errNetworks("--network-add", to.Target)
}
func (t task) Disconnect(_ context.Context, network string) error {
	return t.errNetworks("--network-rm", network)
}

func (t task) errNetworks(flag, network string) error {
	return api.Errorf(api.Conflict, "the networks of container %s are managed by its service: use docker service "+
		"update %s %s %s", t.Name, flag, network, t.service())
}

// Remove kills the container first if force is true. The task's history keeps the exit code.
func (t task) Remove(ctx context.Context, force, volumes bool) error {
	switch {
	case t.State == runtime.Running && !force:
		return api.Errorf(api.Conflict,
			"cannot remove container \"/%s\": container is running: stop the container before removing or force remove",
			t.Name)
	case t.State == runtime.Created:
		return api.Errorf(api.Conflict, "container %s is about to start for service %s: use docker service scale or "+
			"docker service rm to remove its task", t.Name, t.service())
	}
	if err := t.catalog.Runtime.Remove(ctx, t.ID); err != nil {
		return err
	}
	_, err := logfile.Shorten(t.LogPath, 0)
	if s := t.catalog.Standalone; s != nil && t.State == runtime.Exited {
		err = errors.Join(err, s.cfg.Volumes.Unmount(ctx, t.Labels[runtime.LabelTask]),
			s.cfg.Volumes.Release(ctx, t.ID, volumes))
	}
	return err
}

func (t task) stop(ctx context.Context, signal string, grace time.Duration) error {
	if tasks, id := t.catalog.Tasks(), t.Labels[runtime.LabelTask]; tasks != nil && id != "" {
		return tasks.Stop(ctx, id, signal, grace)
	}
	return t.catalog.Runtime.Stop(ctx, t.ID, signal, grace)
}

// restart rejects a task that the managers would not replace. If the task has ended, they have already decided that.
func (t task) restart(_ context.Context, stop func() error) error {
	if t.Ended() || !replaceable(t.catalog.Task(t.Status)) {
		return runtime.NotRestartable(t.Name, t.service())
	}
	return stop()
}

// replaceable reports whether the managers replace a task that is stopped. An unknown task, nil, counts as replaceable.
func replaceable(t *api.Task) bool {
	if t == nil {
		return true
	}
	p := t.Spec.RestartPolicy
	return t.JobIteration == nil && (p == nil || p.Condition == "" || p.Condition == swarm.RestartPolicyConditionAny)
}
