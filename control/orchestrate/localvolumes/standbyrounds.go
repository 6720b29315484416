package localvolumes

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// The values of VolumeStandby.Stopped for copies with data that their volumes lack.
const (
	stoppedReplaced = "the volume was emptied or replaced after this copy"
	stoppedNewer    = "it may have newer data than the volume"
	stoppedFound    = "it was found on the node after a restore of the managers or a new join"
)

// shrinkCopies is how many copies are kept for a replaced volume before its rounds accept a loss of data.
const shrinkCopies = 2

// numbersRounds reports whether all nodes number their rounds.
func numbersRounds(v View) bool { return v.Cluster().AgreedVersion().Nodes >= api.StandbyRoundVersion }

// hasFreshReport reports whether a node, which may be nil, is connected to this leader.
func hasFreshReport(n *api.Node) bool { return n != nil && n.Status.State == swarm.NodeStateReady }

// hasDiverged reports whether the volumes have continued from older data than the copy's.
func hasDiverged(s *api.VolumeStandby) bool { return s.NextRound != 0 && s.Round >= s.NextRound }

// outdatedRound returns the lowest number of the source volumes that are below the copy's stored number.
func outdatedRound(v View, s *api.VolumeStandby) (lowest uint64, outdated bool) {
	n := v.Node(s.From)
	if n == nil || len(n.OutdatedVolumes) == 0 {
		return 0, false
	}
	lowest = s.Round
	for _, volume := range s.Volumes {
		created, _ := n.VolumeOrigin(volume)
		if round, listed := n.OutdatedVolumes[volume]; listed && round < s.RoundOf(volume, n.ID, created) {
			lowest = min(lowest, round)
		}
	}
	return lowest, lowest < s.Round
}

// storedRound returns the number of the data that a report describes, or 0 without data.
func storedRound(r api.StandbyReport) uint64 {
	if r.Time.IsZero() {
		return 0
	}
	return r.Round
}

// IsNewer reports whether a copy has newer data than its source, as after the restore of a disk image. That is not the
// case if the target has lost those data too.
func IsNewer(v View, s *api.VolumeStandby) bool {
	round, outdated := outdatedRound(v, s)
	if !outdated {
		return false
	}
	r := reportOf(v, s)
	return r.ID == "" || storedRound(r) > round
}

// IsReplaced reports whether a copy keeps the data from before its volumes were emptied or replaced.
func IsReplaced(v View, s *api.VolumeStandby) bool {
	failed := reportOf(v, s).Failure == api.StandbySourceReplaced
	return !s.Discard && (s.Stopped == stoppedReplaced || s.Stopped == "" && failed)
}

// isKept reports whether a copy has data that its source lacks.
func isKept(v View, s *api.VolumeStandby) bool {
	return hasDiverged(s) || IsNewer(v, s) || IsReplaced(v, s)
}

// IsOutdated reports whether a copy has newer data than a node's volume. No task may then use the volume.
func IsOutdated(v View, volume, nodeID string) bool { return newerCopy(v, volume, nodeID) != nil }

// newerCopy returns the copy with the newest data that a node's volume lacks, or nil.
func newerCopy(v View, volume, nodeID string) *api.VolumeStandby {
	if n := v.Node(nodeID); n == nil || len(n.OutdatedVolumes) == 0 {
		return nil
	}
	copies := slices.DeleteFunc(v.Standbys(volume), func(s *api.VolumeStandby) bool {
		return s.From != nodeID || !IsNewer(v, s)
	})
	if len(copies) == 0 {
		return nil
	}
	return slices.MaxFunc(copies, func(a, b *api.VolumeStandby) int { return cmp.Compare(a.Round, b.Round) })
}

// checkNotOlder returns an error with the operator's choices if a copy has newer data than one of a node's volumes.
func checkNotOlder(v View, nodeID string, volumes ...string) error {
	for _, volume := range volumes {
		if s := newerCopy(v, volume, nodeID); s != nil {
			return api.Errorf(api.Conflict, "volume %s on node %s is older than %s: use that copy with `netctl volume "+
				"failover %s`, or continue with the older volume with `netctl volume sync --accept-older %[4]s`",
				volume, hostname(v, volume, nodeID), describeStandby(v, s), copyArgs(v, volume, nodeID))
		}
	}
	return nil
}

// followRounds records the numbers that the nodes have reported, and stops a copy with data that its source lacks.
func (p *standbyPlanner) followRounds(s *api.VolumeStandby) {
	r := reportOf(p.v, s)
	if _, outdated := outdatedRound(p.v, s); outdated && !IsNewer(p.v, s) {
		s.Round = storedRound(r) // the tasks must not wait for data that exist nowhere
	}
	for _, volume := range s.Volumes {
		if lockingMove(p.v, volume, s.From) != nil && len(s.Origins) > 0 {
			return // the source can no longer compare a higher number with its volume
		}
	}
	s.Round = max(s.Round, storedRound(r))
	if len(s.Origins) == 0 {
		return
	}
	for _, volume := range s.Volumes {
		if next := CurrentStandby(p.v, volume, s.From); next != nil && s.Stopped != "" {
			s.NextRound = cmp.Or(s.NextRound, reportOf(p.v, next).FirstRound)
		}
	}
	switch {
	case IsNewer(p.v, s):
		s.NextRound, s.Stopped = 1, stoppedNewer
		if p.acceptOlder && s.From == p.requested.nodeID && slices.Contains(s.Volumes, p.requested.volume) {
			s.Origins = nil
		}
	case hasDiverged(s):
		if s.Stopped != stoppedFound {
			s.Stopped = stoppedNewer
		}
	case r.Failure == api.StandbySourceReplaced:
		s.Origins, s.Stopped = nil, stoppedReplaced
	}
}

// resume continues the rounds of a stopped copy. Its FirstRound is in the past, so the other copies of its volumes get
// their NextRound now.
func (p *standbyPlanner) resume(s *api.VolumeStandby) {
	for _, other := range p.copiesOf(s.From, s.Volumes) {
		if numbersRounds(p.v) {
			other.NextRound = cmp.Or(other.NextRound, other.Round+1)
		}
	}
	s.Stopped, s.NextRound = "", 0
}

// copiesOf returns the planned versions of the stored copies of a node's volumes.
func (p *standbyPlanner) copiesOf(nodeID string, volumes []string) (copies []*api.VolumeStandby) {
	for _, volume := range volumes {
		for _, s := range p.v.Standbys(volume) {
			if s = p.next[s.ID]; s.From == nodeID && !s.Discard && !slices.Contains(copies, s) {
				copies = append(copies, s)
			}
		}
	}
	return copies
}

// provenOrigins returns the origins of a copy that only its target knows, or nil unless the source's volumes already
// existed at the time of the copy.
func provenOrigins(v View, r api.StandbyReport) (origins []api.StandbyOrigin) {
	for _, volume := range r.Volumes {
		created, _ := v.Node(r.From).VolumeOrigin(volume)
		if created == 0 || created > r.Time.Unix() || !isActive(v, volume, r.From) {
			return nil
		}
		origins = append(origins, api.StandbyOrigin{NodeID: r.From, Created: created})
	}
	return origins
}
