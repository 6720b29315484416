package netsync

import (
	"net/netip"
	"slices"
	"testing"

	"shoal/dataplane/hostfirewall"
	"shoal/node/plan"
	"shoal/overlay/fastpath"
	"shoal/overlay/vxlan"
)

func TestFastPathOmitsTunneledNodes(t *testing.T) {
	cloud, home := netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("198.19.0.3")
	near, far := netip.MustParseAddrPort("10.0.0.2:80"), netip.MustParseAddrPort("10.0.0.3:80")
	allowed := &hostfirewall.AllowedVTEPs{Addrs: []netip.Addr{cloud, home}}
	out := plan.Output{TunneledVTEPs: []netip.Addr{home}, Firewalls: []hostfirewall.Firewall{{AllowedVTEPs: allowed}}}
	out.Overlay.Networks = []vxlan.Network{{Balancer: &vxlan.Balancer{}, Peers: []*vxlan.Peer{
		{VTEP: cloud, Addrs: []netip.Addr{near.Addr()}}, {VTEP: home, Addrs: []netip.Addr{far.Addr()}}}}}
	if got := new(Syncer).carried(out).Nodes; !slices.Equal(got, []netip.Addr{cloud}) || allowed.Addrs[1] != home {
		t.Errorf("eBPF has the nodes %v, and the firewall has %v", got, allowed.Addrs)
	}
	all := []*fastpath.Frontend{{Slots: []netip.AddrPort{near}}, {Slots: []netip.AddrPort{near, far}}}
	if got := withoutTunneledSlots(all, out); got[0] != all[0] || got[1].Slots != nil || len(all[1].Slots) != 2 {
		t.Errorf("slots %v and %v, cached slots %v", got[0].Slots, got[1].Slots, all[1].Slots)
	}
}
