package scheduler

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal/control/api"
)

// volumes has the cluster volumes, and the live tasks that were given them.
type volumes struct {
	byID map[string]*api.ClusterVolume
	// users holds the tasks of each volume by their ids.
	users map[string]map[string]volumeUser
	// node returns a node, nil if it does not exist.
	node func(id string) *node
}

// volumeUser is a task that has a volume.
type volumeUser struct {
	nodeID string
	writes bool
}

func newVolumes(node func(string) *node) *volumes {
	return &volumes{byID: map[string]*api.ClusterVolume{}, users: map[string]map[string]volumeUser{}, node: node}
}

// SetVolume adds or replaces a cluster volume.
func (s *Scheduler) SetVolume(v *api.ClusterVolume) { s.volumes.byID[v.ID] = v }

// DropVolume removes a cluster volume.
func (s *Scheduler) DropVolume(id string) { delete(s.volumes.byID, id) }

// add notes which volumes the task has.
func (v *volumes) add(t *api.Task) {
	if !t.Alive() {
		return
	}
	for _, a := range t.Volumes {
		if v.users[a.ID] == nil {
			v.users[a.ID] = map[string]volumeUser{}
		}
		writes := slices.ContainsFunc(api.ClusterMounts(t.Spec.ContainerSpec), func(m mount.Mount) bool {
			return m.Source == a.Source && m.Target == a.Target && !m.ReadOnly
		})
		v.users[a.ID][t.ID] = volumeUser{t.NodeID, writes || v.users[a.ID][t.ID].writes}
	}
}

func (v *volumes) remove(t *api.Task) {
	for _, a := range t.Volumes {
		if delete(v.users[a.ID], t.ID); len(v.users[a.ID]) == 0 {
			delete(v.users, a.ID)
		}
	}
}

// volumeMount is a mount of type cluster, with the volumes that its source stands for, by name.
type volumeMount struct {
	mount.Mount
	candidates []*api.ClusterVolume
}

// mountsOf returns what a task needs of cluster volumes.
func (v *volumes) mountsOf(t *api.Task) (mounts []volumeMount) {
	for _, m := range api.ClusterMounts(t.Spec.ContainerSpec) {
		mounts = append(mounts, volumeMount{m, v.candidates(m.Source)})
	}
	return mounts
}

func (v *volumes) candidates(source string) (found []*api.ClusterVolume) {
	for _, candidate := range v.byID {
		if candidate.IsFor(source) {
			found = append(found, candidate)
		}
	}
	slices.SortFunc(found, func(a, b *api.ClusterVolume) int {
		return cmp.Or(cmp.Compare(a.Spec.Name, b.Spec.Name), cmp.Compare(a.ID, b.ID))
	})
	return found
}

// pick chooses a volume for each of the mounts, or returns why the node cannot have one for all. Two mounts of a task
// never share a volume of a group.
func (v *volumes) pick(mounts []volumeMount, n *node) (given []swarm.VolumeAttachment, why string) {
	for _, m := range mounts {
		why = "there is no volume " + m.Source
		found := ""
		for _, candidate := range m.candidates {
			taken := func(a swarm.VolumeAttachment) bool {
				return a.ID == candidate.ID && (api.IsVolumeGroup(a.Source) || api.IsVolumeGroup(m.Source))
			}
			if slices.ContainsFunc(given, taken) {
				why = "there is no unused volume left for " + m.Source
				continue
			}
			if why = v.refuse(candidate, n, m.Mount); why == "" {
				found = candidate.ID
				break
			}
		}
		if found == "" {
			return nil, why
		}
		given = append(given, swarm.VolumeAttachment{ID: found, Source: m.Source, Target: m.Target})
	}
	return given, ""
}

// refuse returns why another task on the node cannot have the volume, "" if it can.
// A volume that is being removed still serves the services that name it, see package orchestrate/volumes.
func (v *volumes) refuse(c *api.ClusterVolume, n *node, m mount.Mount) string {
	name, driver := "volume "+c.Spec.Name, n.CSIInfo(c.Spec.Driver)
	switch {
	case c.Removal.Deleting, c.Removal.Requested && api.IsVolumeGroup(m.Source):
		return name + " is being removed"
	case c.Spec.Availability != volume.AvailabilityActive:
		return name + " has the availability " + string(c.Spec.Availability)
	case !c.Created():
		return name + " has not been created yet"
	case driver == nil:
		return n.Description.Hostname + " does not have the storage driver " + c.Spec.Driver
	case !c.Reaches(driver.AccessibleTopology):
		return name + " is not accessible from " + n.Description.Hostname
	case driver.MaxVolumesPerNode > 0 && v.countOn(c, n) >= driver.MaxVolumesPerNode:
		return n.Description.Hostname + " has reached the volume limit of the driver " + c.Spec.Driver
	}
	if holder := v.elsewhere(c, n); c.SingleNode() && holder != "" {
		return name + " is in use on " + holder + ", and only one node can use it at a time"
	}
	if why := v.shared(c, !m.ReadOnly); why != "" {
		return name + why
	}
	return ""
}

// countOn returns how many volumes of the driver, besides this one, tasks have on the node.
func (v *volumes) countOn(c *api.ClusterVolume, n *node) (count int64) {
	for id, users := range v.users {
		other := v.byID[id]
		if other == nil || id == c.ID || other.Spec.Driver != c.Spec.Driver {
			continue
		}
		for _, u := range users {
			if u.nodeID == n.ID {
				count++
				break
			}
		}
	}
	return count
}

// shared returns why the tasks that have the volume do not share it with another one, "" if they do.
func (v *volumes) shared(c *api.ClusterVolume, writes bool) string {
	users, writers := len(v.users[c.ID]), 0
	for _, u := range v.users[c.ID] {
		if u.writes {
			writers++
		}
	}
	switch mode := c.Sharing(); {
	case mode == volume.SharingReadOnly && writes:
		return " is shared read-only: the mount must be readonly"
	case mode == volume.SharingOneWriter && writes && writers > 0:
		return " allows only one writer, and another task already writes to it"
	case mode == volume.SharingNone && users > 0:
		return " is in use and does not allow sharing"
	}
	return ""
}

// elsewhere returns the host name of another node whose tasks have the volume. A node that is down has it until it is
// back, for it may still write to it.
func (v *volumes) elsewhere(c *api.ClusterVolume, n *node) string {
	for _, p := range c.Publications {
		other := v.node(p.NodeID)
		if other != nil && other.ID != n.ID && other.Status.State == swarm.NodeStateDown {
			return other.Description.Hostname + ", which is down"
		}
	}
	for _, u := range v.users[c.ID] {
		if other := v.node(u.nodeID); other != nil && other.ID != n.ID {
			return other.Description.Hostname
		}
	}
	return ""
}

// clusterVolumes refuses nodes that cannot have a cluster volume for each mount of the task that asks for one.
func clusterVolumes(r *request, n *node) bool {
	return noClusterVolume(r, n) == ""
}

// noClusterVolume returns why the node cannot have them, "" if it can.
func noClusterVolume(r *request, n *node) string {
	_, why := r.volumes.pick(r.clusterMounts, n)
	return why
}
