package join

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// defaultRelays is the number of oldest nodes that can relay by default. Each relay probes all nodes.
const defaultRelays = 16

// Roster is the part of the cluster state from which a node configures its tunnel. It has no nodes unless the cluster
// has a tunnel node.
type Roster struct {
	Settings     api.TunnelSettings
	DataPathPort uint16
	// Nodes is sorted by number.
	Nodes []RosterNode
}

// RosterNode is a node in a Roster.
type RosterNode struct {
	ID, Name              string
	Number                uint32
	Tunneled, Relay, Down bool
	Key                   []byte
	// Advertised contains the advertised and the data path address of a node that is not a tunnel node.
	Advertised []netip.Addr
	// Interfaces contains addresses of the host, and Endpoint is the value of labels.TunnelEndpoint.
	Interfaces []netip.Addr
	Endpoint   string
	// Control is the control address of a manager.
	Control string
}

// NewRoster returns the roster of a cluster.
func NewRoster(cluster *api.Cluster, nodes []*api.Node) Roster {
	if !slices.ContainsFunc(nodes, func(n *api.Node) bool { return n.Tunneled }) {
		return Roster{}
	}
	nodes = slices.SortedFunc(slices.Values(nodes), func(a, b *api.Node) int { return cmp.Compare(a.Number, b.Number) })
	relay := func(n *api.Node) string { return labels.Value(n.Spec.Labels, labels.TunnelRelay) }
	restricted := slices.ContainsFunc(nodes, func(n *api.Node) bool { return relay(n) == "true" })
	r := Roster{Settings: cluster.TunnelSettings(), DataPathPort: cluster.Ports().DataPath}
	for i, n := range nodes {
		node := RosterNode{
			ID: n.ID, Name: cmp.Or(n.Description.Hostname, n.ID), Number: n.Number, Tunneled: n.Tunneled,
			Down: n.Status.State == swarm.NodeStateDown, Key: n.TunnelIdentity.Key, Advertised: advertised(n),
			Interfaces: n.TunnelIdentity.Addrs, Endpoint: n.Spec.Labels[labels.TunnelEndpoint],
		}
		if n.Spec.Role == swarm.NodeRoleManager {
			node.Control = n.RaftAddr
		}
		byDefault := !restricted && relay(n) == "" && (i < defaultRelays || n.Tunneled || node.Control != "")
		node.Relay = byDefault || relay(n) == "true"
		r.Nodes = append(r.Nodes, node)
	}
	return r
}

func advertised(n *api.Node) (out []netip.Addr) {
	if n.Tunneled {
		return nil
	}
	if addr, err := netip.ParseAddr(n.Status.Addr); err == nil {
		out = append(out, addr.Unmap())
	}
	if n.DataPathAddr.IsValid() {
		out = append(out, n.DataPathAddr.Unmap())
	}
	return slices.Compact(out)
}

// Node returns the node with an ID, or nil.
func (r Roster) Node(id string) *RosterNode {
	if i := slices.IndexFunc(r.Nodes, func(n RosterNode) bool { return n.ID == id }); i >= 0 {
		return &r.Nodes[i]
	}
	return nil
}

// Managers returns the control addresses of the managers.
func (r Roster) Managers() (out []string) {
	for _, n := range r.Nodes {
		if n.Control != "" {
			out = append(out, n.Control)
		}
	}
	return out
}
