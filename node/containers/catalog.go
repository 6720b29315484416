package containers

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/agent"
	"shoal/node/runtime"
)

// Tasks knows the tasks of this node. *agent.Agent implements it.
type Tasks interface {
	// Task returns the last assigned version of a task, nil for an unknown one.
	Task(taskID string) *api.Task
	Status(taskID string) (status swarm.TaskStatus, known bool)
	// Health returns the health of a task, nil without a health check.
	Health(taskID string) *container.Health
	// Stop stops the container of a service's task once no node sends new clients to it. signal is "" for the
	// container's own stop signal.
	Stop(ctx context.Context, taskID, signal string, grace time.Duration) error
}

// Catalog finds the containers of a node, both standalone containers and the containers of service tasks.
type Catalog struct {
	Runtime *agent.Containers
	// Standalone may be nil if the node runs only tasks.
	Standalone *Store
	// Tasks returns nil on a node without tasks.
	Tasks func() Tasks
}

// Record returns the record of a standalone container.
func (l Catalog) Record(id string) (Record, bool) {
	if l.Standalone == nil {
		return Record{}, false
	}
	return l.Standalone.Get(id)
}

// Task returns the task of a container. It returns nil if the container has no task or the node has forgotten it.
func (l Catalog) Task(c runtime.Status) *api.Task {
	if tasks := l.Tasks(); tasks != nil {
		return tasks.Task(c.Labels[runtime.LabelTask])
	}
	return nil
}

// Of selects the Lifecycle of a container.
func (l Catalog) Of(c runtime.Status) Container {
	var life Lifecycle = task{l, c}
	if r, known := l.Record(c.ID); known {
		life = standalone{l.Standalone, c, r}
	} else if l.Standalone != nil && c.Labels[runtime.LabelTask] == "" {
		life = unrecorded{task{l, c}}
	}
	return Container{c, life, l.Runtime}
}

// List returns the containers that docker ps --all shows, in no order. It omits the containers of plugins.
func (l Catalog) List(ctx context.Context) ([]runtime.Status, error) {
	list, err := l.Runtime.List(ctx)
	return slices.DeleteFunc(list, func(c runtime.Status) bool { return c.Labels[runtime.PluginLabel] != "" }), err
}

// Find looks a container up by id, name or unique prefix of the id. The container of a running task also has the task's
// short name, such as web.3. The error is of kind api.NotFound if there is none.
func (l Catalog) Find(ctx context.Context, ref string) (Container, error) {
	list, err := l.List(ctx)
	if err != nil {
		return Container{}, err
	}
	var named, begin []runtime.Status
	for _, c := range list {
		switch {
		case c.ID == ref, c.Name == strings.TrimPrefix(ref, "/"):
			return l.Of(c), nil
		case c.State == runtime.Running && c.Name == ref+"."+c.Labels[runtime.LabelTask]:
			named = append(named, c)
		case strings.HasPrefix(c.ID, ref):
			begin = append(begin, c)
		}
	}
	c, err := api.Pick("container", ref, nil, named, begin)
	if api.KindOf(err) == api.NotFound {
		err = notFound(list, ref)
	}
	return l.Of(c), err
}

// notFound returns the error for a name that no container has. If a service has it, the error names one of its tasks.
func notFound(list []runtime.Status, ref string) error {
	var tasks []string
	for _, c := range list {
		if c.State == runtime.Running && ref != "" && c.Labels[runtime.LabelServiceName] == ref {
			tasks = append(tasks, strings.TrimSuffix(c.Name, "."+c.Labels[runtime.LabelTask]))
		}
	}
	if len(tasks) > 0 {
		return runtime.ServiceIsNoContainer(ref, slices.Min(tasks))
	}
	return runtime.NoSuchContainer(ref)
}

// FindStarted is Find, but waits while a client starts the container. Docker shows no container in the middle of its
// start. A stop or kill that did not wait would find the container stopped, and then leave it running.
func (l Catalog) FindStarted(ctx context.Context, ref string) (Container, error) {
	c, err := l.Find(ctx, ref)
	if _, own := l.Record(c.ID); err != nil || !own || c.State == runtime.Running {
		return c, err
	}
	l.Standalone.AwaitStart(ctx, c.ID)
	return l.Find(context.WithoutCancel(ctx), c.ID)
}
