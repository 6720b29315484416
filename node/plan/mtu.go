package plan

import (
	"net/netip"

	"shoal/control/api"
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
func (s Self) networkMTU(n *api.Network) int {
	mtu := n.MTU()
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

// LocalVTEP returns the host's own address on the data path. Behind 1:1 NAT it differs from VTEP, to which the other
// nodes send.
func (s Self) LocalVTEP() netip.Addr {
	if s.PrivateVTEP.IsValid() {
		return s.PrivateVTEP
	}
	return s.VTEP
}
