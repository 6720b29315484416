package plan

import (
	"cmp"
	"crypto/sha256"
	"net"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/overlay/floating"
	"shoal/overlay/vxlan"
)

// This file plans the macvlan and ipvlan networks of the cluster. Their interfaces are guarded: the VRRP process
// enables an interface after it has checked that no other machine uses the addresses.

// lanEntriesMax limits the interfaces, and the addresses of each interface, that a node reports.
const lanEntriesMax = 64

// unknownParent keeps an existing interface in the plan after its parent has lost its address. No interface can have
// this name.
const unknownParent = "(not found)"

// ipvlanShimAddrs are the host's addresses on its ipvlan subinterfaces. A subinterface with the parent's own address
// would receive all of the host's traffic.
var ipvlanShimAddrs = []netip.Addr{netip.MustParseAddr("169.254.130.1"), netip.MustParseAddr("fd53:686f:616c:5::1")}

// Claim describes a task's interface on a macvlan or ipvlan network. The VRRP process enables and disables that
// interface, so that a node also gives up the task's addresses while its daemon is down.
type Claim struct {
	// ID changes when the interface is re-created.
	ID string
	floating.ClaimConfig
	// Sandbox contains only that interface, and the task's routes.
	Sandbox vxlan.Sandbox
}

// ClaimStatus is the state of a Claim. Held is set only after the interface was enabled.
type ClaimStatus struct {
	ID string
	floating.ClaimStatus
}

// ClaimOf returns the claim for a task's guarded interface, without an ID.
func ClaimOf(t *api.Task, sandbox vxlan.Sandbox, iface vxlan.Interface) (c Claim) {
	c.Sandbox = vxlan.Sandbox{Namespace: sandbox.Namespace, Interfaces: []vxlan.Interface{iface},
		Routes: sandbox.Routes}
	for _, p := range iface.Addrs {
		c.Addrs = append(c.Addrs, p.Addr())
	}
	mac, _ := net.ParseMAC(iface.MAC) // an ipvlan interface has none
	copy(c.MAC[:], mac)
	i := slices.IndexFunc(t.NetworksAttachments, func(a swarm.NetworkAttachment) bool {
		return a.Network.ID == iface.LAN
	})
	c.Gateway, c.Takeover = GatewayOf(&t.NetworksAttachments[i].Network, c.Addrs[0]), t.ServiceAddrs.Takeover
	return c
}

// ParentsOf returns the host's interfaces that can be the parent of a network.
func ParentsOf(links vxlan.HostLinks) (out []api.LANInterface) {
	for _, l := range links {
		if l.Ethernet && !l.Port && !l.IsOwnBridge() && !vxlan.OwnsHostLink(vxlan.KindVeth, l.Name) &&
			(!l.Inner || l.DefaultRoute) && len(out) < lanEntriesMax {
			out = append(out, api.LANInterface{Name: l.Name, MAC: l.MAC, Down: !l.Carrier,
				Addrs: l.Addrs[:min(len(l.Addrs), lanEntriesMax)]})
		}
	}
	return out
}

// LANReport returns the node's parents and config-only networks. local contains the node's own networks.
func (s Self) LANReport(local []*api.Network) api.LANReport {
	r := api.LANReport{Interfaces: s.Parents}
	for _, n := range local {
		if api.IsConfigOnly(n) && len(r.Configs) < lanEntriesMax {
			r.Configs = append(r.Configs, api.ConfigOf(n))
		}
	}
	return r
}

// OnLAN reports whether a task is attached to a macvlan or ipvlan network of the cluster.
func OnLAN(t *api.Task) bool {
	return slices.ContainsFunc(t.NetworksAttachments, func(a swarm.NetworkAttachment) bool {
		return api.IsLAN(&a.Network)
	})
}

// LANMAC returns the MAC address of a task on a macvlan network.
func LANMAC(t *api.Task, a *swarm.NetworkAttachment) string {
	return cmp.Or(labels.MACOf(t.ServiceLabels), MAC(a.Addresses[0].Addr()))
}

// addLANInterface adds a task's interface, and the entries with which the task reaches its own node.
func (c *compiler) addLANInterface(s *vxlan.Sandbox, t *api.Task, a *swarm.NetworkAttachment, name string) {
	n, self := &api.Network{Network: a.Network}, c.in.Self
	parent, err := self.LANReport(c.in.Bridges).Parent(&a.Network)
	if err != nil {
		parent.Name = unknownParent
	}
	iface := vxlan.Interface{Name: name, LAN: n.ID, Sub: subinterfaceOn(n.DriverState), MTU: n.MTU(),
		Addrs: self.SupportedAddrs(a.Addresses), Sysctls: endpointSysctls(t, n.ID, name)}
	iface.Sub.Parent = parent.Name
	hostMAC, hostAddrs := parent.MAC, parent.AddrsIn(&a.Network)
	if iface.Sub.Kind == vxlan.KindMacvlan {
		iface.MAC, hostMAC = LANMAC(t, a), self.shimMAC(parent.Name)
	} else if len(hostAddrs) > 0 {
		hostAddrs = append(hostAddrs, ipvlanShimAddrs...)
	}
	for _, addr := range hostAddrs {
		if iface.Sub.Mode != "bridge" || !slices.ContainsFunc(iface.Addrs, sameFamily(addr)) {
			continue
		}
		iface.Neighbors = append(iface.Neighbors, vxlan.Neighbor{Addr: addr, MAC: hostMAC})
		if slices.Contains(ipvlanShimAddrs, addr) {
			s.Routes = append(s.Routes, vxlan.SandboxRoute{Dst: singleIP(addr), Interface: name})
		}
	}
	s.Interfaces = append(s.Interfaces, iface)
	addRoutes(s, t, a, iface, iface.Addrs)
}

func sameFamily(addr netip.Addr) func(netip.Prefix) bool {
	return func(p netip.Prefix) bool { return p.Addr().Is4() == addr.Is4() }
}

func singleIP(addr netip.Addr) netip.Prefix { return netip.PrefixFrom(addr, addr.BitLen()) }

// shimMAC returns the MAC address of the host's macvlan subinterface on a parent.
func (s Self) shimMAC(parent string) string {
	sum := sha256.Sum256([]byte(s.ID + "/" + parent))
	return net.HardwareAddr(append([]byte{0x02, 0x53}, sum[:4]...)).String()
}

// shims returns the subinterfaces through which the host and its other tasks reach the local tasks on a LAN. They carry
// only routes to those tasks, and never respond to the LAN. A host without an address in the subnet needs none, because
// it reaches the tasks through a router.
func (c *compiler) shims(sandboxes []vxlan.Sandbox) (out []vxlan.HostDevice) {
	for i, s := range sandboxes {
		for _, iface := range s.Interfaces {
			if iface.LAN == "" || len(iface.Neighbors) == 0 || c.in.Local[i].LANBlocked {
				continue
			}
			name := vxlan.ShimLink(iface.Sub.Parent)
			at := slices.IndexFunc(out, func(d vxlan.HostDevice) bool { return d.Name == name })
			if at < 0 {
				at, out = len(out), append(out, vxlan.HostDevice{Name: name, Sub: iface.Sub,
					Link: vxlan.Link{Kind: iface.Sub.Kind}, Sysctls: hostDeviceSysctls(name)})
			}
			addToShim(&out[at], iface)
		}
	}
	return out
}

func addToShim(shim *vxlan.HostDevice, task vxlan.Interface) {
	for _, p := range task.Addrs {
		i := slices.IndexFunc(task.Neighbors, func(n vxlan.Neighbor) bool {
			return sameFamily(n.Addr)(p) && (task.MAC != "" || slices.Contains(ipvlanShimAddrs, n.Addr))
		})
		if i < 0 {
			continue
		}
		host := task.Neighbors[i]
		if task.MAC != "" {
			shim.MAC = host.MAC
		}
		if !slices.Contains(shim.Addrs, singleIP(host.Addr)) {
			shim.Addrs = append(shim.Addrs, singleIP(host.Addr))
		}
		// A task that has just ended can still have the address of its replacement.
		if route := (vxlan.Route{Dst: singleIP(p.Addr())}); !slices.Contains(shim.Routes, route) {
			shim.Routes = append(shim.Routes, route)
			shim.Neighbors = append(shim.Neighbors, vxlan.Neighbor{Addr: p.Addr(), MAC: cmp.Or(task.MAC, host.MAC)})
		}
	}
}

// defaultSources returns the task's addresses on the interfaces that have its default routes.
func (c *compiler) defaultSources(l Local) (out []netip.Prefix) {
	for _, a := range l.Task.NetworksAttachments {
		for _, p := range c.in.Self.SupportedAddrs(a.Addresses) {
			if api.IsLAN(&a.Network) && wayOutOf(l.Task, p.Addr().Is6()) == a.Network.ID {
				out = append(out, p)
			}
		}
	}
	return append(out, c.gateways(l)...)
}
