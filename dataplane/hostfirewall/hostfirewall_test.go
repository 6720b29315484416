package hostfirewall

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/google/nftables"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

func TestTranslationRefusals(t *testing.T) {
	to := netip.MustParseAddrPort("10.0.0.2:80")
	for name, tr := range map[string]Firewall{
		"port twice": {PortMappings: []PortMapping{
			{Protocol: lb.TCP, Port: 80, To: to, Name: "a"}, {Protocol: lb.TCP, Port: 80, To: to, Name: "b"}}},
		"no protocol":     {PortMappings: []PortMapping{{Port: 80, To: to}}},
		"no port":         {PortMappings: []PortMapping{{Protocol: lb.TCP, To: to}}},
		"no bridge":       {Masquerade: []Egress{{Source: netip.MustParsePrefix("10.0.0.0/8")}}},
		"no inner link":   {ProtectedPrefixes: []ProtectedPrefix{{Prefix: netip.MustParsePrefix("10.0.0.0/8")}}},
		"no inner prefix": {ProtectedPrefixes: []ProtectedPrefix{{Link: "br0"}}},
		"families mixed": {Redirects: []Redirect{
			{Protocol: lb.TCP, From: to, To: netip.MustParseAddrPort("[::1]:80")}}},
		"redirect twice": {Redirects: []Redirect{
			{Protocol: lb.TCP, From: to, To: to}, {Protocol: lb.TCP, From: to, To: to}}},
		"no port's MAC":    {BridgePorts: []BridgePort{{Link: "sv1", Addrs: []netip.Addr{to.Addr()}}}},
		"no port's source": {BridgePorts: []BridgePort{{Link: "sv1", MAC: "02:00:00:00:00:01"}}},
		"bridge port twice": {BridgePorts: []BridgePort{
			{Link: "sv1", MAC: "02:00:00:00:00:01", Addrs: []netip.Addr{to.Addr()}},
			{Link: "sv1", MAC: "02:00:00:00:00:02", Addrs: []netip.Addr{to.Addr()}}}},
		"redirect nowhere": {Redirects: []Redirect{{Protocol: lb.TCP, From: to}}},
	} {
		if _, err := tr.normalize(); err == nil {
			t.Errorf("%s is taken", name)
		}
	}
}

// TestDescribe checks the texts that netctl drift shows of elements.
func TestDescribe(t *testing.T) {
	ap := netip.MustParseAddrPort
	f, err := Firewall{
		PortMappings: []PortMapping{{Protocol: lb.TCP, Port: 8080, To: ap("169.254.128.2:8080"), Name: "web"},
			{Protocol: lb.UDP, Port: 9090, ListenAddr: netip.MustParseAddr("fd00::5"), To: ap("[fd00::2]:90"),
				Name: "dns"}},
		Redirects:      []Redirect{{lb.UDP, ap("127.0.0.11:53"), ap("127.0.0.11:4001")}},
		ForwardedLinks: []string{"shoal_gw"},
		AllowedVTEPs:   &AllowedVTEPs{Port: 4789, Addrs: []netip.Addr{netip.MustParseAddr("10.77.0.1")}},
		BridgePorts: []BridgePort{
			{Link: "sv1", MAC: "02:00:00:00:00:01", Addrs: []netip.Addr{netip.MustParseAddr("10.0.0.5")}}},
	}.normalize()
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, table := range f.tables() {
		got = append(got, describe(table, netfilter.Difference{Add: table.Elements})...)
	}
	want := []string{
		"add forward 8080/tcp (web) to 169.254.128.2:8080",
		"add redirect 127.0.0.11:53/udp to 127.0.0.11:4001",
		"add redirect [fd00::5]:9090/udp (port of dns) to [fd00::2]:90",
		"add forwarded link shoal_gw",
		"add allowed VTEP 10.77.0.1",
		"add filter of bridge port sv1",
		"add address 02:00:00:00:00:01 10.0.0.5 of bridge port sv1",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

// FuzzDescribe checks that no content of the kernel's sets makes the texts panic.
func FuzzDescribe(f *testing.F) {
	f.Add([]byte{6, 0, 0, 0, 31, 144, 0, 0}, []byte{10, 0, 0, 3, 0, 80, 0, 0}, "web")
	f.Fuzz(func(t *testing.T, key, val []byte, comment string) {
		for _, set := range []string{"forward4", "forward6", "redirect4", "redirect6", "links", "members4", "members6",
			"ports", "sources4", "sources6", "reject6", "other"} {
			if describeElement(set, nftables.SetElement{Key: key, Val: val, Comment: comment}) == "" {
				t.Errorf("an element of %s has no text", set)
			}
		}
	})
}
