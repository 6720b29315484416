package fastpath

import (
	"encoding/binary"
	"net/netip"
	"testing"

	"shoal/overlay/vxlan"
)

// TestDropAmbiguous checks that two IPv6 VTEPs with the same key are both left to the VXLAN device.
func TestDropAmbiguous(t *testing.T) {
	first, other := netip.MustParseAddr("fd00:1::1"), netip.MustParseAddr("fd00:1::2")
	const inverse = 0x0e8b2f51 // of the multiplier in addrHash
	twin := netip.MustParseAddr("fd00:2::").As16()
	binary.BigEndian.PutUint32(twin[12:], addrHash(netip.AddrFrom16(twin))*inverse^addrHash(first)*inverse)
	routes := map[netip.Addr]vxlan.Underlay{first: {}, netip.AddrFrom16(twin): {}, other: {}}
	dropAmbiguous(routes)
	if _, kept := routes[other]; !kept || len(routes) != 1 {
		t.Errorf("the remaining routes are %v, want only %s", routes, other)
	}
}

// TestPlanUnderlay6 checks that the IPv6 header counts towards the MTU, and that IPv4 nodes are left out.
func TestPlanUnderlay6(t *testing.T) {
	far, foreign := netip.MustParseAddr("fd00::2"), netip.MustParseAddr("10.77.8.3")
	routes := map[netip.Addr]vxlan.Underlay{far: {Link: 2, MTU: 1500}, foreign: {Link: 2, MTU: 1500}}
	at := linkIndexes{"": {vxlan.TransitPort("app"): 3}, "/net-app": {vxlan.TransitLink: 4}}
	for mtu, want := range map[int]uint16{1420: 1420, 1431: 1430} {
		n := vxlan.Network{ID: "app", Namespace: "/net-app", VNI: 4097, Local: netip.MustParseAddr("fd00::1"), MTU: mtu,
			FastPath: true,
			Peers:    []*vxlan.Peer{{MAC: "02:42:0a:00:00:02", VTEP: far}, {MAC: "02:42:0a:00:00:03", VTEP: foreign}}}
		d := Desired{Desired: vxlan.Desired{Networks: []vxlan.Network{n}}, Nodes: []netip.Addr{far, foreign}}
		got, _ := plan(d, at, routes)
		key, _ := fdbKey(n.VNI, n.Peers[0].MAC)
		if len(got.fdb) != 1 || got.fdb[key].Mtu != want || len(got.hosts) != 1 ||
			got.vteps6[vtepKey(far)].addr() != far {
			t.Errorf("MTU %d: FDB %v, hosts %v, VTEPs %v", mtu, got.fdb, got.hosts, got.vteps6)
		}
	}
}
