package fastpath

import (
	"maps"
	"net/netip"

	"shoal/overlay/vxlan"
)

// vtepKey returns the value that identifies a VTEP in the maps: an IPv4 address itself, or the hash of an IPv6 address.
// The map vteps6 resolves the hash.
func vtepKey(vtep netip.Addr) uint32 {
	if vtep.Is4() {
		return toIP4(vtep)
	}
	return addrHash(vtep)
}

// dropAmbiguous removes the routes to VTEPs whose keys collide. Their frames take the slow path.
func dropAmbiguous(routes map[netip.Addr]vxlan.Underlay) {
	users := map[uint32]int{0: 1} // 0 stands for this node
	for vtep := range routes {
		users[vtepKey(vtep)]++
	}
	maps.DeleteFunc(routes, func(vtep netip.Addr, _ vxlan.Underlay) bool { return users[vtepKey(vtep)] > 1 })
}

// vxlanOverhead returns how many bytes VXLAN adds to a packet for a VTEP.
func vxlanOverhead(vtep netip.Addr) int {
	if vtep.Is4() {
		return 50
	}
	return 70
}

// addHost adds another node, and the interface that reaches it.
func (t tables) addHost(vtep netip.Addr, route vxlan.Underlay, tunnel Tunnel) {
	node := bpfNode{Ifindex: uint32(route.Link)}
	if route.Layer3 {
		node.Layer3 = 1
	}
	if tunnel.PublicVTEP.Is4() && tunnel.contains(vtep) {
		node.OwnVtep4 = toIP4(tunnel.PublicVTEP)
	}
	t.hosts[vtepKey(vtep)] = node
	if !vtep.Is4() {
		t.vteps6[vtepKey(vtep)] = toAddress(vtep)
	}
}
