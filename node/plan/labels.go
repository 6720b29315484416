package plan

import (
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
)

// settings returns the parsed labels of a service. Invalid labels are ignored: managers refuse them, but the spec may
// be older than that check.
func (c *compiler) settings(s *api.Service) labels.Settings {
	p, known := c.parsedLabels[s.ID]
	if !known {
		p, _ = labels.Parse(s.Spec.Labels)
		if c.services[s.ID] != nil { // the substitute for a missing service must not outlast its return
			c.parsedLabels[s.ID] = p
		}
	}
	return p
}

// weight returns the weight of a service's tasks on a node: from the service's label for that node, else from the
// node's own label. It is 1 for algorithms that ignore weights, so that a changed node label does not change their
// balancers.
func (c *compiler) weight(p labels.Settings, nodeID string) uint32 {
	switch lb.Algorithm(p.Algorithm) {
	case lb.RoundRobin, lb.LeastConn:
		return 1
	}
	n := c.nodes[nodeID]
	if w, given := p.Weights[nodeID]; given {
		return w
	}
	if n == nil {
		return 1
	}
	if w, given := p.Weights[n.Description.Hostname]; given {
		return w
	}
	if w, err := labels.ParseWeight(n.Spec.Labels[labels.Weight]); err == nil {
		return w
	}
	return 1
}

// isPreferred reports whether labels.Prefer selects a node for the clients of this node. If this node lacks the node
// label, it prefers no node.
func (c *compiler) isPreferred(p *labels.Settings, nodeID string) bool {
	if p.PreferLabel == "" {
		return p.PreferLocal && nodeID == c.in.Self.ID
	}
	self, other := c.nodes[c.in.Self.ID], c.nodes[nodeID]
	if self == nil || other == nil {
		return false
	}
	value := self.Spec.Labels[p.PreferLabel]
	return value != "" && value == other.Spec.Labels[p.PreferLabel]
}

// hasPreferred reports whether a task on a preferred node accepts new connections.
func (c *compiler) hasPreferred(p *labels.Settings, endpoints []endpointAt) bool {
	return slices.ContainsFunc(endpoints, func(r endpointAt) bool { return !r.draining && c.isPreferred(p, r.Owner) })
}

// publishedAt returns the addresses of this node on which a port is published. everywhere is true if these are all of
// them. Addresses that this node does not have are omitted: they may belong to another node. Floating addresses
// count as addresses of every node.
func (c *compiler) publishedAt(p labels.Settings, port swarm.PortConfig) (addrs []netip.Addr, everywhere bool) {
	places := p.PublishedAt(port.PublishedPort, string(port.Protocol))
	if len(places) == 0 {
		return nil, true
	}
	addrs = c.selectedFloating(places)
	for link, own := range c.in.Self.Addrs {
		for _, a := range own {
			if slices.ContainsFunc(places,
				func(at labels.PublishAddr) bool { return at.Link == link || at.Addr == a }) {
				addrs = append(addrs, a)
			}
		}
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	return slices.Compact(addrs), false
}

// forwardPerAddr returns the forward once for each address on which the port is published, or unchanged if it is
// published on all.
func (c *compiler) forwardPerAddr(p labels.Settings, port swarm.PortConfig, f hostfirewall.PortMapping) (
	out []hostfirewall.PortMapping) {
	addrs, everywhere := c.publishedAt(p, port)
	if everywhere {
		return []hostfirewall.PortMapping{f}
	}
	for _, a := range addrs {
		if a.Is4() == f.To.Addr().Is4() {
			f.ListenAddr = a
			out = append(out, f)
		}
	}
	return out
}
