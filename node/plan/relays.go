package plan

import (
	"net/netip"
	"slices"

	"shoal/control/api"
	"shoal/dataplane/lb"
	"shoal/dataplane/relay"
	"shoal/overlay/vxlan"
)

// publishedAddrs returns the addresses of a standalone container to which its published ports lead. Replies follow the
// default route, so each IP family uses the network that has its default route. The host must be that network's router.
func (c *compiler) publishedAddrs(l Local) []netip.Prefix {
	if l.Task.DefaultRoute() == nil {
		return EnabledAddrs(l.Task, c.gateways(l))
	}
	var addrs []netip.Prefix
	for _, ipv6 := range []bool{false, true} {
		id := wayOutOf(l.Task, ipv6)
		for _, a := range l.Task.NetworksAttachments {
			for _, p := range c.in.Self.routedAddrs(a.Addresses) {
				if a.Network.ID == id && api.IsBridge(&a.Network) && p.Addr().Is6() == ipv6 {
					addrs = append(addrs, p)
				}
			}
		}
	}
	interfaces := c.sandbox(l).Interfaces
	return slices.DeleteFunc(addrs, func(p netip.Prefix) bool { // the container may disable IPv6 on an interface
		return !slices.ContainsFunc(interfaces, func(i vxlan.Interface) bool { return slices.Contains(i.Addrs, p) })
	})
}

// needsRelay reports whether the kernel cannot forward a binding to any of a container's addresses.
func needsRelay(b api.Binding, addrs []netip.Prefix) bool {
	return b.Addr == netip.IPv6Loopback() || b.Addr.IsValid() &&
		!slices.ContainsFunc(addrs, func(p netip.Prefix) bool { return p.Addr().Is4() == b.Addr.Is4() })
}

// relays returns the ports of running containers that the daemon forwards in user space.
func (c *compiler) relays() (out []relay.Port) {
	taken := map[relay.Port]bool{} // a container that has ended may be here beside the next one
	for _, l := range c.in.Local {
		if !l.Live || len(l.Task.Bindings()) == 0 {
			continue
		}
		addrs := c.publishedAddrs(l)
		for _, b := range l.Task.Bindings() {
			p := relay.Port{Protocol: lb.Protocol(b.Protocol), Listen: netip.AddrPortFrom(b.Addr, b.Published)}
			if len(addrs) > 0 && needsRelay(b, addrs) && p.Protocol != lb.SCTP && !taken[p] {
				taken[p] = true
				p.To = netip.AddrPortFrom(addrs[0].Addr(), b.Target)
				out = append(out, p)
			}
		}
	}
	return out
}
