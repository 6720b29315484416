package daemon

import (
	"context"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/activator"
	"shoal/dataplane/httpproxy"
	"shoal/dataplane/netpolicy"
	"shoal/node/agent"
	"shoal/node/netsync"
	"shoal/node/runtime"
	"shoal/node/usage"
)

// ownKernel reports whether the namespaces of tasks are those of this machine's kernel.
func (h Host) ownKernel() bool { return h.Namespaces == nil }

// newSampler returns the sampler of the node and the agent's tasks, nil if the node has no machine to measure.
func (d *Daemon) newSampler(
	a *agent.Agent, syncer *netsync.Syncer, requests func() (httpproxy.Stats, error),
) *usage.Sampler {
	if !d.host.ownKernel() {
		return nil
	}
	return usage.New(usage.Config{
		Machine: usage.Kernel{NamespacePath: syncer.NamespacePath, Policy: syncer.DesiredPolicy},
		Disk:    d.diskUsed, Limits: d.cfg.BusyAt,
		Tasks: func(ctx context.Context) []usage.Task { return d.runningTasks(ctx, a) }, Logger: d.cfg.Logger,
		Requests: requests,
		ScalesByRequests: func(serviceID string) bool {
			s := a.Assigned().Services[serviceID]
			return s != nil && s.Spec.Labels[labels.ScaleRequests] != ""
		},
		Changed: func(conditions []api.Condition) {
			d.capabilities.setConditions("usage", conditions)
			a.RequestReport()
		},
	})
}

// runningTasks returns the running tasks of services.
func (d *Daemon) runningTasks(ctx context.Context, a *agent.Agent) (tasks []usage.Task) {
	assigned := a.Assigned()
	for id, t := range assigned.Tasks {
		if status, _ := a.Status(id); t.Standalone() || status.State != swarm.TaskStateRunning {
			continue
		}
		c, err := d.host.Runtime.Get(ctx, api.ContainerID(id))
		if err != nil || c.State != runtime.Running {
			continue // it has just ended
		}
		task := usage.Task{ID: id, ServiceID: t.ServiceID, ContainerID: c.ID, PID: c.PID}
		if s := assigned.Services[t.ServiceID]; s != nil && t.ShouldRun() && s.Spec.Labels[labels.Scale] != "" {
			task.Policy = new(labels.ScaleOf(s.Spec.Labels))
		}
		tasks = append(tasks, task)
	}
	return tasks
}

// newActivator returns what holds the clients of standby tasks, nil if the node's kernel is not the machine's.
func (d *Daemon) newActivator(syncer *netsync.Syncer) agent.Activator {
	if !d.host.ownKernel() {
		return nil
	}
	return taskActivator{syncer}
}

// taskActivator implements agent.Activator.
type taskActivator struct{ syncer *netsync.Syncer }

func (d taskActivator) Hold(ctx context.Context, taskID string) error {
	return activator.Hold(ctx, d.syncer.NamespacePath(taskID))
}

func (d taskActivator) Release(ctx context.Context, taskID string) error {
	return activator.Release(ctx, d.syncer.NamespacePath(taskID))
}

func (d taskActivator) AwaitCall(ctx context.Context, taskID string) error {
	listener, err := activator.Listen(d.syncer.NamespacePath(taskID),
		func() netpolicy.Task { return d.syncer.DesiredPolicy(taskID) })
	if err != nil {
		return err
	}
	defer func() { go listener.Close() }() // the kernel takes tens of milliseconds for that, and a client waits
	return listener.Wait(ctx)
}
