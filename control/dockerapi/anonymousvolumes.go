package dockerapi

import (
	"context"
	"fmt"
	"reflect"
	"sync"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/loss"
	"shoal/control/store"
	"shoal/control/template"
)

// imageVolumesMax is the number of volumes that the image of a project's service may declare.
const imageVolumesMax = 100

// keepAnonymous names the anonymous volumes of a project's service, whose image must be pinned already. old is nil for
// a new service. A change that replaces no task names nothing, because that would replace the tasks.
func (a *API) keepAnonymous(ctx context.Context, v *store.View, s, old *api.Service, sent registryAuth, renew bool,
) (warnings []string, err error) {
	if !labels.InProject(s.Spec.Labels) || !loss.Enforced(v) || s.IsJob() || s.VolumePolicy() == labels.VolumeMove ||
		old != nil && !replacesTasks(old, s) {
		return nil, nil
	}
	var declared []string
	if a.cfg.ImageVolumes != nil {
		if declared, err = a.cfg.ImageVolumes(ctx, s.PinnedImage(), sent.header(v, s)); err != nil {
			warnings = append(warnings, fmt.Sprintf("warning: the image of service %s could not be inspected, so "+
				"updates may erase a VOLUME that it declares: list that path in volumes: %v", s.Spec.Name, err))
		}
	}
	if len(declared) > imageVolumesMax {
		return nil, api.Errorf(api.Invalid, "the image declares more than %d volumes: add the label %s=%s to deploy "+
			"it without keeping them", imageVolumesMax, labels.Volume, labels.VolumeMove)
	}
	if old == nil && !renew && !s.PerNode() {
		if removed := loss.Removed(v, s.Spec.Name); removed != nil {
			api.InheritAnonymous(&s.Spec, &removed.Spec)
		}
	}
	known := len(api.Mounts(&s.Spec))
	s.NameAnonymous(declared, sync.OnceValue(func() []string { return volumeNames(v, s) }), renew)
	if old != nil && !renew { // a new major version of a database may expect its data in another directory
		for _, m := range api.Mounts(&s.Spec)[known:] {
			warnings = append(warnings, fmt.Sprintf("service %s gets an anonymous volume at %s, which its image "+
				"declares", s.Spec.Name, m.Target))
		}
	}
	return append(warnings, hiddenImageFiles(v, old, s)...), nil
}

func replacesTasks(old, next *api.Service) bool {
	if old.Spec.TaskTemplate.ContainerSpec.Image != next.Spec.TaskTemplate.ContainerSpec.Image {
		return true
	}
	stored := copySpec(next.Spec) // a copy has nil in place of empty lists, as a stored spec has
	return orchestrate.ReplacesTasks(old.Spec.TaskTemplate, stored.TaskTemplate) ||
		!reflect.DeepEqual(old.Spec.EndpointSpec, stored.EndpointSpec)
}

// volumeNames returns the volumes of all nodes, and those that the service has used or was about to use.
func volumeNames(v *store.View, s *api.Service) (names []string) {
	for _, m := range api.Mounts(s.PreviousSpec) {
		names = append(names, m.Source)
	}
	for _, b := range v.BindingsByService(s.Spec.Name) {
		names = append(names, b.Volume)
	}
	for _, n := range v.Nodes() {
		if n.Volumes != nil {
			names = append(names, n.Volumes.Local...)
		}
	}
	return names
}

// hiddenImageFiles warns about existing anonymous volumes, such as node_modules, that cover a part of a new image. The
// volumes that a pulled image declares are meant for data, and need no warning.
func hiddenImageFiles(v *store.View, old, s *api.Service) (warnings []string) {
	if old != nil && old.PinnedImage() == s.PinnedImage() {
		return nil
	}
	for _, m := range api.Mounts(&s.Spec) {
		if !api.IsKeptAnonymous(s.Spec.Name, m) || api.IsImageVolume(m) && !api.IsProjectImage(s.PinnedImage()) {
			continue
		}
		if len(v.NodesWithVolume(template.VolumeName(&s.Spec, m.Source, 1))) > 0 {
			warnings = append(warnings, fmt.Sprintf("service %s keeps its anonymous volume at %s, which hides the "+
				"files of the new image: to renew the service's anonymous volumes, run `netctl service update "+
				"--label-add %s=true %[1]s`", s.Spec.Name, m.Target, labels.RenewAnonymous))
		}
	}
	return warnings
}
