package plan

import (
	"fmt"
	"net/netip"

	"shoal/overlay/vxlan"
)

// Overlaps describes the subnets of Shoal that overlap an address or a route of the host.
type Overlaps struct {
	// Host lists subnets in the host's own namespace. They can cut the host off from a network.
	Host []string
	// Networks lists subnets of overlay networks. They affect only the tasks on those networks.
	Networks []string
}

// FindOverlaps compares the subnets that the node uses with the host's external interfaces. name returns the name of
// the network with an ID.
func FindOverlaps(self Self, networks []vxlan.Network, links vxlan.HostLinks, name func(id string) string) Overlaps {
	own := []string{GatewayBridge}
	for _, n := range networks {
		own = append(own, vxlan.BalancerPort(n.ID))
	}
	links = links.External(own...)
	var out Overlaps
	if other := overlap(self.Gateway().Masked(), links); other != "" {
		out.Host = append(out.Host, fmt.Sprintf("the gateway subnet %s overlaps %s: if the node has tasks, drain it, "+
			"and restart shoald with another --gateway-subnet", self.Gateway().Masked(), other))
	}
	for _, n := range networks {
		if n.Balancer != nil {
			if addr := links.AddressIn(meshHost.Masked()); addr != "" {
				out.Host = append(out.Host, fmt.Sprintf("the routing mesh uses %s, which contains %s: give the "+
					"interface another address", meshHost.Masked(), addr))
			}
		}
		for _, subnet := range n.Subnets {
			other := overlap(subnet, links)
			if other == "" || subnet.Addr().IsLinkLocalUnicast() { // the self-test's network has no tasks
				continue
			}
			out.Networks = append(out.Networks, fmt.Sprintf("subnet %s of network %s overlaps %s, so its tasks "+
				"cannot connect to hosts in that subnet: re-create the network with another --subnet",
				subnet, name(n.ID), other))
		}
	}
	return out
}

// overlap names an address or route of the links that overlaps the subnet, or returns "".
func overlap(subnet netip.Prefix, links vxlan.HostLinks) string {
	for _, l := range links {
		for _, p := range l.Prefixes() {
			if p.Overlaps(subnet) {
				return fmt.Sprintf("%s on interface %s", p, l.Name)
			}
		}
	}
	return ""
}
