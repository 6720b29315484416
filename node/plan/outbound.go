package plan

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/hostfirewall"
	"shoal/overlay/vxlan"
)

// A task with an outbound gateway uses the gateway bridge like any other task, so its network policy applies. A routing
// rule then sends its packets to the gateway node through vxlan.OutboundLink. SNAT gives them a tunnel address, which
// contains the sending node's number and a selector. The selector is the VRID of a floating address, or 0 for the
// gateway's own address. The gateway applies SNAT again, by the selector.
//
// Every node has the exits of all floating addresses that are gateways, so only the senders react to a failover.

// outboundPrefixes contain the tunnel addresses. 248.0.0.0/8 is reserved (RFC 1112), so it conflicts with no network.
var outboundPrefixes = []netip.Prefix{
	netip.MustParsePrefix("248.0.0.0/8"), netip.MustParsePrefix("fd53:686f:616c:4::/64"),
}

const (
	// outboundVNI is never assigned to a network.
	outboundVNI = 0
	// These are added to a node's number for the addresses that stand for the node as a next hop, and as the gateway
	// of DNS queries. They are above all node numbers.
	hopNumbers, dnsSourceNumbers = 1 << 14, 1 << 15
)

// tunnelAddr returns a node's tunnel address in one of outboundPrefixes.
func tunnelAddr(p netip.Prefix, number uint32, selector uint8) netip.Addr {
	b := p.Addr().AsSlice()
	copy(b[len(b)-3:], []byte{byte(number >> 8), byte(number), selector})
	addr, _ := netip.AddrFromSlice(b) // the length is that of an address
	return addr
}

// IsTunnelAddr reports whether an address belongs to the tunnel to outbound gateways.
func IsTunnelAddr(addr netip.Addr) bool {
	return slices.ContainsFunc(outboundPrefixes, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// Outbound describes one outbound gateway of the node's tasks.
type Outbound struct {
	Gateway labels.Gateway
	// NodeID is the gateway node. It is "" if there is none.
	NodeID string `json:",omitempty"`
	// Lost is the reason why new connections are rejected, or "".
	Lost string `json:",omitempty"`
	// Addrs contains the addresses of a floating gateway.
	Addrs []netip.Addr `json:",omitempty"`
	// Tasks contains the IDs of the tasks.
	Tasks []string
	// DNSServers are the gateway node's DNS servers. The host reaches the gateway from DNSSources, one for each family.
	DNSServers, DNSSources []netip.Addr `json:",omitempty"`

	node     *api.Node
	selector uint8
}

// OutboundOf returns the gateway of a task. It returns nil if the task's packets leave from this node's own address.
func (o Output) OutboundOf(taskID string) *Outbound {
	for i := range o.Outbound {
		if slices.Contains(o.Outbound[i].Tasks, taskID) {
			return &o.Outbound[i]
		}
	}
	return nil
}

func (c *compiler) floatingNamed(name string) *api.Address {
	i := slices.IndexFunc(c.in.Floating, func(a *api.Address) bool { return a.Spec.Name == name })
	if i < 0 {
		return nil
	}
	return c.in.Floating[i]
}

func (c *compiler) resolveGateway(g labels.Gateway) Outbound {
	o := Outbound{Gateway: g}
	if !g.Floating {
		o.node = api.GatewayNode(g.Name, c.in.Nodes)
	} else if a := c.floatingNamed(g.Name); a != nil {
		o.selector, o.Addrs, o.node = a.Spec.VRID, a.Spec.Addrs, c.nodes[c.in.Holders[a.Spec.Addrs[0]]]
	}
	switch {
	case o.node == nil && len(o.Addrs) > 0:
		o.Lost = fmt.Sprintf("no node holds the %s", g)
	case o.node == nil:
		o.Lost = fmt.Sprintf("the %s does not exist", g)
	case c.in.Unresponsive[o.node.ID]:
		o.Lost = fmt.Sprintf("the gateway node %s does not respond", o.node.Description.Hostname)
	}
	if o.node != nil {
		o.NodeID = o.node.ID
	}
	return o
}

// outbound returns the gateways of the local tasks. A task whose gateway is its own node needs none.
func (c *compiler) outbound() (out []Outbound) {
	for _, l := range c.in.Local {
		if !l.Gateway.IsValid() || l.Task.Standalone() {
			continue
		}
		g := labels.GatewayOf(c.ownerOf(l.Task).Spec.Labels)
		if g.Name == "" {
			continue
		}
		i := slices.IndexFunc(out, func(o Outbound) bool { return o.Gateway == g })
		if i < 0 {
			i, out = len(out), append(out, c.resolveGateway(g))
		}
		out[i].Tasks = append(out[i].Tasks, l.Task.ID)
	}
	return slices.DeleteFunc(out, func(o Outbound) bool { return !o.Gateway.Floating && o.NodeID == c.in.Self.ID })
}

func (s Self) outboundPrefixes() []netip.Prefix { return s.routedAddrs(outboundPrefixes) }

func inFamily(addrs []netip.Addr, p netip.Prefix) netip.Addr {
	for _, addr := range addrs {
		if addr.Is4() == p.Addr().Is4() {
			return addr
		}
	}
	return netip.Addr{}
}

// outboundSource returns the rules for the sources in the family of a tunnel prefix, without an address.
func (c *compiler) outboundSource(o Outbound, p netip.Prefix) hostfirewall.OutboundSource {
	s := hostfirewall.OutboundSource{SNAT: tunnelAddr(p, c.in.Self.Number, o.selector), Table: vxlan.OutboundTables}
	floating := inFamily(o.Addrs, p)
	switch {
	case o.node == nil, o.Gateway.Floating && !floating.IsValid():
		s.Closed = true
	case o.NodeID == c.in.Self.ID:
		s.SNAT, s.Table = floating, 0
	default:
		s.Table, s.Closed = vxlan.OutboundTables+o.node.Number, o.Lost != ""
	}
	return s
}

// exits returns the exits for the services whose gateway this node is, or can become.
func (c *compiler) exits() (out []hostfirewall.OutboundExit) {
	gateways := map[labels.Gateway]bool{}
	for _, s := range c.outboundServices {
		gateways[labels.GatewayOf(s.Spec.Labels)] = true
	}
	exits := map[hostfirewall.OutboundExit]bool{}
	for g := range gateways {
		o := c.resolveGateway(g)
		for _, p := range c.in.Self.outboundPrefixes() {
			if to := inFamily(o.Addrs, p); to.IsValid() || !g.Floating && o.NodeID == c.in.Self.ID {
				exits[hostfirewall.OutboundExit{Prefix: p, Selector: o.selector, To: to}] = true
			}
		}
	}
	return slices.SortedFunc(maps.Keys(exits), func(a, b hostfirewall.OutboundExit) int {
		return cmp.Or(a.Prefix.Compare(b.Prefix), cmp.Compare(a.Selector, b.Selector))
	})
}

// addOutbound adds the tunnel and the rules for outbound gateways. A node that needs neither gets nothing.
func (c *compiler) addOutbound(out *Output) {
	self, host := c.in.Self, &out.Firewalls[0]
	rules := &hostfirewall.Outbound{Bridge: GatewayBridge, Link: vxlan.OutboundLink,
		Prefixes: self.outboundPrefixes(), InternalLinks: host.ForwardedLinks, Exits: c.exits()}
	if out.Outbound = c.outbound(); len(out.Outbound)+len(rules.Exits) == 0 {
		return
	}
	device := c.outboundDevice()
	sources := map[netip.Addr]hostfirewall.OutboundSource{}
	for i := range out.Outbound {
		o := &out.Outbound[i]
		for _, p := range self.outboundPrefixes() {
			s := c.outboundSource(*o, p)
			for _, addr := range c.taskSources(o.Tasks, p) {
				sources[addr] = s
			}
			if !s.Closed {
				c.addDNSSource(o, p, s, sources, &device)
			}
		}
	}
	for _, addr := range slices.SortedFunc(maps.Keys(sources), netip.Addr.Compare) {
		s := sources[addr]
		s.Addr = addr
		rules.Sources = append(rules.Sources, s)
		if s.Table != 0 {
			c.addGatewayRoute(&device, s)
		}
	}
	host.Outbound = rules
	host.ForwardedLinks = slices.Sorted(slices.Values(append(slices.Clip(host.ForwardedLinks), vxlan.OutboundLink)))
	out.Overlay.HostDevices = append(out.Overlay.HostDevices, device)
}

func (c *compiler) taskSources(taskIDs []string, family netip.Prefix) (out []netip.Addr) {
	for _, l := range c.in.Local {
		if _, found := slices.BinarySearch(taskIDs, l.Task.ID); !found {
			continue
		}
		for _, p := range c.gateways(l) {
			if p.Addr().Is4() == family.Addr().Is4() {
				out = append(out, p.Addr())
			}
		}
	}
	return out
}

// addDNSSource gives the host an address from which it reaches the gateway like a task. The address identifies the
// gateway, and never leaves the node, because SNAT replaces it.
func (c *compiler) addDNSSource(o *Outbound, p netip.Prefix, s hostfirewall.OutboundSource,
	sources map[netip.Addr]hostfirewall.OutboundSource, device *vxlan.HostDevice) {
	addr := tunnelAddr(p, dnsSourceNumbers+o.node.Number, 0)
	if o.Gateway.Floating {
		addr = tunnelAddr(p, dnsSourceNumbers, o.selector)
	}
	if _, known := sources[addr]; !known {
		device.Addrs = append(device.Addrs, netip.PrefixFrom(addr, addr.BitLen()))
	}
	sources[addr], o.DNSSources = s, append(o.DNSSources, addr)
	for _, server := range o.node.DNSServers {
		if server.Is4() == addr.Is4() {
			o.DNSServers = append(o.DNSServers, server)
		}
	}
}

// outboundDevice returns the tunnel with a route to the addresses of each other node.
func (c *compiler) outboundDevice() vxlan.HostDevice {
	self := c.in.Self
	mac := func(number uint32) string { return MAC(tunnelAddr(outboundPrefixes[0], number, 0)) }
	d := vxlan.HostDevice{Name: vxlan.OutboundLink, Link: vxlan.Link{
		Kind: vxlan.KindVXLAN, MTU: max(self.OverlayMTU(), api.MinMTUIPv6), MAC: mac(self.Number),
		Tunnel:            vxlan.Tunnel{VNI: outboundVNI, Local: self.LocalVTEP().Unmap(), Port: self.Ports.DataPath},
		SoftwareChecksums: self.SoftwareChecksums,
	}, Sysctls: hostDeviceSysctls(vxlan.OutboundLink)}
	for _, p := range self.outboundPrefixes() {
		d.Addrs = append(d.Addrs, netip.PrefixFrom(tunnelAddr(p, self.Number, 0), p.Bits()))
	}
	for _, n := range c.others {
		vtep := n.DataPathAddr.Unmap()
		// Before the node tunnel is configured, a packet could leave the host unencrypted.
		if !vtep.IsValid() || vtep.Is4() != d.Tunnel.Local.Is4() || self.tunnelsTo(n) && self.TunnelMTU == 0 {
			continue
		}
		d.Forward = append(d.Forward, vxlan.FDBEntry{MAC: mac(n.Number), VTEP: vtep})
		for _, p := range self.outboundPrefixes() {
			// IPv6 rejects a next hop that is itself behind a next hop, so the hop is outside the node's addresses.
			first, hop := tunnelAddr(p, n.Number, 0), tunnelAddr(p, hopNumbers+n.Number, 0)
			d.Neighbors = append(d.Neighbors, vxlan.Neighbor{Addr: hop, MAC: mac(n.Number)})
			d.Routes = append(d.Routes,
				vxlan.Route{Dst: netip.PrefixFrom(first, first.BitLen()-8), Via: hop, MTU: self.outboundMTU(n)})
		}
	}
	return d
}

// outboundMTU returns the MTU of the routes to a node, or 0 for the MTU of the device.
func (s Self) outboundMTU(n *api.Node) int {
	if !s.tunnelsTo(n) {
		return 0
	}
	return max(s.TunnelMTU-overhead4, api.MinMTUIPv6)
}

func (c *compiler) addGatewayRoute(d *vxlan.HostDevice, s hostfirewall.OutboundSource) {
	route, prefix := vxlan.Route{Dst: defaultRoute4, Table: s.Table}, outboundPrefixes[0]
	if s.Addr.Is6() {
		route.Dst, prefix = defaultRoute6, outboundPrefixes[1]
	}
	isGateway := func(n *api.Node) bool { return vxlan.OutboundTables+n.Number == s.Table }
	if i := slices.IndexFunc(c.others, isGateway); i >= 0 {
		route.Via = tunnelAddr(prefix, hopNumbers+c.others[i].Number, 0)
		route.MTU = c.in.Self.outboundMTU(c.others[i])
	}
	if !slices.Contains(d.Routes, route) {
		d.Routes = append(d.Routes, route)
	}
}

// hostDeviceSysctls keep the kernel from configuring IPv6 on a device by itself.
func hostDeviceSysctls(name string) map[string]string {
	return map[string]string{
		"net.ipv6.conf." + name + ".accept_ra": "0", "net.ipv6.conf." + name + ".addr_gen_mode": "1",
	}
}
