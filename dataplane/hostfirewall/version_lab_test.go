//go:build lab

package hostfirewall_test

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter/netfiltertest"
	"shoal/dataplane/nft"
	"shoal/test/framework/need"
)

// TestLabOtherVersion checks that a rule which another version of the program writes differently, or which somebody
// changes, is replaced, in every table, and that nothing else is written.
func TestLabOtherVersion(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(context.Background()))
	ctx, d, l := context.Background(), hostfirewall.New(), newInnerLab(t)
	balancer := nft.New()
	host := l.desired()
	host.BridgePorts = []hostfirewall.BridgePort{
		{
			Link:  "p1",
			MAC:   "02:42:ac:1e:00:02",
			Addrs: []netip.Addr{netip.MustParseAddr("172.30.0.2"), netip.MustParseAddr("fd30::2")},
		},
	}
	ports := []hostfirewall.Port{{Protocol: lb.TCP, Number: 80}, {Protocol: lb.UDP, Number: 80}}
	for _, clients := range []string{"10.0.1.0/24", "10.0.2.0/24", "10.8.0.0/13", "fd00:1::/64"} {
		host.ClientSNAT = append(host.ClientSNAT,
			hostfirewall.ClientSNAT{Clients: netip.MustParsePrefix(clients), Ports: ports})
	}
	host.EntryPrefix = [4]byte{2, 0x42, 0xa9, 0xfe}
	host.MeshFilter = &hostfirewall.MeshFilter{Bridge: "br0",
		Frontends: []netip.Addr{netip.MustParseAddr("169.254.128.2"), netip.MustParseAddr("fd53::2")}}
	server := netip.MustParseAddrPort("127.0.0.11:53")
	task := hostfirewall.Firewall{
		Namespace:     l.task,
		ReplyOnlyLink: "eth0",
		Redirects: []hostfirewall.Redirect{
			{Protocol: lb.UDP, From: server, To: netip.AddrPortFrom(server.Addr(), 35353)}},
		ReturnPath: &hostfirewall.ReturnPath{Interface: "eth0", NeighborPrefix: [4]byte{2, 0x42, 0xa9, 0xfe},
			UDPSources: []netip.Addr{
				netip.MustParseAddr("172.18.0.2")},
			DirectSources: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")}},
	}
	balance := lb.Desired{
		Namespace:      l.mesh,
		MasqueradeFrom: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24"), netip.MustParsePrefix("fd00::/64")},
	}
	for i, s := range []*lb.Service{{}, {Sticky: time.Minute}, {Algorithm: lb.SourceHash}, {Algorithm: lb.Maglev}} {
		s.Frontend = lb.Frontend{Addr: netip.AddrFrom4([4]byte{10, 9, 1, byte(i + 2)})}
		s.Backends = []lb.Backend{{Addr: netip.MustParseAddr("10.9.1.11")}, {Addr: netip.MustParseAddr("10.9.1.12")}}
		balance.Services = append(balance.Services, s)
	}
	translate := func(desired hostfirewall.Firewall) func() (int, error) {
		return func() (int, error) { return d.Apply(ctx, desired) }
	}
	for _, tt := range []struct {
		namespace, table string
		apply            func() (int, error)
		least            int // rules
	}{
		{l.node, hostfirewall.NATTable, translate(host), 30},
		{l.node, hostfirewall.SNATTable, translate(host), 3},
		{l.node, hostfirewall.AntiSpoofTable, translate(host), 16},
		{l.node, hostfirewall.MeshFilterTable, translate(host), 7},
		{l.task, hostfirewall.NATTable, translate(task), 8},
		{l.task, hostfirewall.ReturnTable, translate(task), 10},
		{l.mesh, nft.Table, func() (int, error) { return balancer.Apply(ctx, balance) }, 15},
	} {
		if _, err := tt.apply(); err != nil {
			t.Fatal(err)
		}
		n := netfiltertest.EachRule(t, tt.namespace, tt.table, tt.apply)
		if n < tt.least {
			t.Errorf("table %s has %d rules only", tt.table, n)
		}
		t.Logf("table %s: %d rules", tt.table, n)
	}
	run(t, l.node, "nft add chain inet shoal_nat forward {policy\tdrop;}")
	if n, err := d.Apply(ctx, host); n == 0 || err != nil {
		t.Errorf("a chain drops by default: %v", err)
	}
}
