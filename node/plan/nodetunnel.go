package plan

import (
	"net/netip"
	"slices"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/ruleset"
	"shoal/overlay/vxlan"
)

// DetectTunnel sets Tunneled and TunnelMTU from the host's links. Tunneled stays set if the interface disappears.
func (s *Self) DetectTunnel(links vxlan.HostLinks) {
	s.TunnelMTU = 0
	for _, l := range links {
		if l.Name == api.NodeTunnelLink {
			s.Tunneled, s.TunnelMTU = s.Tunneled || slices.Contains(l.Addrs, s.VTEP), l.MTU
		}
	}
}

// tunnelsTo reports whether the path to a node uses api.NodeTunnelLink.
func (s Self) tunnelsTo(n *api.Node) bool { return s.Tunneled || n.Tunneled }

// tunnelSubnet returns the tunnel subnet, given the address of a tunnel node.
func tunnelSubnet(addr netip.Addr) netip.Prefix {
	return netip.PrefixFrom(addr.Unmap(), api.TunnelSubnetBits).Masked()
}

// tunneledVTEPs returns Output.TunneledVTEPs. It does not depend on routes, which can be missing.
func (c *compiler) tunneledVTEPs() (out []netip.Addr) {
	for _, n := range c.in.Nodes {
		if addr := vtepOf(n); addr.IsValid() && c.in.Self.tunnelsTo(n) {
			out = append(out, addr)
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return out
}

// encryptedEndpoint returns the address to which encrypted networks send for a node. Their sockets are not bound to an
// address, so on a tunnel node only the destination can select the tunnel. The peer replies from the same address.
func (s Self) encryptedEndpoint(n *api.Node) netip.Addr {
	if s.Tunneled {
		return api.TunnelSettings{Subnet: tunnelSubnet(s.VTEP)}.NodeAddr(n.Number)
	}
	return n.DataPathAddr
}

// AllowedTraffic returns the packets that the default drop of a host firewall must not affect.
func AllowedTraffic(self Self, nodes []*api.Node, host hostfirewall.Firewall) ruleset.Allowed {
	a := ruleset.Allowed{Links: host.ForwardedLinks}
	if self.TunnelMTU == 0 && !slices.ContainsFunc(nodes, self.tunnelsTo) {
		return a
	}
	a.Tunnel = api.NodeTunnelLink
	if self.ID == "" { // the node is still joining
		return a
	}
	for _, p := range nodePorts(self, nodes, true) {
		a.TunnelPorts = append(a.TunnelPorts,
			ruleset.HostPort{Protocol: lb.Protocol(p.Protocol).Number(), Port: uint16(p.Port)})
	}
	return a
}
