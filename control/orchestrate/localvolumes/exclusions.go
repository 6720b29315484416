package localvolumes

import (
	"path"
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/template"
)

// ExcludedBy returns the label that keeps a bound volume or path out of the standby copies, or "". If its services
// disagree, labels.BackupLive takes precedence, because it protects more.
func ExcludedBy(v View, b *api.VolumeBinding) string {
	for _, label := range []string{labels.BackupLive, labels.Exclude} {
		for _, c := range b.Claims {
			if s := v.ServiceByName(c.Service); s != nil && listsVolume(s, label, c.Slot, b.Volume) {
				return label
			}
		}
	}
	return ""
}

func listsVolume(s *api.Service, label string, slot int, volume string) bool {
	for _, target := range labels.Targets(s.Spec.Labels, label) {
		for _, m := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
			if path.Clean(m.Target) == target && path.Clean(template.VolumeName(&s.Spec, m.Source, slot)) == volume {
				return true
			}
		}
	}
	return false
}

// withoutExcluded removes the excluded volumes from a group, and the users that mount no other volume of the group.
// The remaining volumes stay together, because they must fail over to the same node.
func withoutExcluded(v View, nodeID string, volumes []string, users []user) ([]string, []user) {
	volumes = slices.DeleteFunc(volumes, func(volume string) bool {
		return ExcludedBy(v, bindingOn(v, volume, nodeID)) != ""
	})
	return volumes, slices.DeleteFunc(users, func(u user) bool { return len(intersect(u.volumes, volumes)) == 0 })
}

// RequestedCopies returns the first binding of each group of volumes for which the labels request a standby copy.
func RequestedCopies(v View) (bindings []*api.VolumeBinding) {
	jobs := jobsByVolume(v)
	for _, n := range v.Nodes() {
		for _, g := range standbyGroups(v, n, jobs) {
			if StandbyPolicyOf(v, g.services...).Interval > 0 {
				bindings = append(bindings, bindingOn(v, g.volumes[0], n.ID))
			}
		}
	}
	return bindings
}
