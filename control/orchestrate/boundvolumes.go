package orchestrate

import (
	"slices"

	"shoal/control/api"
	"shoal/control/template"
)

// BoundVolumes returns the names of the local volumes with which a task of the service must stay.
func BoundVolumes(v View, s *api.Service, t *api.Task) []string {
	if len(api.LocalVolumeMounts(&t.Spec)) == 0 || !s.StaysWithVolumes(v.Cluster()) {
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
