package leader

import (
	"cmp"
	"maps"
	"reflect"
	"slices"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/localvolumes"
	"shoal/control/scheduler"
	"shoal/control/store"
	"shoal/control/template"
)

// volumeLocator implements scheduler.LocalVolumes for one round.
type volumeLocator struct{ d *plannedView }

// Locate implements scheduler.LocalVolumes.
func (l volumeLocator) Locate(t *api.Task) scheduler.Location { return localvolumes.Locate(l.d, t) }

// Bind implements scheduler.LocalVolumes.
func (l volumeLocator) Bind(t *api.Task) {
	localvolumes.Bind(l.d, t, func(ops ...api.Op) {
		for _, op := range ops {
			l.d.add(op)
		}
	})
}

// Bindings returns the bindings of a volume with the planned changes.
func (d *plannedView) Bindings(volume string) []*api.VolumeBinding {
	return d.withPlannedBindings(d.View.Bindings(volume), d.createdBindings[volume]...)
}

// BindingsByService returns the stored bindings with a claim of the service, with the planned changes.
func (d *plannedView) BindingsByService(name string) []*api.VolumeBinding {
	return d.withPlannedBindings(d.View.BindingsByService(name))
}

// PathBindings returns the bindings of all bind sources with the planned changes.
func (d *plannedView) PathBindings() []*api.VolumeBinding {
	var created []*api.VolumeBinding
	for _, name := range slices.Sorted(maps.Keys(d.createdBindings)) {
		if api.IsHostPath(name) {
			created = append(created, d.createdBindings[name]...)
		}
	}
	return d.withPlannedBindings(d.View.PathBindings(), created...)
}

func (d *plannedView) withPlannedBindings(stored []*api.VolumeBinding, created ...*api.VolumeBinding) (
	bindings []*api.VolumeBinding,
) {
	for _, b := range slices.Concat(stored, created) {
		if op, changed := d.ops[api.KeyOf(b)]; changed {
			b, _ = objectAfter(op).(*api.VolumeBinding)
		}
		if b != nil {
			bindings = append(bindings, b)
		}
	}
	return bindings
}

func (s *reconciler) planBinding(d *plannedView, k api.Key) {
	// A binding that this round has changed is planned again after the commit.
	if _, changed := d.ops[k]; !changed {
		if b := store.Get[*api.VolumeBinding](d.View, k.ID); b != nil {
			s.apply(d, k, localvolumes.PlanBinding(d, b))
		}
	}
}

func (s *reconciler) planVolumeMove(d *plannedView, k api.Key) {
	if m := store.Get[*api.VolumeMove](d.View, k.ID); m != nil {
		s.apply(d, k, localvolumes.PlanMove(s.now, d, s.sched, m))
	}
}

// planServiceVolumes binds the slots of a service, and stops the tasks whose volumes are leaving their node.
func (s *reconciler) planServiceVolumes(d *plannedView, service *api.Service) {
	localvolumes.PlanService(s.now, d, service, s.NewID, func(ops ...api.Op) {
		s.apply(d, api.KeyOf(service), orchestrate.Plan{Ops: ops})
	})
}

// wakeBindings queues the bindings that a change concerns, and the services whose tasks use a changed binding.
func (s *reconciler) wakeBindings(c store.Change) {
	var bindings []*api.VolumeBinding
	switch o := cmp.Or(c.New, c.Old).(type) {
	case *api.VolumeBinding:
		bindings = append(bindings, o)
		if o.Released || c.New == nil {
			s.wakeServicesWithVolumes(o.NodeID)
		}
	case *api.VolumeMove:
		for _, volume := range o.Volumes {
			bindings = append(bindings, s.Store.View().Bindings(volume)...)
		}
	case *api.Node:
		if volumesChanged(c) {
			bindings = s.Store.View().BindingsByNode(o.ID)
			s.wakeServicesWithVolumes(o.ID)
			s.wakeFailedOver(o)
			bindings = append(bindings, s.unclaimedBindings(s.Store.View().TasksByNode(o.ID)...)...)
		}
	case *api.Service:
		bindings = s.Store.View().BindingsByService(o.Spec.Name)
	case *api.Task:
		if (c.New == nil || !o.Alive()) && api.UsesNodeStorage(&o.Spec) {
			bindings = s.Store.View().BindingsByNode(o.NodeID)
		} else if o.NodeID != "" {
			bindings = s.unclaimedBindings(o)
		}
	}
	for _, b := range bindings {
		s.queue.add(api.KeyOf(b))
	}
}

// wakeFailedOver queues the services that may still use a copy that a failover to the node has replaced.
func (s *reconciler) wakeFailedOver(n *api.Node) {
	if n.Volumes == nil {
		return
	}
	for _, volume := range n.Volumes.FailedOver {
		for _, b := range s.Store.View().Bindings(volume) {
			s.wakeServicesWithVolumes(b.NodeID)
		}
	}
}

// unclaimedBindings returns the bindings that the tasks can make obsolete by using any copy.
func (s *reconciler) unclaimedBindings(tasks ...*api.Task) (bindings []*api.VolumeBinding) {
	v := s.Store.View()
	for _, t := range tasks {
		if !api.UsesNodeStorage(&t.Spec) {
			continue
		}
		if service := v.Service(t.ServiceID); service != nil && !orchestrate.Stays(v, service) {
			for _, volume := range template.LocalVolumes(&service.Spec, &t.Spec, t.Slot) {
				bindings = append(bindings, v.Bindings(volume)...)
			}
			for _, path := range service.WatchedPaths() {
				bindings = append(bindings, v.Bindings(path)...)
			}
		}
	}
	return slices.DeleteFunc(bindings, func(b *api.VolumeBinding) bool { return len(b.Claims) > 0 })
}

// volumesChanged reports whether a node's volumes, or what is known about them, have changed.
func volumesChanged(c store.Change) bool {
	before, _ := c.Old.(*api.Node)
	after, _ := c.New.(*api.Node)
	return before == nil || after == nil || before.Status.State != after.Status.State ||
		!reflect.DeepEqual(before.Volumes, after.Volumes) || !maps.Equal(before.Paths, after.Paths) ||
		!maps.Equal(before.OutdatedVolumes, after.OutdatedVolumes)
}

func (s *reconciler) wakeServicesWithVolumes(nodeID string) {
	for _, t := range s.Store.View().TasksByNode(nodeID) {
		if api.UsesNodeStorage(&t.Spec) {
			s.addService(t.ServiceID)
		}
	}
}

// wakeVolumeMoves queues the moves that a change concerns, and the services whose tasks a changed move stops.
func (s *reconciler) wakeVolumeMoves(c store.Change) {
	var moves []*api.VolumeMove
	switch o := cmp.Or(c.New, c.Old).(type) {
	case *api.VolumeMove:
		moves = append(moves, o)
		s.wakeServicesWithVolumes(o.From)
		s.wakeServicesWithVolumes(o.To)
	case *api.VolumeBinding:
		moves = s.Store.View().Moves(o.Volume)
		for _, m := range moves {
			if !m.Finished { // a task on the target may wait for this binding
				s.wakeServicesWithVolumes(m.To)
			}
		}
	case *api.Node:
		moves = s.Store.View().MovesByNode(o.ID)
	case *api.Cluster, *api.Service: // a service may no longer follow its volume
		moves = store.All[*api.VolumeMove](s.Store.View())
	case *api.Task:
		if api.UsesNodeStorage(&o.Spec) {
			moves = s.Store.View().MovesByNode(o.NodeID)
		}
	}
	for _, m := range moves {
		s.queue.add(api.KeyOf(m))
	}
}
