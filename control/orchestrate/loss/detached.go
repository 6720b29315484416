package loss

import (
	"fmt"
	"path"
	"slices"

	"github.com/moby/moby/api/types/mount"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// detached returns a risk for each path of the containers whose storage changes.
func detached(v View, old, next *api.Service) (risks []Risk) {
	for _, target := range comparedPaths(old, next) {
		was, is := storageAt(old, target), storageAt(next, target)
		if was.Source != "" {
			// Two slots are enough to show whether a template has changed.
			for slot := 1; slot <= min(was.slots(), 2); slot++ {
				if was.location(slot) != is.location(slot) {
					risks = append(risks, replaced(v, was, is, target, slot))
					break
				}
			}
		}
		// Without a mount of its own, the path may be a volume that the image declares.
		if inProject(old) && (was.Target != target || api.IsAnonymous(was.Mount)) && !api.IsAnonymous(is.Mount) {
			risks = append(risks, unnamed(v, old, is, target))
		}
	}
	return slices.DeleteFunc(risks, func(r Risk) bool { return len(r.Probes) == 0 })
}

// replaced describes the change of the storage at target.
func replaced(v View, was, is storage, target string, slot int) Risk {
	name := is.service.Spec.Name
	r := Risk{Service: name, Probes: was.probes(v), IfWritten: Reject, IfUnknown: Reject,
		Anonymous: api.IsKeptAnonymous(name, was.Mount) && (is.Source == "" || api.IsKeptAnonymous(name, is.Mount)),
		Loss:      api.Loss{Kind: api.LossDetached, Name: was.volume(slot), Subpath: was.subpath}}
	r.Message = fmt.Sprintf("service %s no longer sees the data of %s at %s", name,
		describe(was.location(slot)), target)
	if was.service.Spec.Name != name {
		r.Message = fmt.Sprintf("service %s does not see the data that service %s has stored in %s at %s", name,
			was.service.Spec.Name, describe(was.location(slot)), target)
	}
	switch {
	case labels.InProject(was.service.Spec.Labels) && !labels.InProject(is.service.Spec.Labels):
		r.Advice = "deploy the project with a current netctl, because this client does not support project mode"
	case was.Target != target:
		r.Advice = "remove the new mount at " + target
	case api.IsHostPath(r.Name) || was.subpath != "":
		r.Advice = "restore the previous mount at " + target
	default:
		r.Advice = fmt.Sprintf("restore the previous mount, or mount a volume with `name: %s` at %s", r.Name, target)
	}
	exportable := !api.IsHostPath(r.Name) && was.subpath == "" && was.service.Spec.Mode.Replicated != nil
	if host, can := importTarget(v, r, is); can && exportable {
		r.CopyCommand = fmt.Sprintf("netctl service scale %s=0 && netctl volume export %s | netctl volume import %s %s",
			was.service.Spec.Name, r.Name, is.volume(1), host)
	}
	if was.isDataMount(target) {
		r.IfEmpty = Warn
		if was.inUse(v) {
			r.IfEmpty = Report
		}
	}
	if was.Type == mount.TypeCluster { // no node can inspect it
		r.Probes = []Probe{{}}
	}
	if moved := is.Source == "" && sees(is.service, r.Loss); moved || !was.everWritable() {
		r.Limit(Warn)
	}
	r.sinceImport(v, is)
	return r
}

// unnamed describes the end of the anonymous volumes that the current tasks have at target, if they have any. Such
// tasks predate the naming of anonymous volumes, or their image was not available then.
func unnamed(v View, old *api.Service, is storage, target string) Risk {
	name := is.service.Spec.Name
	r := Risk{Service: name, IfWritten: Reject, Anonymous: api.IsKeptAnonymous(name, is.Mount),
		Loss: api.Loss{Kind: api.LossDetached, Name: old.Spec.Name + ":" + target,
			Message: fmt.Sprintf("service %s loses the data of its anonymous volume at %s", old.Spec.Name, target),
			Advice:  "let the application write its data to disk, and save the files with `netctl cp`"}}
	if r.Anonymous {
		r.IfUnknown, r.IfEmpty = Warn, Warn
	}
	for _, t := range v.TasksByService(old.ID) {
		if t.NodeID != "" && t.ShouldRun() {
			r.Probes = append(r.Probes, Probe{t.NodeID, api.DataQuery{Container: api.ContainerID(t.ID),
				Target: target, Since: t.CreatedAt.Add(-clockTolerance)}})
		}
	}
	if host, can := importTarget(v, r, is); can {
		r.CopyCommand = fmt.Sprintf("netctl container pause %.12s && netctl cp %.12[1]s:%s/. - | netctl volume "+
			"import %s %s",
			r.Probes[0].Query.Container, target, is.volume(1), host)
	}
	r.sinceImport(v, is)
	return r
}

// importTarget returns the node on which an import can create the new storage from the only old copy.
func importTarget(v View, r Risk, is storage) (hostname string, can bool) {
	if len(r.Probes) != 1 || v.Node(r.Probes[0].NodeID) == nil || is.Source == "" || api.IsHostPath(is.Source) ||
		is.subpath != "" || len(holders(v, is.volume(1))) > 0 {
		return "", false
	}
	return v.Node(r.Probes[0].NodeID).Description.Hostname, true
}

// sinceImport restricts the risk to what was written after an operator had filled the new storage.
func (r *Risk) sinceImport(v View, is storage) {
	if imported := is.importedAt(v); !imported.IsZero() && len(r.Probes) == 1 {
		r.Probes[0].Query.Since = imported
	}
}

// comparedPaths returns the mount points of both services, and the paths at which old sees a directory that a nested
// mount of next hides.
func comparedPaths(old, next *api.Service) []string {
	paths := targets(old, next)
	for _, nested := range targets(next) {
		outer := storageAt(next, path.Dir(nested))
		if outer.Source != "" {
			paths = append(paths, pathsTo(old, path.Join(outer.location(1), path.Base(nested)), 1)...)
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}
