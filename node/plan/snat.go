package plan

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
)

// A task routes its replies to a client with an address in one of the task's overlay subnets into that network. Such a
// client therefore needs SNAT on the task's ports. On all other ports, the client keeps its address.

// subnetPorts lists published ports by the overlay subnets of their tasks.
type subnetPorts map[netip.Prefix][]hostfirewall.Port

func (s subnetPorts) add(subnets []netip.Prefix, port hostfirewall.Port) {
	for _, subnet := range subnets {
		s[subnet] = append(s[subnet], port)
	}
}

func (s subnetPorts) sorted() (out []hostfirewall.ClientSNAT) {
	for _, subnet := range slices.SortedFunc(maps.Keys(s), netip.Prefix.Compare) {
		slices.SortFunc(s[subnet], func(a, b hostfirewall.Port) int {
			return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Number, b.Number))
		})
		// A port occurs once for each address at which it is published, or for each service that shares it.
		out = append(out, hostfirewall.ClientSNAT{Clients: subnet, Ports: slices.Compact(s[subnet])})
	}
	return out
}

// meshSNAT returns the clients that need SNAT on ports of the routing mesh.
func (c *compiler) meshSNAT() []hostfirewall.ClientSNAT {
	ports := subnetPorts{}
	for _, p := range c.meshPorts {
		ports.add(c.serviceSubnets(p.service),
			hostfirewall.Port{Protocol: lb.Protocol(p.port.Protocol), Number: uint16(p.port.PublishedPort)})
	}
	return ports.sorted()
}

// addHostModeSNAT adds the clients that need SNAT on the ports that the host maps to tasks on the gateway bridge.
func (c *compiler) addHostModeSNAT(host *hostfirewall.Firewall) {
	subnetsAt := map[netip.Addr][]netip.Prefix{}
	for _, l := range c.in.Local {
		for _, gateway := range c.gateways(l) {
			subnetsAt[gateway.Addr()] = taskSubnets(l.Task, gateway.Addr().Is4())
		}
	}
	ports := subnetPorts{}
	for _, m := range host.PortMappings {
		ports.add(subnetsAt[m.To.Addr()], hostfirewall.Port{Protocol: m.Protocol, Number: m.Port})
	}
	if len(ports) > 0 {
		host.ClientSNAT, host.ClientSNATLink = ports.sorted(), GatewayBridge
	}
}

// taskSubnets returns the IPv4 or IPv6 subnets of the task's addresses on its networks.
func taskSubnets(t *api.Task, ipv4 bool) (out []netip.Prefix) {
	for _, a := range t.NetworksAttachments {
		for _, addr := range a.Addresses {
			if addr.Addr().Is4() == ipv4 {
				out = append(out, addr.Masked())
			}
		}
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
