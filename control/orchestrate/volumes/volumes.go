// Package volumes plans the lifecycle of cluster volumes. A CSI driver creates a volume, publishes it on the nodes
// whose tasks use it, and unpublishes it when the last of those tasks has ended. The driver deletes the volume after a
// user has removed it and no task or service uses it.
//
// api.ClusterVolume.CallsOn derives the driver calls from the volume, and Plan advances one step whenever a node
// reports the result of a call. Plan is pure: it never calls a driver, reads a clock or writes to the store.
package volumes

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal/control/api"
	"shoal/control/orchestrate"
)

// View is the state that the planner reads. A missing object is nil.
type View interface {
	Node(id string) *api.Node
	Nodes() []*api.Node
	// TasksByVolume returns the live tasks that were given the volume.
	TasksByVolume(id string) []*api.Task
	Services() []*api.Service
	// File returns the secret that has the name now.
	File(kind api.Kind, name string) api.FileObject
}

// planner makes the next version of one volume.
type planner struct {
	View
	next *api.ClusterVolume
	// users are the tasks that may write to the volume.
	users []*api.Task
	// gone is set once the volume has come to its end.
	gone bool
}

// Plan plans one volume.
func Plan(now time.Time, v View, old *api.ClusterVolume) (p orchestrate.Plan) {
	s := planner{View: v, next: old.Copy(), users: users(v, old.ID)}
	if s.next.Spec.Availability == volume.AvailabilityDrain {
		for _, t := range s.users {
			if t.ShouldRun() {
				p.Add(orchestrate.SetDesiredState(now, t, swarm.TaskStateShutdown))
			}
		}
	}
	s.next.Error = "" // found again, if it lasts
	s.findSecrets()
	s.applyResults()
	s.publish()
	s.unpublish()
	s.remove()
	s.chooseController()
	switch {
	case s.gone && len(s.users) == 0:
		p.Add(api.Delete(old))
	case !reflect.DeepEqual(old, s.next):
		p.Add(api.Update(s.next))
	}
	return p
}

// users returns the live tasks that were given the volume. A task of a removed node that is to stop cannot be told so
// any more, and counts as ended.
func users(v View, id string) (users []*api.Task) {
	for _, t := range v.TasksByVolume(id) {
		if t.ShouldRun() || v.Node(t.NodeID) != nil {
			users = append(users, t)
		}
	}
	return users
}

// findSecrets notes which secrets have the names now. A secret that is gone stays noted: the driver needs it to delete
// the volume, and its absence is an error of that call.
func (s *planner) findSecrets() {
	found := maps.Clone(s.next.SecretIDs)
	for _, ref := range s.next.Spec.Secrets {
		if file := s.File(api.KindSecret, ref.Secret); file != nil {
			if found == nil {
				found = map[string]string{}
			}
			found[ref.Key] = file.ObjectID()
		}
	}
	s.next.SecretIDs = found
}

// applyResults makes the steps that the nodes' drivers have completed.
func (s *planner) applyResults() {
	for _, nodeID := range s.next.NodesOf() {
		n := s.Node(nodeID)
		if n == nil {
			continue
		}
		for _, r := range n.VolumeResults {
			if r.Volume == s.next.ID && slices.Contains(s.next.CallsOn(nodeID), r.VolumeCall) {
				s.apply(r)
			}
		}
	}
}

func (s *planner) apply(r api.VolumeResult) {
	done := r.Error == ""
	switch r.Action {
	case api.VolumeCreate:
		s.next.Error = r.Error
		if done && r.Info != nil {
			s.next.Info = *r.Info
		}
		s.gone = r.Refused && s.next.Removal.Requested
		return
	case api.VolumeDelete:
		s.next.Error, s.gone = r.Error, done
		return
	}
	p := s.next.Publication(r.Node)
	p.Error = r.Error
	if !done {
		return
	}
	switch r.Action {
	case api.VolumePublish:
		p.State, p.Context = volume.StatePublished, r.Context
	case api.VolumeUnstage:
		s.move(p, volume.StatePendingUnpublish)
	case api.VolumeUnpublish:
		s.next.Publications = slices.DeleteFunc(s.next.Publications,
			func(other api.VolumePublication) bool { return other.NodeID == r.Node })
	}
}

// move gives a publication another state. The results of earlier driver calls do not count for it.
func (s *planner) move(p *api.VolumePublication, state volume.PublishState) {
	s.next.LastCall++
	p.State, p.Call, p.Error = state, s.next.LastCall, ""
}

// used reports whether a task on the node has the volume. A removed node has none.
func (s *planner) used(nodeID string) bool {
	return s.Node(nodeID) != nil && slices.ContainsFunc(s.users, func(t *api.Task) bool { return t.NodeID == nodeID })
}

// publish gives the volume to the nodes whose tasks need it. If only one node at a time may have it, the next one waits
// until the previous one has given it back.
func (s *planner) publish() {
	if !s.next.Created() || s.next.Removal.Deleting {
		return
	}
	for _, t := range s.users {
		waits := s.next.SingleNode() && len(s.next.Publications) > 0
		if waits || !s.used(t.NodeID) || s.next.Publication(t.NodeID) != nil {
			continue
		}
		driver := s.Node(t.NodeID).CSIInfo(s.next.Spec.Driver)
		if driver == nil || s.givesBack(driver.NodeID) {
			continue // the driver comes back, or the task is replaced
		}
		p := api.VolumePublication{NodeID: t.NodeID, DriverNodeID: driver.NodeID}
		s.move(&p, volume.StatePending)
		s.next.Publications = append(s.next.Publications, p)
	}
	slices.SortFunc(s.next.Publications,
		func(a, b api.VolumePublication) int { return strings.Compare(a.NodeID, b.NodeID) })
}

// givesBack reports whether the machine that a driver knows by the id still has the volume as another node, which was
// removed from the swarm. Taking it from that one would take it from the machine.
func (s *planner) givesBack(driverNodeID string) bool {
	return driverNodeID != "" && slices.ContainsFunc(s.next.Publications,
		func(p api.VolumePublication) bool { return p.DriverNodeID == driverNodeID })
}

// unpublish takes the volume back from nodes without a task that has it: first the node unmounts it, then the
// controller's driver takes it away. A node that is down may still write to it, and keeps it until it is back or
// removed from the swarm. If another task comes before the node has unmounted the volume, the node keeps it.
func (s *planner) unpublish() {
	for i := range s.next.Publications {
		p := &s.next.Publications[i]
		if s.used(p.NodeID) {
			if p.State == volume.StatePendingNodeUnpublish {
				s.move(p, volume.StatePublished)
			}
			continue
		}
		there := s.Node(p.NodeID) != nil
		switch {
		case p.State == volume.StatePublished && there:
			s.move(p, volume.StatePendingNodeUnpublish)
		case p.State == volume.StatePending, !there && p.State != volume.StatePendingUnpublish:
			s.move(p, volume.StatePendingUnpublish)
		}
	}
}

// remove has the driver delete a removed volume that nothing uses any more. A volume that no driver was asked to make,
// or whose driver is not to be asked, is gone at once.
func (s *planner) remove() {
	if !s.next.Removal.Requested || len(s.users) > 0 ||
		!s.next.Removal.Deleting && len(NamedBy(s.Services(), s.next)) > 0 {
		return
	}
	if s.next.Removal.Force || !s.next.Created() && s.next.Controller == "" {
		s.gone = true
	}
	s.next.Removal.Deleting = s.next.Created() && len(s.next.Publications) == 0
}

// NamedBy returns the names of the services that keep a removed volume, even while none of their tasks has it: a crash
// or an update of a database must not delete its data. A drained volume is kept by none.
func NamedBy(services []*api.Service, v *api.ClusterVolume) (names []string) {
	if v.Spec.Availability == volume.AvailabilityDrain {
		return nil
	}
	for _, service := range services {
		if v.IsNamedBy(service) {
			names = append(names, service.Spec.Name)
		}
	}
	slices.Sort(names)
	return names
}

// chooseController chooses another node to make the controller's calls if there are some to make and the chosen one
// cannot. It prefers managers: the node gets the volume's secrets, and a worker says itself which drivers it has.
func (s *planner) chooseController() {
	able := func(n *api.Node) bool {
		return n != nil && n.Status.State == swarm.NodeStateReady && n.HasController(s.next.Spec.Driver)
	}
	if s.gone || len(s.next.CallsOn(s.next.Controller)) == 0 || able(s.Node(s.next.Controller)) {
		return
	}
	manager := func(n *api.Node) bool { return n.Spec.Role == swarm.NodeRoleManager && able(n) }
	for _, fits := range []func(*api.Node) bool{manager, able} {
		if i := slices.IndexFunc(s.Nodes(), fits); i >= 0 {
			s.next.Controller = s.Nodes()[i].ID
			return
		}
	}
	s.next.Error = "no available node runs the controller service of the storage driver " + s.next.Spec.Driver
}
