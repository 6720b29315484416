package orchestrate

import (
	"slices"

	"shoal/control/api"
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

// BoundVolumes returns the names of the local volumes with which a task of the service must stay.
func BoundVolumes(v View, s *api.Service, t *api.Task) []string {
	if len(api.LocalVolumeMounts(&t.Spec)) == 0 || !Stays(v, s) {
		return nil
	}
	// A spec does not show whether a volume that an operator created on the node is a network share.
	return slices.DeleteFunc(template.LocalVolumes(&s.Spec, &t.Spec, t.Slot), v.Node(t.NodeID).HasSharedVolume)
}

// AwaitsVolumeNode reports whether a task waits for its node without a time limit. A replacement could only run on the
// same node, and the task may still be running there.
func AwaitsVolumeNode(v View, s *api.Service, t *api.Task) bool {
	n := v.Node(t.NodeID)
	return n != nil && Down(n) && !Drained(n) && n.Status.Message != api.MessageLeft && t.ShouldRun() && t.Alive() &&
		len(BoundVolumes(v, s, t)) > 0
}
