package validate

import (
	"path"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// ExclusionRules rejects each entry of labels.Exclude and labels.BackupLive that would have no effect.
func ExclusionRules(r *Violations, spec *swarm.ServiceSpec) {
	for _, label := range []string{labels.BackupLive, labels.Exclude} {
		for _, target := range labels.Targets(spec.Labels, label) {
			if why := checkExclusion(spec, label, target); why != "" {
				r.Add("label "+label+" without effect", target,
					api.Errorf(api.Invalid, "label %s: %.80q %s", label, target, why))
			}
		}
	}
}

func checkExclusion(spec *swarm.ServiceSpec, label, target string) string {
	mounts := spec.TaskTemplate.ContainerSpec.Mounts
	i := slices.IndexFunc(mounts, func(m mount.Mount) bool { return path.Clean(m.Target) == target })
	switch {
	case i < 0:
		return "is not the target of a mount: use the path in the container, or remove the entry"
	case spec.Mode.ReplicatedJob != nil:
		return "is mounted by a job: set the label on a replicated service that uses the volume"
	case label == labels.Exclude:
		return ""
	case slices.Contains(labels.Targets(spec.Labels, labels.Exclude), target):
		return "is also in " + labels.Exclude + ": remove it from one of the labels"
	case spec.Mode.Global != nil || spec.Mode.GlobalJob != nil:
		return "is not bound to a node, because the service is global: back it up with another tool"
	case !isPlainVolume(mounts[i]) || api.IsAnonymous(mounts[i]) && !labels.InProject(spec.Labels):
		return "is not a named local volume without driver options: back it up with another tool"
	}
	return ""
}

func isPlainVolume(m mount.Mount) bool {
	if m.VolumeOptions == nil || m.VolumeOptions.DriverConfig == nil {
		return m.Type == mount.TypeVolume
	}
	driver := m.VolumeOptions.DriverConfig
	return m.Type == mount.TypeVolume && len(driver.Options) == 0 && api.IsStoredOnNode(driver.Name, nil)
}
