package localvolumes

import (
	"fmt"
	"time"

	"shoal/control/api"
	"shoal/control/orchestrate"
)

// isMissing reports whether the node of an active binding cannot provide the volume.
func isMissing(v View, b *api.VolumeBinding) bool {
	n := v.Node(b.NodeID)
	return orchestrate.Down(n) || b.Confirmed && n.LacksLocalVolume(b.Volume)
}

// NewerThan returns further sentences for a message that offers a stopped copy. They name the newer data that could
// also replace the volume, if the volume is lost. Otherwise, the result is "".
func NewerThan(v View, s *api.VolumeStandby) string {
	volume := s.Volumes[0]
	for _, b := range activeBindings(v, volume) {
		// While the copy's source is bound, the other bindings belong to other replicas.
		if isMissing(v, b) && (b.NodeID == s.From || !isActive(v, volume, s.From)) {
			text := newerData(v, volume, b.NodeID, s)
			if advice := unboundAdvice(v, volume, b.NodeID); advice != "" {
				text += ". Another node has a volume with that name, which may be newer: " + advice
			}
			return text
		}
	}
	return ""
}

// newerData returns a further sentence for each replacement of a node's lost volume that is newer than the offered
// standby copy, which may be nil. Every offer must include them, because an operator may read only that offer.
func newerData(v View, volume, nodeID string, offered *api.VolumeStandby) (text string) {
	var since time.Time
	if offered != nil {
		since = reportOf(v, offered).Time
	}
	isNewer := func(s *api.VolumeStandby) bool { return s != nil && reportOf(v, s).Time.After(since) }
	if isNewer(reachableStandby(v, volume, nodeID)) {
		text += ". A newer copy exists: " + failoverAdvice(v, volume, nodeID)
	}
	if isNewer(foundStandby(v, volume)) {
		text += ". A newer copy exists: " + foundAdvice(v, volume)
	}
	// The name has the time of the move in whole seconds. The data of a failover's source is older than that time.
	if n, name, at := newestOldCopy(v, volume); n != nil && !at.Before(since.Truncate(time.Second)) {
		age := ""
		if offered != nil {
			age = ", which may be newer"
		}
		text += fmt.Sprintf(". Node %s has the volume from before a move or failover%s: use it with `netctl volume "+
			"export %s | netctl volume import %s NODE`", n.Description.Hostname, age, name, volume)
	}
	return text
}

// newestOldCopy returns the newest volume that a move has renamed, with the time of that move. The node is nil if no
// node that is up has such a volume.
func newestOldCopy(v View, volume string) (node *api.Node, name string, at time.Time) {
	for _, n := range v.Nodes() {
		if old, movedAt := n.NewestOldCopy(volume); movedAt.After(at) && !orchestrate.Down(n) {
			node, name, at = n, old, movedAt
		}
	}
	return node, name, at
}
