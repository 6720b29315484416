package fastpath

import (
	"maps"
	"net/netip"
	"testing"

	"shoal/overlay/vxlan"
)

// fakeLinks has routes and named links.
type fakeLinks struct {
	Links
	route func(netip.Addr) vxlan.Underlay
	named map[string]vxlan.Underlay
}

func (f fakeLinks) Underlay(name string) (vxlan.Underlay, error) { return f.named[name], nil }

func (f fakeLinks) RoutesTo(addrs []netip.Addr) (map[netip.Addr]vxlan.Underlay, error) {
	out := map[netip.Addr]vxlan.Underlay{}
	for _, a := range addrs {
		out[a] = f.route(a)
	}
	return out, nil
}

// The default route reaches every address, but must never carry the frames of a node behind the tunnel.
func TestTunneledNodesIgnoreHostRoutes(t *testing.T) {
	cloud, home := netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("198.19.0.3")
	nic, wireGuard := vxlan.Underlay{Link: 2, MTU: 1500}, vxlan.Underlay{Link: 7, MTU: 1400, Layer3: true}
	query := underlayQuery{nodes: []netip.Addr{cloud, home}, tunnel: Tunnel{Link: "tun", Nodes: []netip.Addr{home}}}
	for name, tt := range map[string]struct {
		link vxlan.Underlay
		want map[netip.Addr]vxlan.Underlay
	}{
		"WireGuard": {wireGuard, map[netip.Addr]vxlan.Underlay{cloud: nic, home: wireGuard}},
		"missing":   {vxlan.Underlay{}, map[netip.Addr]vxlan.Underlay{cloud: nic}},
		"Ethernet":  {vxlan.Underlay{Link: 7, MTU: 1400}, map[netip.Addr]vxlan.Underlay{cloud: nic}},
	} {
		links := fakeLinks{route: func(netip.Addr) vxlan.Underlay { return nic },
			named: map[string]vxlan.Underlay{"tun": tt.link}}
		if got, err := readUnderlay(links, query); err != nil || !maps.Equal(got.routes, tt.want) {
			t.Errorf("%s: routes %v, want %v: %v", name, got.routes, tt.want, err)
		}
	}
}

// The programs would misread the packets of a layer 3 link that their constants do not list.
func TestExcessLayer3LinksUseSlowPath(t *testing.T) {
	query := underlayQuery{clientLinks: []string{"vpn"}}
	for i := range byte(6) {
		query.nodes = append(query.nodes, netip.AddrFrom4([4]byte{192, 0, 2, i + 1}))
	}
	links := fakeLinks{named: map[string]vxlan.Underlay{"vpn": {Link: 6, Layer3: true}},
		route: func(a netip.Addr) vxlan.Underlay { return vxlan.Underlay{Link: int(a.As4()[3]), Layer3: true} }}
	got, err := readUnderlay(links, query)
	if err != nil || got.layer3Links != [...]uint32{6, 1, 2, 3} || len(got.routes) != maxLayer3Links {
		t.Errorf("links %v and routes %v: %v", got.layer3Links, got.routes, err)
	}
}

func TestRemoteEntryHasSmallerOfBothMTUs(t *testing.T) {
	vtep := netip.MustParseAddr("192.0.2.2")
	n := vxlan.Network{Local: netip.MustParseAddr("192.0.2.1"), MTU: 1450}
	for route, want := range map[int]uint16{1400: 1350, 1500: 1450, 9000: 1450} {
		got, ok := remoteEntry(n, vtep, map[netip.Addr]vxlan.Underlay{vtep: {Link: 2, MTU: route}})
		if !ok || got.Mtu != want || got.HostIfindex != 2 {
			t.Errorf("a route with the MTU %d gives %+v, want the MTU %d", route, got, want)
		}
	}
}
