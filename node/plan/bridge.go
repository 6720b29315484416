package plan

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dns/zone"
	"shoal/overlay/vxlan"
)

// This file plans the networks that the node has by itself. All that is on them is local, so nothing here depends on
// endpoint records.

// bridgeAddrs returns the host's addresses on a bridge network, without those that the node cannot route.
func (s Self) bridgeAddrs(n *swarm.Network) (addrs []netip.Prefix) {
	for _, c := range n.IPAMOptions.Configs {
		if c.Gateway.Is4() || s.routesIPv6() {
			addrs = append(addrs, netip.PrefixFrom(c.Gateway, c.Subnet.Bits()))
		}
	}
	return addrs
}

// BridgeLink returns the name of a bridge network's link on the host.
func BridgeLink(n *swarm.Network) string {
	return cmp.Or(n.DriverState.Options[api.BridgeNameOption], vxlan.HostBridge(n.ID))
}

func (s Self) bridgeMTU(n *swarm.Network) int {
	return cmp.Or((&api.Network{Network: *n}).MTU(), s.GatewayMTU)
}

// bridges returns a link for each of the node's bridge networks.
func (c *compiler) bridges() (out []vxlan.Gateway) {
	self := c.in.Self
	counted := slices.ContainsFunc(c.in.Local, func(l Local) bool { return len(l.Task.Bindings()) > 0 })
	for _, n := range c.in.Bridges {
		if !api.IsBridge(&n.Network) {
			continue
		}
		out = append(out, vxlan.Gateway{Name: BridgeLink(&n.Network), Addrs: self.bridgeAddrs(&n.Network),
			MAC: MAC(n.IPAMOptions.Configs[0].Gateway), // or else it would change with the ports
			MTU: self.bridgeMTU(&n.Network), Filtered: self.BridgesFiltered, Counted: counted,
			Bypassed: counted && self.FastPath, Open: api.Enables(&n.Network, api.ICCOption)})
	}
	return out
}

// addBridgeRules adds the node's own networks to the host's firewall.
func (c *compiler) addBridgeRules(t *hostfirewall.Firewall) {
	for _, n := range c.in.Bridges {
		if !api.IsBridge(&n.Network) {
			continue
		}
		name := BridgeLink(&n.Network)
		t.ForwardedLinks = append(t.ForwardedLinks, name)
		for _, p := range c.in.Self.bridgeAddrs(&n.Network) {
			t.Masquerade = append(t.Masquerade, hostfirewall.Egress{Source: p.Masked(), Bridge: name,
				Open: api.Enables(&n.Network, api.ICCOption), Routed: !api.Enables(&n.Network, api.MasqueradeOption),
				Internal: n.Spec.Internal})
		}
	}
	slices.Sort(t.ForwardedLinks)
}

// GatewayOf returns the host's address in the subnet of a task's address on a bridge network.
func GatewayOf(n *swarm.Network, addr netip.Addr) netip.Addr {
	for _, c := range n.IPAMOptions.Configs {
		if c.Subnet.Contains(addr) {
			return c.Gateway
		}
	}
	return netip.Addr{}
}

// addLocalInterface adds a task's interface on a network of the node. It has the default routes that wayOutOf gives it.
func (c *compiler) addLocalInterface(s *vxlan.Sandbox, t *api.Task, a *swarm.NetworkAttachment, name string) {
	self := c.in.Self
	iface := vxlan.Interface{Name: name, Bridge: BridgeLink(&a.Network), MTU: self.bridgeMTU(&a.Network),
		MAC: cmp.Or(t.OnNode.MACs[a.Network.ID], MAC(a.Addresses[0].Addr())), Addrs: self.SupportedAddrs(a.Addresses)}
	routed := self.routedAddrs(a.Addresses)
	if !api.IsBridge(&a.Network) {
		iface.Bridge, iface.MTU, routed = "", (&api.Network{Network: a.Network}).MTU(), iface.Addrs
		if iface.Sub = subinterfaceOn(a.Network.DriverState); iface.Sub.Kind == vxlan.KindIPvlan {
			iface.MAC = "" // it has the parent's
		}
	}
	iface.Sysctls = endpointSysctls(t, a.Network.ID, name)
	s.Interfaces = append(s.Interfaces, iface)
	addRoutes(s, t, a, iface, routed)
}

// addRoutes adds the routes of an interface on a bridge, macvlan or ipvlan network. Only the routed addresses can have
// a default route.
func addRoutes(s *vxlan.Sandbox, t *api.Task, a *swarm.NetworkAttachment, iface vxlan.Interface,
	routed []netip.Prefix) {
	s.Routes = append(s.Routes, otherSubnets(&api.Network{Network: a.Network}, iface)...)
	for _, p := range routed {
		if wayOutOf(t, p.Addr().Is6()) != a.Network.ID {
			continue
		}
		anywhere := defaultRoute4
		if p.Addr().Is6() {
			anywhere = defaultRoute6
		}
		route := vxlan.SandboxRoute{Dst: anywhere, Interface: iface.Name}
		if !iface.Sub.Routed() {
			route.Via = GatewayOf(&a.Network, p.Addr())
		}
		s.Routes = append(s.Routes, route)
	}
}

// wayOutOf returns the id of the network that has a task's default route for an address family, or "". As in Docker,
// only the networks that have the family compete.
func wayOutOf(t *api.Task, ipv6 bool) string {
	withFamily := *t
	withFamily.NetworksAttachments = slices.DeleteFunc(slices.Clone(t.NetworksAttachments),
		func(a swarm.NetworkAttachment) bool {
			return !slices.ContainsFunc(a.Addresses, func(p netip.Prefix) bool { return p.Addr().Is6() == ipv6 })
		})
	if a := withFamily.DefaultRoute(); a != nil {
		return a.Network.ID
	}
	return ""
}

// subinterfaceOn returns how the interfaces on a macvlan or ipvlan network share its parent.
func subinterfaceOn(d swarm.Driver) vxlan.Subinterface {
	sub := vxlan.Subinterface{Kind: vxlan.KindMacvlan, Parent: d.Options[api.ParentOption],
		Mode: cmp.Or(d.Options[api.MacvlanModeOption], d.Options[api.IPvlanFlagOption], "bridge")}
	if d.Name == api.DriverIPvlan {
		sub.Kind, sub.Layer = vxlan.KindIPvlan, cmp.Or(d.Options[api.IPvlanModeOption], "l2")
	}
	return sub
}

// routedAddrs returns those of the addresses whose family the host routes.
func (s Self) routedAddrs(of []netip.Prefix) []netip.Prefix {
	if s.routesIPv6() {
		return of
	}
	return onlyIPv4(of, netip.Prefix.Addr)
}

// containerPorts returns the port mappings of the standalone containers that run.
func (c *compiler) containerPorts() (out []hostfirewall.PortMapping) {
	taken := map[hostfirewall.PortMapping]bool{} // a container that has ended may be here beside the next one
	for _, l := range c.in.Local {
		if len(l.Task.Bindings()) == 0 {
			continue
		}
		addrs := c.publishedAddrs(l)
		for _, b := range l.Task.Bindings() {
			for _, p := range addrs {
				m := hostfirewall.PortMapping{Protocol: lb.Protocol(b.Protocol), Port: b.Published}
				if !b.Addr.IsUnspecified() {
					m.ListenAddr = b.Addr
				}
				key := m
				key.To = netip.AddrPortFrom(netip.PrefixFrom(p.Addr(), 0).Masked().Addr(), 0) // the family
				if l.Live && b.Covers(key.To.Addr()) && !needsRelay(b, addrs) && !taken[key] {
					m.To, m.Name, taken[key] = netip.AddrPortFrom(p.Addr(), b.Target), l.Task.Name, true
					out = append(out, m)
				}
			}
		}
	}
	return out
}

// addContainerPorts puts the ports of containers in place of those of services that have the same number: a node
// refuses to start a container whose port a service has, so the container was there first. It returns a condition for
// each port that a service does not get.
func (c *compiler) addContainerPorts(t *hostfirewall.Firewall) (conditions []api.Condition) {
	own := c.containerPorts()
	if len(own) == 0 {
		return nil
	}
	type port struct {
		lb.Protocol
		number uint16
	}
	holders := map[port]string{}
	for _, m := range own {
		holders[port{m.Protocol, m.Port}] = m.Name
	}
	floating := c.floatingAddrs()
	t.PortMappings = append(slices.DeleteFunc(t.PortMappings, func(m hostfirewall.PortMapping) bool {
		if slices.Contains(floating, m.ListenAddr) && !slices.ContainsFunc(own, m.SamePort) {
			return false // the container keeps the port at all other addresses
		}
		name, taken := holders[port{m.Protocol, m.Port}]
		if taken {
			conditions = append(conditions, problem.Unpublished(problem.PortInUse,
				problem.PortObject(uint32(m.Port), string(m.Protocol), m.Name), "container "+name+" is using it"))
		}
		return taken
	}), own...)
	return slices.Compact(conditions)
}

// bridgeNames returns the names of containers on the node's own networks. As in Docker, they have none on the
// default bridge.
func (c *compiler) bridgeNames() (out []zone.Network) {
	byNetwork := map[string][]*zone.Service{}
	for _, l := range c.in.Local {
		for _, a := range l.Task.NetworksAttachments {
			if api.IsLocalNetwork(&a.Network) && a.Network.Spec.Name != network.NetworkBridge {
				byNetwork[a.Network.ID] = append(byNetwork[a.Network.ID], c.containerNames(l.Task, a))
			}
		}
	}
	for _, n := range c.in.Bridges {
		if names := byNetwork[n.ID]; len(names) > 0 {
			out = append(out, zone.Network{ID: n.ID, Name: n.Spec.Name, Services: names})
		}
	}
	return out
}

func (c *compiler) containerNames(t *api.Task, a swarm.NetworkAttachment) *zone.Service {
	s := &zone.Service{Name: t.ID, Aliases: []string{t.Name}}
	for _, asked := range t.Spec.Networks {
		if asked.Target == a.Network.ID {
			s.Aliases = append(s.Aliases, asked.Aliases...)
		}
	}
	slices.Sort(s.Aliases)
	s.Aliases = slices.Compact(s.Aliases)
	s.Tasks = []zone.Task{{Name: t.Name, FullName: t.Name, ContainerID: t.Spec.NetworkAttachmentSpec.ContainerID,
		Hostname: t.Spec.ContainerSpec.Hostname, Addrs: c.addrsIn(t, a)}}
	return s
}

func (c *compiler) addrsIn(t *api.Task, a swarm.NetworkAttachment) (addrs []netip.Addr) {
	for _, p := range EnabledAddrs(t, c.in.Self.SupportedAddrs(a.Addresses)) {
		addrs = append(addrs, p.Addr())
	}
	return addrs
}
