package backup

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/scheduler"
	"shoal/control/store"
)

// Upload is a restic snapshot of the backup job. It contains the cluster's state, the volumes of one standby copy,
// or one live volume.
type Upload struct {
	ID   string
	Time time.Time
	// Hostname is the cluster's ID.
	Hostname string
	Tags     []string
}

// The prefixes of an upload's tags. They are followed by a volume's name, and by the ID of the volumes' node.
const (
	VolumeTag = "volume="
	NodeTag   = "node="
)

// LiveTag marks an upload that was read while its tasks were running.
const LiveTag = "live"

// IsCluster reports whether the upload contains the cluster's state.
func (u Upload) IsCluster() bool { return slices.Contains(u.Tags, "cluster") }

func (u Upload) contains(volume string) bool { return slices.Contains(u.Tags, VolumeTag+volume) }

// pauseUploads keeps a restored cluster from writing to its repository. It lacks its data, and may be a rehearsal.
func pauseUploads(v *store.View) (ops []api.Op) {
	for _, s := range v.Services() {
		if s.Spec.Labels[labels.Backup] != "" {
			next := *s
			next.Spec.Labels = maps.Clone(s.Spec.Labels)
			next.Spec.Labels[labels.Backup] = labels.BackupPaused
			ops = append(ops, api.Update(&next))
		}
	}
	return ops
}

// HasSavedNodes reports whether a restored cluster has a node from its snapshot that is not down. Such a node is older
// than all managers, because TakeOver has demoted it.
func HasSavedNodes(v *store.View) bool {
	up := slices.DeleteFunc(v.Nodes(), orchestrate.Down)
	slices.SortFunc(up, func(a, b *api.Node) int { return cmp.Compare(a.Number, b.Number) })
	return len(up) > 0 && up[0].Spec.Role != swarm.NodeRoleManager
}

// LostVolumes returns the bindings whose node is down or removed, or no longer has the volume.
func LostVolumes(v *store.View) []*api.VolumeBinding {
	lost := slices.DeleteFunc(store.All[*api.VolumeBinding](v), func(b *api.VolumeBinding) bool {
		return b.Released || !isLost(v, b)
	})
	slices.SortStableFunc(lost, func(a, b *api.VolumeBinding) int { return cmp.Compare(a.Volume, b.Volume) })
	return lost
}

func isLost(v *store.View, b *api.VolumeBinding) bool {
	n := v.Node(b.NodeID)
	return orchestrate.Down(n) || b.Confirmed && n.LacksLocalVolume(b.Volume)
}

// isOnlyCopy returns false if several replicas have their own volumes with the binding's name.
func isOnlyCopy(v *store.View, b *api.VolumeBinding) bool {
	return !slices.ContainsFunc(v.Bindings(b.Volume), func(o *api.VolumeBinding) bool {
		return !o.Released && o.ID != b.ID
	})
}

// FindUpload returns the first upload that contains a lost volume. The volume may have moved after the upload, but a
// replica never receives another node's data.
func FindUpload(v *store.View, uploads []Upload, b *api.VolumeBinding) (Upload, bool) {
	for _, u := range uploads {
		if u.Hostname == v.Cluster().ID && u.contains(b.Volume) &&
			(slices.Contains(u.Tags, NodeTag+b.NodeID) || isOnlyCopy(v, b)) {
			return u, true
		}
	}
	return Upload{}, false
}

// RestoreTarget selects the node for a lost volume. The volumes of an upload or a task share a node. Otherwise, it
// prefers a node that can run the tasks, the former host name, and few volumes. rejection says why the tasks cannot
// run on the selected node, and is usually empty.
func RestoreTarget(v *store.View, b *api.VolumeBinding, u Upload) (_ *api.Node, rejection string, _ error) {
	nodes := slices.DeleteFunc(v.Nodes(), func(n *api.Node) bool { return !orchestrate.Available(n) })
	tasks := map[api.VolumeClaim]*api.Task{}
	for _, o := range store.All[*api.VolumeBinding](v) {
		related := u.contains(o.Volume) && (o.NodeID == b.NodeID || isOnlyCopy(v, o)) ||
			slices.ContainsFunc(o.Claims, func(c api.VolumeClaim) bool { return slices.Contains(b.Claims, c) })
		if o.Released || !related {
			continue
		}
		nodes = slices.DeleteFunc(nodes, func(n *api.Node) bool {
			if isLost(v, o) {
				return !api.IsHostPath(o.Volume) && (n.HasLocalVolume(o.Volume) || n.HasSharedVolume(o.Volume))
			}
			return n.ID != o.NodeID
		})
		for _, c := range o.Claims {
			if s := v.ServiceByName(c.Service); s != nil && isLost(v, o) {
				tasks[c] = orchestrate.NewTask(u.Time, api.NewID(), s, c.Slot, "")
			}
		}
	}
	if len(nodes) == 0 {
		return nil, "", errors.New("no active node can store it with the other volumes of its tasks, because a node " +
			"stores one volume of each name: add a node, or remove an unused copy that `netctl volume ls -A` lists")
	}
	sched, rejections, penalty := scheduler.Load(v), map[string]string{}, map[string]int{}
	for _, n := range nodes {
		if rejections[n.ID] = sched.Rejection(slices.Collect(maps.Values(tasks)), n.ID); rejections[n.ID] != "" {
			penalty[n.ID] = 2
		}
		if n.Description.Hostname != b.Hostname {
			penalty[n.ID]++
		}
	}
	best := slices.MinFunc(nodes, func(m, n *api.Node) int {
		return cmp.Or(penalty[m.ID]-penalty[n.ID], len(v.BindingsByNode(m.ID))-len(v.BindingsByNode(n.ID)))
	})
	return best, rejections[best.ID], nil
}
