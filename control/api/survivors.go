package api

import "slices"

// SurvivorVersion is the ProtocolVersion since which the leader records Node.Survivors.
const SurvivorVersion = 5

// HasSurvivor reports whether the task is one of the node's Survivors. The node may be nil.
func (n *Node) HasSurvivor(taskID string) bool {
	if n == nil {
		return false
	}
	_, found := slices.BinarySearch(n.Survivors, taskID)
	return found
}
