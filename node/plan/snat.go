package plan

import (
	"maps"
	"net/netip"
	"slices"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
)

// clientSNAT lists, for each overlay subnet, the published ports of the services in that subnet. A task would route
// its replies to a client with such an address into the overlay network, so the client needs SNAT on these ports.
// On the ports of all other services, the client keeps its address.
func (c *compiler) clientSNAT() (out []hostfirewall.ClientSNAT) {
	ports := map[netip.Prefix][]hostfirewall.Port{}
	for _, p := range c.meshPorts {
		port := hostfirewall.Port{Protocol: lb.Protocol(p.port.Protocol), Number: uint16(p.port.PublishedPort)}
		for _, subnet := range c.serviceSubnets(p.service) {
			ports[subnet] = append(ports[subnet], port)
		}
	}
	for _, subnet := range slices.SortedFunc(maps.Keys(ports), netip.Prefix.Compare) {
		out = append(out, hostfirewall.ClientSNAT{Clients: subnet, Ports: ports[subnet]})
	}
	return out
}

// serviceSubnets returns the subnets of the service's overlay networks, except for the ingress network. A node
// receives only the networks that it uses. For other networks, the virtual IPs show the subnets.
func (c *compiler) serviceSubnets(s *api.Service) (out []netip.Prefix) {
	for _, vip := range s.Endpoint.VirtualIPs {
		if vip.NetworkID == c.ingress.ID || !vip.Addr.IsValid() {
			continue
		}
		out = append(out, vip.Addr.Masked())
		if n := c.networks[vip.NetworkID]; n != nil {
			out = append(out, subnets(n)...)
		}
	}
	slices.SortFunc(out, netip.Prefix.Compare)
	return slices.Compact(out)
}
