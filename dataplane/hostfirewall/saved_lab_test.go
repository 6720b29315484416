//go:build lab

package hostfirewall_test

import (
	"net/netip"
	"testing"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter/netfiltertest"
	"shoal/overlay/netns"
	"shoal/overlay/nodetunnel"
	"shoal/test/framework/need"
)

// TestLabSavedRuleset checks that nft can load its own listing of each kind of rule that a host can have.
func TestLabSavedRuleset(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(t.Context()))
	p, a, ap := netip.MustParsePrefix, netip.MustParseAddr, netip.MustParseAddrPort
	host := newInnerLab(t).desired()
	host.Ahead = true
	host.Masquerade = append(host.Masquerade,
		hostfirewall.Egress{Source: p("172.31.0.0/24"), Bridge: "br1", Internal: true},
		hostfirewall.Egress{Source: p("fd31::/64"), Bridge: "br2", Routed: true, Open: true})
	host.BridgePorts = []hostfirewall.BridgePort{
		{Link: "p1", MAC: "02:42:ac:1e:00:02", Addrs: []netip.Addr{a("172.30.0.2"), a("fd30::2")}}}
	for _, clients := range []string{"10.0.1.0/24", "fd00:1::/64"} {
		host.ClientSNAT = append(host.ClientSNAT,
			hostfirewall.ClientSNAT{Clients: p(clients), Ports: []hostfirewall.Port{{Protocol: lb.TCP, Number: 80}}})
	}
	host.ClientSNATLink = "slx"
	host.Redirects = []hostfirewall.Redirect{{Protocol: lb.UDP, From: ap("10.7.0.1:53"), To: ap("172.30.0.2:53")}}
	host.FloatingAddrs = []netip.Addr{a("10.7.0.80"), a("fd07::80")}
	host.RelayedPorts = []hostfirewall.RelayedPort{{Protocol: lb.TCP, At: ap("10.7.0.80:23")}}
	host.FloatingSNAT = []hostfirewall.FloatingSNAT{{Floating: a("10.7.0.80"), Source: a("169.254.129.1")},
		{Floating: a("fd07::80"), Source: a("fd34::1")}}
	host.LoopbackSNAT = []hostfirewall.LoopbackSNAT{
		{Source: a("169.254.130.1"), To: []netip.AddrPort{ap("169.254.128.2:80")}}}
	if _, err := hostfirewall.New().Apply(t.Context(), host); err != nil {
		t.Fatal(err)
	}
	tunnel := nodetunnel.Link{Name: "shoal_tun", Subnet: p("198.18.0.0/15"), Probes: p("198.19.0.0/16"),
		VXLANPort: 4789, PublicAddr: a("203.0.113.1"), PrivateAddr: a("10.7.0.1")}
	err := netns.Do(host.Namespace, func() error { return hostfirewall.SetNodeTunnel(t.Context(), tunnel) })
	if err != nil {
		t.Fatal(err)
	}
	if err := netfiltertest.LoadListing(t.Context(), host.Namespace); err != nil {
		t.Error(err)
	}
}
