package plan

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"

	"shoal/control/api"
	"shoal/dataplane/netfilter"
	"shoal/overlay/vxlan"
	"shoal/overlay/wireguard"
)

// GatewayPrefix is the usual address of the gateway bridge. No network of a cluster overlaps it, so all nodes can
// assign their tasks' gateway addresses from it.
var GatewayPrefix = netip.MustParsePrefix("172.18.0.1/16")

// Gateway returns the address of this node's gateway bridge.
func (s Self) Gateway() netip.Prefix {
	if !s.GatewaySubnet.IsValid() {
		return GatewayPrefix
	}
	return netip.PrefixFrom(s.GatewaySubnet.Masked().Addr().Next(), s.GatewaySubnet.Bits())
}

// gatewayMAC returns the MAC address of the gateway bridge. A bridge without its own MAC address uses the lowest one
// of its ports, which changes as tasks start and stop.
func (s Self) gatewayMAC() string { return MAC(s.Gateway().Addr()) }

// GatewayBridge is the name of the bridge through which tasks reach the outside.
const GatewayBridge = "shoal_gw"

// balancerPrefix contains one address for the ingress namespace of each node. It is link-local, so that nodes use up
// no address of the ingress subnet.
var balancerPrefix = api.EntryPrefix

// These are the ends of the link between the host and its ingress namespace. The addresses mean something on one node
// only, so every node uses the same two.
var (
	meshHost = netip.MustParsePrefix("169.254.128.1/30")
	meshPeer = netip.MustParsePrefix("169.254.128.2/30")
)

// returnTable is the table that routes replies to clients of published ports that were not masqueraded. Such replies
// carry netfilter.MarkReply and, in its low 16 bits, the last two bytes of the MAC address of the entry node's
// balancer. A rule routes them by this table, through a gateway that does not exist. On the link, the low bits of the
// mark replace the last two bytes of the gateway's MAC address.
const returnTable = 8300

// returnVia is the nonexistent gateway: the address of node 0, and no node has that number.
var returnVia = balancerAddr(0).Addr()

// balancerMAC is the common prefix of all balancers' MAC addresses.
var balancerMAC = [4]byte{0x02, 0x42, balancerPrefix.Addr().As4()[0], balancerPrefix.Addr().As4()[1]}

// balancerAddr returns the IPv4 ingress address of the node with the given number.
func balancerAddr(number uint32) netip.Prefix {
	b := balancerPrefix.Addr().As4()
	host := uint32(b[2])<<8 | uint32(b[3])
	host += number
	b[2], b[3] = byte(host>>8), byte(host)
	return netip.PrefixFrom(netip.AddrFrom4(b), balancerPrefix.Bits())
}

// MAC derives the MAC address of an endpoint from its first IP address. It is locally administered, and unique on a
// network because IP addresses are.
func MAC(addr netip.Addr) string {
	if addr.Is4() {
		a := addr.As4()
		return fmt.Sprintf("02:42:%02x:%02x:%02x:%02x", a[0], a[1], a[2], a[3])
	}
	h := sha256.Sum256(addr.AsSlice())
	return fmt.Sprintf("02:42:%02x:%02x:%02x:%02x", h[0], h[1], h[2], h[3])
}

// NamespacePath returns the path at which the namespace of a network is mounted.
func (s Self) NamespacePath(networkID string) string {
	return filepath.Join(s.NamespaceDir, api.NamespaceName(networkID))
}

func (c *compiler) overlay() vxlan.Desired {
	d := vxlan.Desired{EarlyDemux: c.in.Self.EarlyDemux, Bridges: c.bridges()}
	for _, n := range c.usedOverlays() {
		d.Networks = append(d.Networks, c.network(n))
	}
	if probe, ok := c.probe(); ok {
		d.Networks = append(d.Networks, probe)
	}
	d.Sandboxes, d.Gateway = c.sandboxes()
	d.HostDevices = c.shims(d.Sandboxes)
	return d
}

// usedOverlays returns the used networks that have a namespace.
func (c *compiler) usedOverlays() []*api.Network {
	return slices.DeleteFunc(slices.Clone(c.used), func(n *api.Network) bool { return n.VNI == 0 })
}

// sandboxes returns the local tasks' interfaces, and the gateway bridge if one of them needs it.
func (c *compiler) sandboxes() (all []vxlan.Sandbox, gateway *vxlan.Gateway) {
	for _, l := range c.in.Local {
		all = append(all, c.sandbox(l))
		if l.Gateway.IsValid() {
			gateway = &vxlan.Gateway{
				Name: GatewayBridge, Addrs: []netip.Prefix{c.in.Self.Gateway()}, MTU: c.in.Self.GatewayMTU,
				MAC: c.in.Self.gatewayMAC(), Filtered: c.in.Self.BridgesFiltered}
		}
	}
	if gateway != nil {
		gateway.Counted = slices.ContainsFunc(c.in.Local,
			func(l Local) bool { return HasHostPorts(l.Task) })
		gateway.Bypassed = gateway.Counted && c.in.Self.FastPath
	}
	if gateway != nil && c.in.Self.routesIPv6() {
		gateway.Addrs = append(gateway.Addrs, gatewayPrefix6)
	}
	return all, gateway
}

// network returns a network without its peers.
func (c *compiler) network(n *api.Network) vxlan.Network {
	self := c.in.Self
	out := vxlan.Network{
		ID: n.ID, Namespace: self.NamespacePath(n.ID), VNI: n.VNI,
		Local: self.LocalVTEP(), Port: self.Ports.DataPath, Subnets: subnets(n),
		SoftwareChecksums: self.SoftwareChecksums,
		FastPath:          self.FastPath && !self.SoftwareChecksums && !n.Encrypted(),
	}
	out.MTU, out.MaxMTU = c.networkMTUs(n)
	if n.Encrypted() {
		out.Underlay, out.Local = self.WireGuardNamespace(), wireguard.NodeAddr(self.Number)
	}
	if n == c.ingress {
		addrs := BalancerAddrs(self.Number)
		out.Balancer = &vxlan.Balancer{
			Addrs: addrs[:1], MAC: MAC(addrs[0].Addr()), HostAddrs: []netip.Prefix{meshHost},
			PeerAddrs: []netip.Prefix{meshPeer}, RoutedAddrs: c.floatingFrontendAddrs(),
		}
		if c.runsProxy() {
			out.Balancer.ReplyMark = netfilter.MarkProxyReply
		}
		if hasIPv6(n) {
			out.Balancer.Addrs = addrs
		}
		if c.mesh6() {
			out.Balancer.HostAddrs = append(out.Balancer.HostAddrs, meshHost6)
			out.Balancer.PeerAddrs = append(out.Balancer.PeerAddrs, meshPeer6)
		}
	}
	return out
}

// peer returns another node's endpoint on a network, nil if its node cannot be reached.
func (c *compiler) peer(n *api.Network, r endpointAt) *vxlan.Peer {
	vtep := r.Value.VTEP
	if n.Encrypted() {
		vtep = c.wireGuardAddr(r.Owner)
	}
	if !vtep.IsValid() || vtep == c.in.Self.VTEP {
		return nil
	}
	return &vxlan.Peer{Addrs: r.attachment.Addrs, MAC: r.attachment.MAC, VTEP: vtep}
}

func subnets(n *api.Network) []netip.Prefix {
	var out []netip.Prefix
	if n.IPAMOptions == nil {
		return nil
	}
	for _, cfg := range n.IPAMOptions.Configs {
		out = append(out, cfg.Subnet)
	}
	return out
}

// sandbox returns a task's interfaces: its networks in the order that the managers gave, then the gateway bridge.
func (c *compiler) sandbox(l Local) vxlan.Sandbox {
	s, nameOf := vxlan.Sandbox{ID: l.Task.ID, Namespace: l.Namespace}, interfaceNames(l.Task)
	s.Untracked, s.SelfManaged = c.untracked(l), l.SelfManaged
	for i, a := range l.Task.NetworksAttachments {
		if api.IsLocalNetwork(&a.Network) {
			c.addLocalInterface(&s, l.Task, &l.Task.NetworksAttachments[i], nameOf(&api.Network{Network: a.Network}))
			continue
		}
		n, addrs := c.networks[a.Network.ID], c.in.Self.SupportedAddrs(a.Addresses)
		switch {
		case l.Task.Withholds(a.Network.ID):
			nameOf(&api.Network{Network: a.Network}) // the interface keeps its position
			continue
		case api.IsLAN(&a.Network) && len(addrs) > 0:
			c.addLANInterface(&s, l.Task, &l.Task.NetworksAttachments[i], nameOf(&api.Network{Network: a.Network}))
			continue
		}
		if n == nil || n.VNI == 0 || len(addrs) == 0 || c.blocked[n.ID] != "" {
			continue
		}
		mtu, maxMTU := c.networkMTUs(n)
		iface := vxlan.Interface{
			Name: nameOf(n), NetworkID: n.ID,
			MAC: MAC(addrs[0].Addr()), Addrs: addrs, MTU: max(mtu, maxMTU),
		}
		iface.Sysctls = endpointSysctls(l.Task, n.ID, iface.Name)
		if n == c.ingress {
			c.addReturn(&s, &iface, c.defaultSources(l))
		}
		s.Routes = append(s.Routes, otherSubnets(n, iface)...)
		if maxMTU != 0 {
			limitRoutes(&s, iface, mtu)
		}
		s.Interfaces = append(s.Interfaces, iface)
	}
	if addrs := c.gateways(l); len(addrs) > 0 {
		c.addGatewayInterface(&s, nameOf(nil), addrs)
	}
	removeDisabledIPv6(&s, l.Task)
	disableUnusedIPv6(&s, l.Task)
	return s
}

// addGatewayInterface adds a task's interface on the gateway bridge, with a default route for each of its addresses.
//
// The gateway's neighbour entry is permanent, so that a running task follows the bridge's MAC address when an upgrade
// changes it. A learned entry might never expire: connections to a port in host mode bypass the bridge on the eBPF
// datapath, and their acknowledgements keep confirming the entry.
func (c *compiler) addGatewayInterface(s *vxlan.Sandbox, name string, addrs []netip.Prefix) {
	self := c.in.Self
	iface := vxlan.Interface{Name: name, MAC: MAC(addrs[0].Addr()), Addrs: addrs, MTU: self.GatewayMTU}
	for _, addr := range addrs {
		route := vxlan.SandboxRoute{Dst: defaultRoute4, Via: self.Gateway().Addr(), Interface: name}
		if addr.Addr().Is6() {
			route.Dst, route.Via = defaultRoute6, gatewayPrefix6.Addr()
		}
		s.Routes = append(s.Routes, route)
		iface.Neighbors = append(iface.Neighbors, vxlan.Neighbor{Addr: route.Via, MAC: self.gatewayMAC()})
	}
	s.Interfaces = append(s.Interfaces, iface)
}

// interfaceNames returns a function that names a task's interfaces, one after the other: as the task chose for the
// network, and otherwise eth0, eth1 and so on, without those that it chose for another one. The network is nil for the
// gateway bridge.
func interfaceNames(t *api.Task) func(n *api.Network) string {
	chosen, err := api.InterfaceNames(t.Spec.Networks)
	if err != nil {
		chosen = nil // an earlier version accepted this, and did nothing about it
	}
	gateway := cmp.Or(t.OnNode, &api.OnNode{}).GatewayInterface
	taken, next := append(slices.Collect(maps.Values(chosen)), gateway), 0
	return func(n *api.Network) string {
		if n == nil && gateway != "" {
			return gateway
		}
		if n != nil {
			if name := cmp.Or(chosen[n.ID], chosen[n.Spec.Name]); name != "" {
				return name
			}
		}
		for {
			name := fmt.Sprintf("eth%d", next)
			if next++; !slices.Contains(taken, name) {
				return name
			}
		}
	}
}

// endpointSysctls returns the sysctls that a standalone container has chosen for its interface on a network.
func endpointSysctls(t *api.Task, networkID, iface string) map[string]string {
	for _, n := range t.Spec.Networks {
		if n.Target == networkID && t.OnNode != nil {
			sysctls, _ := api.EndpointSysctls(n.DriverOpts, iface) // the API has validated them
			return sysctls
		}
	}
	return nil
}

// otherSubnets returns routes to those subnets of a network in which the interface has no address. All subnets of a
// network share one Ethernet segment.
func otherSubnets(n *api.Network, iface vxlan.Interface) (routes []vxlan.SandboxRoute) {
	for _, subnet := range subnets(n) {
		inside := func(p netip.Prefix) bool { return subnet.Contains(p.Addr()) }
		family := func(p netip.Prefix) bool { return subnet.Addr().Is4() == p.Addr().Is4() }
		if !slices.ContainsFunc(iface.Addrs, inside) && slices.ContainsFunc(iface.Addrs, family) {
			routes = append(routes, vxlan.SandboxRoute{Dst: subnet.Masked(), Interface: iface.Name})
		}
	}
	return routes
}

// defaultRoute4 is the destination of a default route.
var defaultRoute4 = netip.MustParsePrefix("0.0.0.0/0")

// returnRoute is the return route of replies of one address family: through a gateway that does not exist, on the link
// with the balancers' prefix.
type returnRoute struct {
	six      bool
	prefix   netip.Prefix
	via      netip.Addr
	anywhere netip.Prefix
}

var (
	returnRoute4 = returnRoute{false, balancerPrefix, returnVia, defaultRoute4}
	returnRoute6 = returnRoute{true, balancerPrefix6, returnVia6, defaultRoute6}
)

// addReturn routes marked replies out of the interface on the ingress network, in each address family that it has. A
// task with connection tracking and without a gateway also gets a default route there, because the kernel looks up a
// route before a datagram has its mark. The return path drops everything else that takes this route.
func (c *compiler) addReturn(s *vxlan.Sandbox, iface *vxlan.Interface, gateways []netip.Prefix) {
	mask := uint32(netfilter.MarkReplyMask)
	if s.Untracked {
		mask &^= netfilter.MarkPortChoice
	} else if !c.in.Self.RequiresSNAT {
		// In a namespace with routing rules, the kernel looks up a route to the source of each datagram, only to reject
		// the namespace's own addresses. The return path rejects them once per flow instead.
		sysctls := map[string]string{"net.ipv4.conf." + iface.Name + ".accept_local": "1"}
		maps.Copy(sysctls, iface.Sysctls)
		iface.Sysctls = sysctls
	}
	for _, way := range []returnRoute{returnRoute4, returnRoute6} {
		same := func(p netip.Prefix) bool { return p.Addr().Is6() == way.six }
		if !slices.ContainsFunc(iface.Addrs, same) {
			continue
		}
		s.Routes = append(s.Routes, vxlan.SandboxRoute{Dst: way.prefix, Interface: iface.Name})
		if c.in.Self.RequiresSNAT {
			continue
		}
		iface.Neighbors = append(iface.Neighbors, vxlan.Neighbor{Addr: way.via, MAC: MAC(returnVia)})
		s.Rules = append(s.Rules, vxlan.Rule{Mark: netfilter.MarkReply, Mask: mask, Table: returnTable, Six: way.six})
		s.Routes = append(s.Routes,
			vxlan.SandboxRoute{Dst: way.anywhere, Via: way.via, Interface: iface.Name, Table: returnTable})
		if !s.Untracked && !slices.ContainsFunc(gateways, same) {
			s.Routes = append(s.Routes, vxlan.SandboxRoute{Dst: way.anywhere, Via: way.via, Interface: iface.Name})
		}
	}
}
