package plan

import (
	"net/netip"
	"slices"

	"shoal/control/api"
	"shoal/dataplane/lb"
	"shoal/dataplane/relay"
)

// publishedAddrs returns the addresses of a standalone container to which its published ports lead.
func (c *compiler) publishedAddrs(l Local) []netip.Prefix {
	addrs := c.gateways(l)
	if a := l.Task.WayOut(); a != nil {
		addrs = c.in.Self.routedAddrs(a.Addresses)
	}
	return EnabledAddrs(l.Task, addrs)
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
