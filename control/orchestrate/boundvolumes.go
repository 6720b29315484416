package orchestrate

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/template"
)

// Stays reports whether the tasks of a service stay with their local volumes. The policy only starts a binding. A
// service that has claims stays whatever its labels say, because a rollback or an older stack file can change them.
func Stays(v View, s *api.Service) bool {
	switch {
	case s.PerNode():
		return false
	case s.StaysWithVolumes(v.Cluster()), v.HasVolumeClaims(s.Spec.Name):
		return true
	case !s.IsJob() || s.VolumePolicy() != "":
		return false
	}
	// A job has no claims. A backup job that has lost its label must not back up an empty volume.
	return slices.ContainsFunc(template.LocalVolumes(&s.Spec, &s.Spec.TaskTemplate, 1), func(volume string) bool {
		return slices.ContainsFunc(v.Bindings(volume), func(b *api.VolumeBinding) bool { return len(b.Claims) > 0 })
	})
}

// BoundVolumes returns the names of the local volumes and the paths with which a task of the service must stay.
func BoundVolumes(v View, s *api.Service, t *api.Task) []string {
	if !api.UsesNodeStorage(&t.Spec) || !Stays(v, s) {
		return nil
	}
	var names []string // messages name the first entry, and a path must be moved before the volumes
	for _, p := range FollowedPaths(v, s, &t.Spec) {
		if t.NodeID == "" || bindsPath(v, p, t.NodeID) {
			names = append(names, p.Path)
		}
	}
	names = append(names, template.LocalVolumes(&s.Spec, &t.Spec, t.Slot)...)
	// A spec does not show whether a volume that an operator created on the node is a network share.
	return slices.DeleteFunc(names, v.Node(t.NodeID).HasSharedVolume)
}

// FollowedPaths returns the bind sources that decide where a task of a service that Stays can run. Outside project
// mode, these are only the paths that the service has claimed.
func FollowedPaths(v View, s *api.Service, spec *swarm.TaskSpec) []api.HostPath {
	claimed := func(b *api.VolumeBinding) bool {
		return slices.ContainsFunc(b.Claims, func(c api.VolumeClaim) bool { return c.Service == s.Spec.Name })
	}
	return slices.DeleteFunc(api.HostPaths(spec), func(p api.HostPath) bool {
		return !labels.InProject(s.Spec.Labels) && !slices.ContainsFunc(v.Bindings(p.Path), claimed)
	})
}

// bindsPath reports whether a task on the node must stay with a path. A task that only reads can use any copy.
func bindsPath(v View, p api.HostPath, nodeID string) bool {
	if slices.ContainsFunc(v.Bindings(p.Path), func(b *api.VolumeBinding) bool { return b.NodeID == nodeID }) {
		return true
	}
	if _, reported := v.Node(nodeID).Path(p.Path); !reported || p.Writable {
		return reported
	}
	missing := false
	for _, n := range v.Nodes() {
		if n.ID != nodeID && n.HasLocalVolume(p.Path) {
			return false
		}
		missing = missing || n.LacksLocalVolume(p.Path)
	}
	return missing
}

// AwaitsVolumeNode reports whether a task waits for its node without a time limit. A replacement could only run on the
// same node, and the task may still be running there.
func AwaitsVolumeNode(v View, s *api.Service, t *api.Task) bool {
	n := v.Node(t.NodeID)
	return n != nil && Down(n) && !Drained(n) && n.Status.Message != api.MessageLeft && t.ShouldRun() && t.Alive() &&
		len(BoundVolumes(v, s, t)) > 0
}
