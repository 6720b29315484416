package localvolumes

import (
	"fmt"
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/template"
)

// After a restore, a new join or a new cluster, a node can have a standby copy of a volume for which the managers have
// no binding. A slot that would create that volume is bound to the copy's source instead, even if the source is
// unknown. It then waits like any slot whose volume is lost, until an operator fails over or releases the volume.

// stoppedReleased replaces stoppedFound after the release.
const stoppedReleased = "an operator has released its volume"

// unknownCopies returns the complete standby copies of a volume that the managers have not planned, and whose source
// does not have the volume. It reads the nodes' reports, because a task may be scheduled before a copy is adopted.
func unknownCopies(v View, volume string) (copies []api.StandbyReport) {
	for _, n := range v.Nodes() {
		for _, r := range n.Standbys {
			if r.Time.IsZero() || !slices.Contains(r.Volumes, volume) || v.Node(r.From).HasLocalVolume(volume) {
				continue
			}
			if !slices.ContainsFunc(v.Standbys(volume), func(s *api.VolumeStandby) bool {
				return s.ID == r.ID && s.Stopped != stoppedFound
			}) {
				copies = append(copies, r)
			}
		}
	}
	slices.SortStableFunc(copies, func(a, b api.StandbyReport) int { return b.Time.Compare(a.Time) })
	return copies
}

// unknownSource returns the source of an unknown copy if the task would otherwise get a new volume, or "".
func unknownSource(v View, s *api.Service, t *api.Task, volume string) string {
	if s.PerNode() || s.VolumePolicy() == labels.VolumeMove {
		return ""
	}
	// The first claim of a service takes effect only when it is committed.
	if claimedBy(v, volume, claimOf(s, t)) != nil && orchestrate.Stays(v, s) {
		return ""
	}
	copies := unknownCopies(v, volume)
	if len(copies) == 0 {
		return ""
	}
	if nodes, wait := candidates(v, s, t, volume); len(nodes) > 0 || wait != "" {
		// A service that does not stay ignores the bindings, so it needs its own claim.
		if i := slices.IndexFunc(copies, func(r api.StandbyReport) bool {
			return slices.Contains(nodes, r.From)
		}); i >= 0 {
			return copies[i].From
		}
		return ""
	}
	for _, r := range copies {
		if !isActive(v, volume, r.From) { // otherwise, the copy belongs to another replica
			return r.From
		}
	}
	return ""
}

// awaitsUnknownCopy returns a volume of the task for which bindUnknownCopies has work to do, or "".
func awaitsUnknownCopy(v View, s *api.Service, t *api.Task) string {
	for _, volume := range template.LocalVolumes(&s.Spec, &t.Spec, t.Slot) {
		if unknownSource(v, s, t, volume) != "" {
			return volume
		}
	}
	return ""
}

// bindUnknownCopies binds the slots of the service's unassigned tasks to the sources of unknown copies.
func bindUnknownCopies(v View, s *api.Service, apply func(...api.Op)) {
	if !api.UsesNodeStorage(&s.Spec.TaskTemplate) {
		return
	}
	for _, t := range v.TasksByService(s.ID) {
		if t.NodeID != "" || !t.ShouldRun() || !t.Alive() {
			continue
		}
		for _, volume := range template.LocalVolumes(&s.Spec, &t.Spec, t.Slot) {
			if from := unknownSource(v, s, t, volume); from != "" {
				op := activate(v, volume, nodeOrStub(v, from), claimOf(s, t))
				op.Object.(*api.VolumeBinding).Confirmed = true // the node must never create the volume
				apply(op)
			}
		}
	}
}

// releaseUnknownCopies returns the operations after which tasks start without the unknown copies of a node's volume.
func releaseUnknownCopies(v View, volume, nodeID string) (ops []api.Op) {
	for _, s := range v.Standbys(volume) {
		if s.From == nodeID && s.Stopped == stoppedFound {
			next := *s
			next.Stopped = stoppedReleased
			ops = append(ops, api.Update(&next))
		}
	}
	return ops
}

// foundStandby returns the newest unknown copy on a node that is up, whichever node was its source, or nil.
func foundStandby(v View, volume string) *api.VolumeStandby {
	return newestWhere(v, volume, func(s *api.VolumeStandby) bool {
		return s.Stopped == stoppedFound && !isActive(v, volume, s.From) && !orchestrate.Down(v.Node(s.To))
	})
}

// foundAdvice is like failoverAdvice for the result of foundStandby.
func foundAdvice(v View, volume string) string {
	s := foundStandby(v, volume)
	if s == nil {
		return ""
	}
	return fmt.Sprintf("use %s with `netctl volume failover --standby %s %s`", describeStandby(v, s), s.ID, volume)
}
