package leader

import (
	"cmp"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/store"
)

// wakePlanners queues the objects that a change concerns.
func (s *reconciler) wakePlanners(c store.Change) {
	for _, p := range planners {
		p.wake(s, c)
	}
}

// wakeCluster queues the cluster if it or a node has changed.
func (s *reconciler) wakeCluster(c store.Change) {
	if k := c.Kind(); k == api.KindCluster || k == api.KindNode {
		for _, cluster := range s.Store.View().Objects(api.KindCluster) {
			s.queue.add(api.KeyOf(cluster))
		}
	}
}

// wakeNode queues a node if it or a task on it that belongs to no service has changed.
func (s *reconciler) wakeNode(c store.Change) {
	switch o := cmp.Or(c.New, c.Old).(type) {
	case *api.Node:
		s.noteArrival(c)
		s.queue.add(api.KeyOf(o))
	case *api.Task:
		if o.Standalone() {
			s.queue.add(api.Key{Kind: api.KindNode, ID: o.NodeID})
		}
	}
}

// wakeServices queues the services that a change concerns.
func (s *reconciler) wakeServices(c store.Change) {
	switch o := cmp.Or(c.New, c.Old).(type) {
	case *api.Cluster:
		before, _ := c.Old.(*api.Cluster)
		if before == nil || !reflect.DeepEqual(before.Spec.Orchestration, o.Spec.Orchestration) ||
			before.Spec.Labels[labels.DefaultVolume] != o.Spec.Labels[labels.DefaultVolume] {
			for _, service := range s.Store.View().Services() {
				s.queue.add(api.KeyOf(service))
			}
		}
	case *api.Node:
		s.nodeChanged(c)
	case *api.Service:
		s.queue.add(api.KeyOf(o))
		s.wakeDependents(o.Spec.Name)
		delete(s.nodeSensitive, o.ID)
		if c.New != nil && (o.PerNode() || len(orchestrate.Constraints(&o.Spec.TaskTemplate)) > 0) {
			s.nodeSensitive[o.ID] = true
		}
	case *api.Task:
		s.taskChanged(c)
	case api.FileObject:
		if o.FileState().Former == api.FileReplaced {
			for _, service := range s.Store.View().ServicesUsing(api.KeyOf(o)) {
				s.queue.add(api.KeyOf(service))
			}
		}
	}
}

// nodeChanged queues the services with tasks on the node and all global or constrained services, unless only fields
// changed that no orchestrator reads.
func (s *reconciler) nodeChanged(c store.Change) {
	before, _ := c.Old.(*api.Node)
	after, _ := c.New.(*api.Node)
	if before != nil && after != nil && sameForOrchestrators(before, after) {
		return
	}
	for _, t := range s.Store.View().TasksByNode(cmp.Or(before, after).ID) {
		s.addService(t.ServiceID)
		s.wakeDependents(t.ServiceName)
	}
	for serviceID := range s.nodeSensitive {
		s.addService(serviceID)
	}
}

// sameForOrchestrators reports whether the orchestrators would plan the same for both versions of a node. It must
// compare every field that a placement constraint can name, see constraint.Constraint.match.
func sameForOrchestrators(a, b *api.Node) bool {
	return a.Status.State == b.Status.State && a.Status.Addr == b.Status.Addr && a.DownSince.Equal(b.DownSince) &&
		reflect.DeepEqual(a.Spec, b.Spec) && a.Description.Hostname == b.Description.Hostname &&
		a.Description.Platform == b.Description.Platform && slices.Equal(a.Survivors, b.Survivors) &&
		reflect.DeepEqual(a.Description.Engine.Labels, b.Description.Engine.Labels) && reflect.DeepEqual(a.LAN, b.LAN)
}

// taskChanged queues the task's service, unless the task only moved from one state before running to another. A task
// that is prepared to replace another one counts: that one can stop now. So does any change of a successor, which may
// have been refused.
func (s *reconciler) taskChanged(c store.Change) {
	before, _ := c.Old.(*api.Task)
	after, _ := c.New.(*api.Task)
	if before != nil && after != nil && before.DesiredState == after.DesiredState && before.NodeID == after.NodeID &&
		preparing(before) && preparing(after) && after.Move.Replaces == "" {
		return
	}
	t := cmp.Or(before, after)
	s.addService(t.ServiceID)
	s.wakeDependents(t.ServiceName)
}

// addService queues a service, unless the id is empty.
func (s *reconciler) addService(id string) {
	if id != "" {
		s.queue.add(api.Key{Kind: api.KindService, ID: id})
	}
}

// wakeDependents queues the services that wait for the one with the name.
func (s *reconciler) wakeDependents(name string) {
	for serviceID, names := range s.dependents {
		if slices.Contains(names, name) {
			s.addService(serviceID)
		}
	}
}

func preparing(t *api.Task) bool {
	prepared := t.DesiredState == swarm.TaskStateReady && t.Status.State == swarm.TaskStateReady
	return !prepared && api.Rank(t.Status.State) < api.Rank(swarm.TaskStateRunning)
}

// wakeVolumes queues the cluster volumes that a change concerns.
func (s *reconciler) wakeVolumes(c store.Change) {
	switch o := cmp.Or(c.New, c.Old).(type) {
	case *api.ClusterVolume:
		s.queue.add(api.KeyOf(o))
	case *api.Node:
		s.wakeVolumesOfNode(c)
	case *api.Secret:
		s.wakeVolumesThat(func(v *api.ClusterVolume) bool { return v.UsesSecret(o.Spec.Name) })
	case *api.Service:
		// Removed volumes wait for the services that name them.
		if before, _ := c.Old.(*api.Service); before != nil &&
			len(api.ClusterMounts(before.Spec.TaskTemplate.ContainerSpec)) > 0 {
			s.wakeVolumesThat(func(v *api.ClusterVolume) bool { return v.Removal.Requested })
		}
	case *api.Task:
		for _, t := range []api.Object{c.Old, c.New} {
			if t != nil {
				for _, a := range t.(*api.Task).Volumes {
					s.queue.add(api.Key{Kind: api.KindVolume, ID: a.ID})
				}
			}
		}
	}
}

// wakeVolumesOfNode queues the volumes for which the node has made a driver call. If it has come or gone, or its
// drivers have, any volume may be concerned.
func (s *reconciler) wakeVolumesOfNode(c store.Change) {
	before, _ := c.Old.(*api.Node)
	after, _ := c.New.(*api.Node)
	if before == nil || after == nil || before.Status.State != after.Status.State ||
		!reflect.DeepEqual(before.Description.CSIInfo, after.Description.CSIInfo) ||
		!reflect.DeepEqual(before.Description.Engine.Plugins, after.Description.Engine.Plugins) {
		s.wakeVolumesThat(func(*api.ClusterVolume) bool { return true })
		return
	}
	if !reflect.DeepEqual(before.VolumeResults, after.VolumeResults) {
		for _, r := range after.VolumeResults {
			s.queue.add(api.Key{Kind: api.KindVolume, ID: r.Volume})
		}
	}
}

func (s *reconciler) wakeVolumesThat(match func(*api.ClusterVolume) bool) {
	for _, v := range store.All[*api.ClusterVolume](s.Store.View()) {
		if match(v) {
			s.queue.add(api.KeyOf(v))
		}
	}
}
