package plan

import (
	"net/netip"
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/hostfirewall"
	"shoal/overlay/fastpath"
)

// The plan never depends on which node holds a floating address, so a failover changes nothing but the address itself.
//
// Services can share a port if each is restricted to other floating addresses. The ingress namespace therefore has one
// further frontend address for each floating address. That address follows from the VRID, which is unique and never
// changes. A restricted port uses it even if no other service has the port, so services never affect each other.

// floatingFrontends4 and floatingFrontends6 contain the frontend addresses of all floating addresses.
var (
	floatingFrontends4 = netip.MustParsePrefix("169.254.129.0/24")
	floatingFrontends6 = netip.MustParsePrefix("fd53:686f:616c:3::100/120")
)

// FrontendVRID returns the VRID of the floating address to which a frontend address belongs, or 0.
func FrontendVRID(frontend netip.Addr) uint8 {
	if floatingFrontends4.Contains(frontend) || floatingFrontends6.Contains(frontend) {
		return frontend.As16()[15]
	}
	return 0
}

// FloatingVRIDs returns the VRID of each floating IP address. It is nil if there are none.
func (o Output) FloatingVRIDs() (vrids map[netip.Addr]uint8) {
	if len(o.Floating) > 0 {
		vrids = map[netip.Addr]uint8{}
	}
	for _, a := range o.Floating {
		for _, addr := range a.Spec.Addrs {
			vrids[addr] = a.Spec.VRID
		}
	}
	return vrids
}

// floatingAddrs returns the IP addresses of all floating addresses.
func (c *compiler) floatingAddrs() (out []netip.Addr) {
	for _, a := range c.in.Floating {
		out = append(out, c.addrsOfFloating(a)...)
	}
	return out
}

// addrsOfFloating returns the IP addresses of a floating address, except for the node's own addresses. The rules for a
// floating address would close or redirect the host's services there, such as SSH.
func (c *compiler) addrsOfFloating(a *api.Address) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(a.Spec.Addrs), func(addr netip.Addr) bool {
		for _, own := range c.in.Self.Addrs {
			if slices.Contains(own, addr) {
				return true
			}
		}
		return false
	})
}

// floatingFrontendPrefixes returns the prefixes of the frontend addresses, in the address families of the mesh.
func (c *compiler) floatingFrontendPrefixes() (out []netip.Prefix) {
	if len(c.in.Floating) > 0 && hasIPv4(c.ingress) {
		out = append(out, floatingFrontends4)
	}
	if len(c.in.Floating) > 0 && c.mesh6() {
		out = append(out, floatingFrontends6)
	}
	return out
}

// meshFrontend is an address of the ingress namespace at which the load balancer serves published ports.
type meshFrontend struct {
	addr netip.Addr
	// floating is the only address whose clients the host forwards to addr. It is invalid for the common frontend.
	floating netip.Addr
}

// frontendsOf returns the frontends of a floating address, in the address families that the mesh also has.
func (c *compiler) frontendsOf(a *api.Address) (out []meshFrontend) {
	for _, peer := range c.meshPeers() {
		for _, addr := range c.addrsOfFloating(a) {
			if addr.Is4() == peer.Is4() {
				out = append(out, meshFrontend{fastpath.FloatingFrontend(peer, a.Spec.VRID), addr})
			}
		}
	}
	return out
}

// floatingFrontendAddrs returns the frontend addresses of all floating addresses.
func (c *compiler) floatingFrontendAddrs() (out []netip.Prefix) {
	for _, a := range c.in.Floating {
		for _, f := range c.frontendsOf(a) {
			out = append(out, netip.PrefixFrom(f.addr, f.addr.BitLen()))
		}
	}
	return out
}

// onlyFloating returns the names of the floating addresses to which a port is restricted, or nil.
func (c *compiler) onlyFloating(p meshPort) []string {
	return c.settings(p.service).OnlyFloating(p.port.PublishedPort, string(p.port.Protocol))
}

// meshFrontends returns the frontends of a port of the routing mesh.
func (c *compiler) meshFrontends(p meshPort) (out []meshFrontend) {
	names := c.onlyFloating(p)
	if len(names) == 0 {
		for _, peer := range c.meshPeers() {
			out = append(out, meshFrontend{addr: peer})
		}
		return out
	}
	for _, a := range c.in.Floating {
		if slices.Contains(names, a.Spec.Name) {
			out = append(out, c.frontendsOf(a)...)
		}
	}
	return out
}

// selectedFloating returns the floating IP addresses that a label selects, by name or by value.
func (c *compiler) selectedFloating(places []labels.PublishAddr) (out []netip.Addr) {
	for _, a := range c.in.Floating {
		for _, addr := range c.addrsOfFloating(a) {
			if slices.ContainsFunc(places,
				func(at labels.PublishAddr) bool { return at.Floating == a.Spec.Name || at.Addr == addr }) {
				out = append(out, addr)
			}
		}
	}
	return out
}

// protectFloating closes the floating addresses for the host's own sockets, except for relays on all addresses. It
// also gives local containers the source address that they would have if another node were the holder.
func (c *compiler) protectFloating(host *hostfirewall.Firewall) {
	host.FloatingAddrs = c.floatingAddrs()
	for _, addr := range host.FloatingAddrs {
		if source := c.closestAddr(addr); source.IsValid() {
			host.FloatingSNAT = append(host.FloatingSNAT, hostfirewall.FloatingSNAT{Floating: addr, Source: source})
		}
		for _, r := range c.local.Relays {
			if listen := r.Listen.Addr(); listen.IsUnspecified() && listen.Is4() == addr.Is4() {
				host.RelayedPorts = append(host.RelayedPorts,
					hostfirewall.RelayedPort{Protocol: r.Protocol, At: netip.AddrPortFrom(addr, r.Listen.Port())})
			}
		}
	}
}

// closestAddr returns the node's own address that has the longest prefix in common with addr. It is invalid if the node
// has no address in that family.
func (c *compiler) closestAddr(addr netip.Addr) netip.Addr {
	var own []netip.Addr
	for _, addrs := range c.in.Self.Addrs {
		own = append(own, addrs...)
	}
	slices.SortFunc(own, netip.Addr.Compare)
	for bits := addr.BitLen(); bits >= 0; bits-- {
		inPrefix := func(a netip.Addr) bool { return a.IsGlobalUnicast() && netip.PrefixFrom(addr, bits).Contains(a) }
		if at := slices.IndexFunc(own, inPrefix); at >= 0 {
			return own[at]
		}
	}
	return netip.Addr{}
}
