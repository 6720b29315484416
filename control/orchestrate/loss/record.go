package loss

import (
	"errors"
	"path"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// recordedMax is the number of losses that a service stores. Older entries are dropped first.
const recordedMax = 16

// Record stores new losses in a service, and removes the losses that are confirmed or have ended. It also stores which
// uploads may replace an application's files. confirmed is a value of labels.ConfirmLoss.
func Record(v View, s *api.Service, losses []api.Loss, confirmed string) {
	if !Enforced(v) {
		return
	}
	var recorded []api.Loss
	for _, l := range append(Lasting(v, s), losses...) {
		if !l.ConfirmedBy(confirmed) && l.Kind != api.LossOverwritten && !slices.Contains(recorded, l) {
			recorded = append(recorded, l)
		}
	}
	s.Losses = recorded[max(len(recorded)-recordedMax, 0):]

	s.FormerlyWritable = formerlyWritable(v.ServiceByName(s.Spec.Name), s)

	var archives []string
	for _, ref := range api.FileRefs(s.Spec.TaskTemplate.ContainerSpec) {
		target := ref.ArchiveTarget()
		if target == "" {
			continue
		}
		upload := api.Loss{Name: storageAt(s, target).volume(1)}
		if upload.Name != "" && (upload.ConfirmedBy(confirmed) || slices.Contains(s.ConfirmedArchives, ref.ID)) {
			archives = append(archives, ref.ID)
		}
	}
	s.ConfirmedArchives = archives
}

// formerlyWritable returns the sources that next mounts read-only, but could write to earlier. old may be nil.
func formerlyWritable(old, next *api.Service) (sources []string) {
	for _, m := range api.Mounts(&next.Spec) {
		source := path.Clean(m.Source)
		if m.ReadOnly && old != nil && slices.ContainsFunc(targets(old), func(target string) bool {
			was := storageAt(old, target)
			return was.Source == source && was.everWritable()
		}) {
			sources = append(sources, source)
		}
	}
	return sources
}

// Lasting returns the recorded losses of a service that still apply.
func Lasting(v View, s *api.Service) []api.Loss {
	return slices.DeleteFunc(slices.Clone(s.Losses), func(l api.Loss) bool {
		if l.Kind == api.LossSecondWriter {
			other := v.ServiceByName(l.Writer())
			return other == nil || !keepsRunning(other) || !writesBeside(s, other)
		}
		// Nodes stop reporting a path that no service mounts, so its removal is never known.
		return sees(s, l) || !api.IsHostPath(l.Name) && len(holders(v, l.Name)) == 0
	})
}

// Presumed returns the data that a change detaches, for callers that cannot query the nodes. It omits storage that
// usually contains nothing of the application, such as uploaded files.
func Presumed(v View, old, next *api.Service) (losses []api.Loss) {
	for _, r := range detached(v, old, next) {
		if r.IfUnknown == Reject && r.IfEmpty > Ignore {
			losses = append(losses, r.Loss)
		}
	}
	return losses
}

// OfAutomaticRollback returns the data that a project's service leaves behind if the leader rolls it back to next. It
// returns an error if a task is still running with that data, so that an operator can decide.
func OfAutomaticRollback(v View, s, next *api.Service) (losses []api.Loss, err error) {
	if !inProject(s) || !Enforced(v) {
		return nil, nil
	}
	for _, l := range Presumed(v, s, next) {
		for _, t := range v.TasksByService(s.ID) {
			switch {
			case t.SpecVersion != s.SpecVersion || t.StartedAt.IsZero():
			case t.Status.State == swarm.TaskStateRunning:
				return nil, errors.New("a task is using " + describe(l.Name) + ", which the previous version lacks")
			case !slices.Contains(losses, l):
				losses = append(losses, l)
			}
		}
	}
	return losses, nil
}
