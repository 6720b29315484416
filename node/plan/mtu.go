package plan

import (
	"net/netip"

	"shoal/control/api"
	"shoal/overlay/vxlan"
)

// VXLAN adds these bytes to a packet (RFC 7348): the outer IP header (20, or 40 for IPv6), UDP (8), VXLAN (8) and the
// inner Ethernet header (14).
const (
	overhead4 = 20 + 8 + 8 + 14
	overhead6 = 40 + 8 + 8 + 14
)

// OverlayMTU returns the size, in bytes, of the largest packet inside an overlay network that crosses the data path
// unfragmented.
func (s Self) OverlayMTU() int {
	if s.VTEP.Is4() || s.VTEP.Is4In6() {
		return s.MTU - overhead4
	}
	return s.MTU - overhead6
}

// networkMTU returns the MTU of a network's interfaces: its option if set, else what the data path can carry. With
// IPv6 it is never less than IPv6 requires, and larger packets cross the data path in fragments.
func (s Self) networkMTU(n *api.Network) int { return s.mtuWithOption(n, n.MTU()) }

// mtuWithOption is networkMTU for a given value of the option, 0 for none.
func (s Self) mtuWithOption(n *api.Network, mtu int) int {
	switch {
	case mtu != 0:
	case n.Encrypted():
		mtu = s.encryptedMTU()
	default:
		mtu = s.OverlayMTU()
	}
	if hasIPv6(n) {
		mtu = max(mtu, api.MinMTUIPv6)
	}
	return mtu
}

// ethernetMTU is the size that a tunnel node expects even before other nodes have reported their MTUs.
const ethernetMTU = 1500

// networkMTUs returns the size of the packets that tasks send on a network. maxMTU is the size that they accept, or 0
// if that is the same. The sizes differ on a tunnel node. Other nodes keep their MTU, and their IPv4 fragments and
// packets without the DF flag cause no ICMP error, so an interface with the tunnel's MTU would silently drop them.
func (c *compiler) networkMTUs(n *api.Network) (mtu, maxMTU int) {
	self := c.in.Self
	if !self.Tunneled {
		return self.networkMTU(n), 0
	}
	smallest, largest := self, self
	largest.MTU = max(self.MTU, ethernetMTU)
	for _, node := range c.others {
		if reported := node.TunnelIdentity.MTU; !node.Tunneled && reported >= api.MinMTUIPv6 {
			smallest.MTU, largest.MTU = min(smallest.MTU, reported), max(largest.MTU, min(reported, api.MaxMTU))
		}
	}
	maxMTU = largest.networkMTU(n)
	if mtu = smallest.mtuWithOption(n, 0); mtu < maxMTU {
		return mtu, maxMTU
	}
	return maxMTU, 0
}

// limitRoutes sets the MTU of all routes through an interface. The kernel owns the route to the interface's subnet, so
// routes to both halves of the subnet override it.
func limitRoutes(s *vxlan.Sandbox, iface vxlan.Interface, mtu int) {
	for _, p := range iface.Addrs {
		if p.IsSingleIP() {
			continue
		}
		lower := p.Masked().Addr()
		b := lower.AsSlice()
		b[p.Bits()/8] |= 0x80 >> (p.Bits() % 8)
		upper, _ := netip.AddrFromSlice(b)
		s.Routes = append(s.Routes, vxlan.SandboxRoute{Dst: netip.PrefixFrom(lower, p.Bits()+1), Interface: iface.Name},
			vxlan.SandboxRoute{Dst: netip.PrefixFrom(upper, p.Bits()+1), Interface: iface.Name})
	}
	for i, r := range s.Routes {
		if r.Interface == iface.Name {
			s.Routes[i].MTU = mtu
		}
	}
}

// LocalVTEP returns the host's own address on the data path. Behind 1:1 NAT it differs from VTEP, to which the other
// nodes send.
func (s Self) LocalVTEP() netip.Addr {
	if s.PrivateVTEP.IsValid() {
		return s.PrivateVTEP
	}
	return s.VTEP
}
