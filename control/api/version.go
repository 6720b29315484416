package api

import (
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/swarm"
)

// ProtocolVersion is the version of what this build writes to the Raft log and sends to other nodes. It rises by one
// when a release adds something that the release before does not understand. additions and labelNeeds list what
// each version added to the cluster's objects.
const ProtocolVersion = 5

// firstVersion is the version of builds that report none.
const firstVersion = 1

// protocolPlugin is the type of the entry that holds the node's version, among the plugins in the node's description.
// Managers of version 1 store and return the plugins as they are, so all managers hold the same state, whatever their
// own version is. They would drop a separate field.
const protocolPlugin = "Protocol"

// VersionOf returns the ProtocolVersion in a node's description.
func VersionOf(d swarm.NodeDescription) int {
	for _, p := range d.Engine.Plugins {
		if p.Type != protocolPlugin {
			continue
		}
		if v, err := strconv.Atoi(p.Name); err == nil && v > firstVersion {
			return v
		}
	}
	return firstVersion
}

// WithVersion returns a copy of the description with the version in it. The copy shares everything else with d.
func WithVersion(d swarm.NodeDescription, version int) swarm.NodeDescription {
	d.Engine.Plugins = slices.DeleteFunc(slices.Clone(d.Engine.Plugins),
		func(p swarm.PluginDescription) bool { return p.Type == protocolPlugin })
	if version > firstVersion {
		d.Engine.Plugins = append(d.Engine.Plugins,
			swarm.PluginDescription{Type: protocolPlugin, Name: strconv.Itoa(version)})
	}
	return d
}

// ProtocolVersion returns the version of the build that the node runs, as it reported last.
func (n *Node) ProtocolVersion() int { return VersionOf(n.Description) }

// IsManager reports whether the node takes part in Raft, or is about to.
func (n *Node) IsManager() bool {
	return n.Spec.Role == swarm.NodeRoleManager || n.ManagerStatus != nil
}

// ClusterVersion is the ProtocolVersion that all members of a cluster understand.
type ClusterVersion struct {
	// Managers is the lowest version of all managers. Raft log entries must not need a higher one.
	Managers int `json:"Managers,omitempty"`
	// Nodes is the lowest version of all nodes. Messages between nodes must not need a higher one.
	Nodes int `json:"Nodes,omitempty"`
}

// LowestVersion returns the lowest versions among the nodes. Nodes that are down count as well, since they may come
// back with the version that they had.
func LowestVersion(nodes []*Node) ClusterVersion {
	low := ClusterVersion{ProtocolVersion, ProtocolVersion}
	for _, n := range nodes {
		v := n.ProtocolVersion()
		low.Nodes = min(low.Nodes, v)
		if n.IsManager() {
			low.Managers = min(low.Managers, v)
		}
	}
	return low
}

// AgreedVersion returns the cluster version that the managers have agreed on. It never falls. c may be nil.
func (c *Cluster) AgreedVersion() ClusterVersion {
	if c == nil {
		return ClusterVersion{firstVersion, firstVersion}
	}
	return ClusterVersion{max(c.ClusterVersion.Managers, firstVersion), max(c.ClusterVersion.Nodes, firstVersion)}
}

// RaiseVersion raises the cluster version to the lowest version among nodes, which must be all nodes of the cluster.
// It never lowers it. It returns false if nothing changes.
func (c *Cluster) RaiseVersion(nodes []*Node) bool {
	low, has := LowestVersion(nodes), c.AgreedVersion()
	if low.Managers <= has.Managers && low.Nodes <= has.Nodes {
		return false
	}
	c.ClusterVersion = ClusterVersion{max(low.Managers, has.Managers), max(low.Nodes, has.Nodes)}
	return true
}

// CheckVersion returns an error if the node's version is below the cluster version.
func (c *Cluster) CheckVersion(n *Node) error {
	has, needed, whom := n.ProtocolVersion(), c.AgreedVersion().Nodes, "node"
	if n.IsManager() {
		needed, whom = max(needed, c.AgreedVersion().Managers), "manager"
	}
	if has >= needed {
		return nil
	}
	return Errorf(Invalid, "%s runs Shoal protocol version %d, but this cluster requires every %s to run version %d "+
		"or newer: upgrade shoald on that node first", n.displayName(), has, whom, needed)
}

func (n *Node) displayName() string {
	if n.Description.Hostname != "" {
		return n.Description.Hostname
	}
	return "node " + n.ID
}
