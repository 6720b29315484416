package api

import "slices"

// RemovalVersion is the ProtocolVersion since which the cluster remembers its removed nodes.
const RemovalVersion = 6

// MaxRemovedNodes limits Cluster.RemovedNodes, which every update of the cluster object copies into the Raft log.
const MaxRemovedNodes = 512

// RemovedNode records the removal of a node. A node stops its work only for such a record. An unknown ID is not enough,
// because a manager with an older state does not know the newest nodes.
type RemovedNode struct{ ID, Hostname string }

// RemovedNode returns the record of a node's removal, or nil.
func (c *Cluster) RemovedNode(id string) *RemovedNode {
	i := slices.IndexFunc(c.RemovedNodes, func(n RemovedNode) bool { return n.ID == id })
	if i < 0 {
		return nil
	}
	return &c.RemovedNodes[i]
}

// RecordRemoval counts the removal of a node, and adds it to RemovedNodes without modifying the previous list.
func (c *Cluster) RecordRemoval(n *Node) {
	c.Removals++
	if c.AgreedVersion().Managers >= RemovalVersion {
		kept := c.RemovedNodes[max(0, len(c.RemovedNodes)-MaxRemovedNodes+1):]
		c.RemovedNodes = append(slices.Clip(kept), RemovedNode{n.ID, n.Description.Hostname})
	}
}
