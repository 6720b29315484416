package daemon

import (
	"context"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/dataplane/doorbell"
	"shoal/node/agent"
	"shoal/node/netsync"
	"shoal/node/usage"
)

// ownKernel reports whether the namespaces of tasks are those of this machine's kernel.
func (h Host) ownKernel() bool { return h.Namespaces == nil }

// newSampler returns the sampler of the node and the agent's tasks, nil if the node has no machine to measure.
func (d *Daemon) newSampler(a *agent.Agent, syncer *netsync.Syncer) *usage.Sampler {
	if !d.host.ownKernel() {
		return nil
	}
	return usage.New(usage.Config{
		Machine: usage.Kernel{NamespacePath: syncer.NamespacePath}, Stats: d.host.Runtime.Stats,
		Tasks: func() []usage.Task { return scalingTasks(a) }, Limits: d.cfg.BusyAt, Logger: d.cfg.Logger,
		Changed: func(messages []string) { d.capabilities.setMessages("usage", messages); a.RequestReport() },
	})
}

// scalingTasks returns the running tasks whose services scale by their load.
func scalingTasks(a *agent.Agent) (tasks []usage.Task) {
	assigned := a.Assigned()
	for id, t := range assigned.Tasks {
		s := assigned.Services[t.ServiceID]
		if s == nil || !t.ShouldRun() || s.Spec.Labels[api.LabelScale] == "" {
			continue
		}
		if status, _ := a.Status(id); status.State == swarm.TaskStateRunning {
			tasks = append(tasks, usage.Task{
				ID: id, ServiceID: s.ID, ContainerID: agent.ContainerID(id), Policy: api.ScaleOf(s.Spec.Labels),
			})
		}
	}
	return tasks
}

// newDoor returns what holds the clients of standby tasks, nil if the node's kernel is not the machine's.
func (d *Daemon) newDoor(syncer *netsync.Syncer) agent.Door {
	if !d.host.ownKernel() {
		return nil
	}
	return door{syncer}
}

// door implements agent.Door.
type door struct{ syncer *netsync.Syncer }

func (d door) Hold(ctx context.Context, taskID string) error {
	return doorbell.Hold(ctx, d.syncer.NamespacePath(taskID))
}

func (d door) Release(ctx context.Context, taskID string) error {
	return doorbell.Release(ctx, d.syncer.NamespacePath(taskID))
}

func (d door) AwaitCall(ctx context.Context, taskID string) error {
	bell, err := doorbell.Listen(d.syncer.NamespacePath(taskID))
	if err != nil {
		return err
	}
	defer func() { go bell.Close() }() // the kernel takes tens of milliseconds for that, and a client waits
	return bell.Wait(ctx)
}
