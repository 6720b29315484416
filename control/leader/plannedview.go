package leader

import (
	"slices"

	"shoal/control/api"
	"shoal/control/store"
)

// plannedView is a view of the store plus planned operations that are not committed yet. Each planner sees the
// decisions of the planners before it, and several operations on one object are merged into one. So a service can be
// created, given addresses and placed in one commit.
type plannedView struct {
	*store.View
	ops   map[api.Key]api.Op
	order []api.Key
	// createdTasks holds the ids of the newly created tasks by service id.
	createdTasks map[string][]string
	// createdBindings contains the newly created bindings by volume name.
	createdBindings map[string][]*api.VolumeBinding
	// nodes and tasks cache look-ups, because each planner reads all tasks of a service and their nodes. tasks is keyed
	// by service id.
	nodes map[string]*api.Node
	tasks map[string][]*api.Task
}

func newPlannedView(v *store.View) *plannedView {
	return &plannedView{View: v, ops: map[api.Key]api.Op{}, createdTasks: map[string][]string{},
		createdBindings: map[string][]*api.VolumeBinding{},
		nodes:           map[string]*api.Node{}, tasks: map[string][]*api.Task{}}
}

// add records a planned operation and merges it with an earlier one on the same object.
func (d *plannedView) add(op api.Op) {
	k := api.KeyOf(op.Object)
	if k.Kind == api.KindTask {
		clear(d.tasks)
	}
	before, known := d.ops[k]
	if !known {
		d.order = append(d.order, k)
		if t, ok := op.Object.(*api.Task); ok && op.Action == api.ActionCreate {
			d.createdTasks[t.ServiceID] = append(d.createdTasks[t.ServiceID], t.ID)
		}
		if b, ok := op.Object.(*api.VolumeBinding); ok && op.Action == api.ActionCreate {
			d.createdBindings[b.Volume] = append(d.createdBindings[b.Volume], b)
		}
	}
	switch {
	case known && before.Action == api.ActionDelete && op.Action == api.ActionCreate: // a binding's ID can repeat
		op.Action = api.ActionUpdate
	case known && before.Action == api.ActionCreate && op.Action == api.ActionUpdate:
		op.Action, op.IfVersion = api.ActionCreate, 0
	case known && op.Action == api.ActionUpdate && op.IfVersion == 0:
		op.IfVersion = before.IfVersion
	}
	d.ops[k] = op
}

// list returns the operations in the order in which their objects were first changed. It omits tasks that were both
// created and deleted in the plannedView.
func (d *plannedView) list() []api.Op {
	// Bindings come first, so that a task is never committed in an earlier batch than its binding.
	var bindings []api.Op
	ops := make([]api.Op, 0, len(d.order))
	for _, k := range d.order {
		op := d.ops[k]
		if op.Action == api.ActionDelete && !d.stored(k) {
			continue
		}
		if k.Kind == api.KindVolumeBinding {
			bindings = append(bindings, op)
		} else {
			ops = append(ops, op)
		}
	}
	return slices.Insert(ops, 0, bindings...)
}

func (d *plannedView) stored(k api.Key) bool {
	return k.Kind != api.KindTask || d.View.Task(k.ID) != nil
}

// Object returns the object with the planned changes.
func (d *plannedView) Object(k api.Key) api.Object {
	if op, ok := d.ops[k]; ok {
		return objectAfter(op)
	}
	return d.View.Object(k)
}

// Cluster returns the cluster with the planned changes.
func (d *plannedView) Cluster() *api.Cluster {
	stored := d.View.Cluster()
	if stored == nil {
		return nil
	}
	if op, ok := d.ops[api.KeyOf(stored)]; ok {
		c, _ := objectAfter(op).(*api.Cluster)
		return c
	}
	return stored
}

// Service returns the service with the planned changes.
func (d *plannedView) Service(serviceID string) *api.Service {
	if op, ok := d.ops[api.Key{Kind: api.KindService, ID: serviceID}]; ok {
		s, _ := objectAfter(op).(*api.Service)
		return s
	}
	return d.View.Service(serviceID)
}

// Node returns the stored node.
func (d *plannedView) Node(nodeID string) *api.Node {
	n, known := d.nodes[nodeID]
	if !known {
		n = d.View.Node(nodeID)
		d.nodes[nodeID] = n
	}
	return n
}

// TasksByService returns the service's tasks with the planned changes. The list belongs to the caller.
func (d *plannedView) TasksByService(serviceID string) []*api.Task {
	tasks, known := d.tasks[serviceID]
	if !known {
		tasks = d.plannedTasks(serviceID)
		d.tasks[serviceID] = tasks
	}
	return slices.Clone(tasks)
}

func (d *plannedView) plannedTasks(serviceID string) []*api.Task {
	stored := d.View.TasksByService(serviceID)
	tasks := make([]*api.Task, 0, len(stored)+len(d.createdTasks[serviceID]))
	for _, t := range stored {
		if op, ok := d.ops[api.Key{Kind: api.KindTask, ID: t.ID}]; ok {
			t, _ = objectAfter(op).(*api.Task)
		}
		if t != nil {
			tasks = append(tasks, t)
		}
	}
	for _, taskID := range d.createdTasks[serviceID] {
		if t, _ := objectAfter(d.ops[api.Key{Kind: api.KindTask, ID: taskID}]).(*api.Task); t != nil {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

// TasksByVolume returns the live tasks that were given the cluster volume, with the planned changes. A task that gets
// it in this plan is missing: its commit has the volume planned again.
func (d *plannedView) TasksByVolume(volumeID string) (tasks []*api.Task) {
	for _, t := range d.View.TasksByVolume(volumeID) {
		if op, ok := d.ops[api.Key{Kind: api.KindTask, ID: t.ID}]; ok {
			t, _ = objectAfter(op).(*api.Task)
		}
		if t != nil {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

// objectAfter returns the object as it is after the operation, nil if the operation deletes it.
func objectAfter(op api.Op) api.Object {
	if op.Action == api.ActionDelete {
		return nil
	}
	return op.Object
}
