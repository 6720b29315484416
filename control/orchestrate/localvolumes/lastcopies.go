package localvolumes

import (
	"cmp"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/control/orchestrate"
)

// Loss is a volume or a path whose last current copy is on one node.
type Loss struct {
	Volume string
	// Standby is nil if that copy is the original.
	Standby *api.VolumeStandby
}

// Losses is the data that leaves the cluster with a node.
type Losses []Loss

// String lists the names for a message.
func (losses Losses) String() string {
	names := make([]string, len(losses))
	for i, l := range losses {
		names[i] = l.Volume
		if l.Standby != nil {
			names[i] += " (standby copy)"
		}
	}
	return strings.Join(names, ", ")
}

// LastCopies returns the data that leaves the cluster with a node. A standby copy never replaces its original, because
// it lacks the latest writes. A copy on a node that is down replaces nothing.
func LastCopies(v View, nodeID string) (losses Losses) {
	for _, c := range CopiesOn(v, nodeID) {
		if isLastOriginal(v, c) {
			losses = append(losses, Loss{Volume: c.Name})
		}
	}
	for _, s := range v.StandbysByNode(nodeID) {
		for _, volume := range s.Volumes {
			if s.To == nodeID && isLastStandby(v, s, volume) {
				losses = append(losses, Loss{volume, s})
			}
		}
	}
	return losses
}

func isLastOriginal(v View, c api.VolumeCopy) bool {
	switch {
	case c.Status == "released", c.Status == "missing":
		return false
	case c.Status == "bound", c.NeededByService:
		return true // a volume with the same name on another node belongs to another replica
	case strings.Contains(c.Name, api.OldCopyMark):
		return false
	}
	return !slices.ContainsFunc(v.Nodes(), func(n *api.Node) bool { return n.ID != c.NodeID && provides(v, c.Name, n) })
}

// provides reports whether a node, which may be nil, is up and has a copy that is not released.
func provides(v View, volume string, n *api.Node) bool {
	if orchestrate.Down(n) || !n.HasLocalVolume(volume) {
		return false
	}
	b := bindingOn(v, volume, n.ID)
	return b == nil || !b.Released
}

func isLastStandby(v View, s *api.VolumeStandby, volume string) bool {
	report := reportOf(v, s)
	hasData := !report.Time.IsZero() || report.Failure == api.StandbyDamaged
	if s.Discard || !hasData || !isLost(v, s, s.From) {
		return false
	}
	isProvided := func(b *api.VolumeBinding) bool { return b.NodeID != s.From && provides(v, volume, v.Node(b.NodeID)) }
	if !isActive(v, volume, s.From) && slices.ContainsFunc(v.Bindings(volume), isProvided) {
		return false // the volume was moved, failed over or released
	}
	// A newer copy of a re-created volume has origins, and does not contain the data of a copy without origins.
	return newestWhere(v, volume, func(other *api.VolumeStandby) bool {
		sameData := other.From == s.From && slices.Equal(other.Origins, s.Origins)
		remains := other.To != s.To && !orchestrate.Down(v.Node(other.To))
		return sameData && remains && !reportOf(v, other).Time.Before(report.Time)
	}) == nil
}

// CheckNodeRemoval returns an error if a service needs one of the node's LastCopies. Other copies do not prevent the
// removal, as in Docker Swarm.
func CheckNodeRemoval(v View, n *api.Node) error {
	for _, l := range LastCopies(v, n.ID) {
		if s := l.Standby; s != nil && isClaimed(v, l.Volume, s.From) && NewestStandby(v, l.Volume, s.From) == s {
			return api.Errorf(api.Conflict, "node %s stores the standby copy of volume %s, whose original is not "+
				"available: start the node, or use --force to give up that copy", n.Description.Hostname, l.Volume)
		}
		if l.Standby != nil || !isClaimed(v, l.Volume, n.ID) {
			continue
		}
		service := bindingOn(v, l.Volume, n.ID).Claims[0].Service
		if api.IsHostPath(l.Volume) {
			return api.Errorf(api.Conflict, "%w, or use --force, after which the tasks of %s wait",
				errCannotMove(v, l.Volume, n.ID), service)
		}
		advice := cmp.Or(failoverAdvice(v, l.Volume, n.ID), "move the volume with `netctl volume move`")
		return api.Errorf(api.Conflict, "node %s stores volume %s of service %s: %s, or use --force, after which "+
			"its tasks wait", n.Description.Hostname, l.Volume, service, advice)
	}
	return nil
}
