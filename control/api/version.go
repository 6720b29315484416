package api

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// ProtocolVersion is the version of what this build writes to the Raft log and sends to other nodes. It rises by one
// when a release adds something that the release before does not understand. additions and labels.Label.Since
// record what each version added to the cluster's objects.
const ProtocolVersion = 7

// firstVersion is the version of builds that report none.
const firstVersion = 1

// ProtocolPlugin is the type of the entry that holds the node's version, among the plugins in the node's description.
// Managers of version 1 store and return the plugins as they are, so all managers hold the same state, whatever their
// own version is. They would drop a separate field.
const ProtocolPlugin = "Protocol"

// VersionOf returns the ProtocolVersion in a node's description.
func VersionOf(d swarm.NodeDescription) int {
	for _, p := range d.Engine.Plugins {
		if p.Type != ProtocolPlugin {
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
		func(p swarm.PluginDescription) bool { return p.Type == ProtocolPlugin })
	if version > firstVersion {
		d.Engine.Plugins = append(d.Engine.Plugins,
			swarm.PluginDescription{Type: ProtocolPlugin, Name: strconv.Itoa(version)})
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

// LabelUpgrade is the swarm label with which netctl upgrade keeps the cluster at its protocol version. Its value is the
// start of the upgrade in RFC 3339 format. Managers of version 4 must store the label, and they reject unknown names
// with Shoal's prefix.
const LabelUpgrade = "netctl.upgrade"

// UpgradePending reports whether an upgrade can still be rolled back. c may be nil.
func (c *Cluster) UpgradePending() bool { return c != nil && c.Spec.Labels[LabelUpgrade] != "" }

// RaiseVersion raises the cluster version to the lowest version among nodes, which must be all nodes of the cluster.
// It never lowers it, and waits for a pending upgrade. It returns false if nothing changes.
func (c *Cluster) RaiseVersion(nodes []*Node) bool {
	low, has := LowestVersion(nodes), c.AgreedVersion()
	if c.UpgradePending() || low.Managers <= has.Managers && low.Nodes <= has.Nodes {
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

// Requirement is the protocol version that a feature requires of every node.
type Requirement struct {
	// Feature names the feature in the error, as in "the HTTP proxy". Plural is set for a name such as "secrets".
	Feature string
	Plural  bool
	Since   int
	// ManagersOnly is set if the versions of workers do not matter.
	ManagersOnly bool
	// Early accepts the feature as soon as the last node is upgraded. The cluster version follows a moment later.
	Early bool
}

// Check returns an Unavailable error that names the nodes to upgrade, unless the cluster meets the requirement. It
// calls nodes only if the agreed version is too low.
func (r Requirement) Check(c *Cluster, nodes func() []*Node) error {
	agreed := c.AgreedVersion()
	version, member := agreed.Nodes, "node"
	if r.ManagersOnly {
		version, member = agreed.Managers, "manager"
	}
	if version >= r.Since {
		return nil
	}
	verb := "requires"
	if r.Plural {
		verb = "require"
	}
	older := OlderNodes(nodes(), r.Since, r.ManagersOnly)
	switch {
	case older == "" && c.UpgradePending():
		return Errorf(Unavailable, "%s %s Shoal protocol version %d, but the cluster stays at version %d until its "+
			"upgrade is finished: run netctl upgrade --finish", r.Feature, verb, r.Since, version)
	case older == "" && r.Early:
		return nil
	}
	return Errorf(Unavailable, "%s %s every %s to run Shoal protocol version %d or newer: %s", r.Feature, verb, member,
		r.Since, cmp.Or(older, "the last "+member+" was just upgraded, try again"))
}

// OlderNodes names the nodes, or only the managers, whose version is below since: "h2 and h3 run version 1". It returns
// "" if there are none.
func OlderNodes(nodes []*Node, since int, managersOnly bool) string {
	var behind []string
	versions := map[int]bool{}
	for _, n := range nodes {
		if v := n.ProtocolVersion(); v < since && (n.IsManager() || !managersOnly) {
			behind, versions[v] = append(behind, n.displayName()), true
		}
	}
	if len(behind) == 0 {
		return ""
	}
	slices.Sort(behind)
	what := "older versions"
	if len(versions) == 1 {
		what = fmt.Sprintf("version %d", slices.Collect(maps.Keys(versions))[0])
	}
	last := len(behind) - 1
	if last == 0 {
		return fmt.Sprintf("%s runs %s", behind[0], what)
	}
	return fmt.Sprintf("%s and %s run %s", strings.Join(behind[:last], ", "), behind[last], what)
}

func (n *Node) displayName() string {
	if n.Description.Hostname != "" {
		return n.Description.Hostname
	}
	return "node " + n.ID
}
