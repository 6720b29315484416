package vrrp

import (
	"net/netip"
	"strings"
	"testing"

	"shoal/overlay/floating"
)

func TestChooseLink(t *testing.T) {
	var links []hostLink
	add := func(name string, up bool, own ...string) {
		l := hostLink{
			Link: floating.Link{Index: len(links) + 1, Name: name}, usable: !containerLinks.MatchString(name), up: up,
		}
		for _, p := range own {
			l.own = append(l.own, netip.MustParsePrefix(p))
		}
		links = append(links, l)
	}
	add("eth0", true, "10.1.0.2/16", "2001:db8:1::2/64", "fe80::2/64")
	add("vmbr0", true, "10.1.5.2/24")
	add("bond0.7", false, "10.2.0.2/24")
	add("ens3", true, "10.3.0.2/32", "2001:db8:3::2/128")
	links[3].onLink = []netip.Prefix{netip.MustParsePrefix("2001:db8:3::/64")}
	add("docker0", true, "172.17.0.1/16")
	add("br-0123456789ab", true, "172.18.0.1/16")
	add("shoal_gw", true, "172.19.0.1/16")
	add("br-lan", true, "10.4.0.2/31")
	for _, c := range []struct {
		addrs   string
		current int
		want    string
	}{
		{"10.1.0.255", 0, "eth0 10.1.0.2"},
		{"10.1.5.80", 0, "vmbr0 10.1.5.2"},
		{"10.1.5.80", 1, "eth0 10.1.0.2"},
		{"10.1.5.80 2001:db8:1::80", 0, "eth0 10.1.0.2"},
		{"2001:db8:1::80", 0, "eth0 fe80::2"},
		{"2001:db8:3::80", 0, "ens3 2001:db8:3::2"},
		{"10.4.0.3", 0, "br-lan 10.4.0.2"},
		{"10.1.0.80 2001:db8:3::80", 0, "but not of 2001:db8:3::80"},
		{"10.2.0.80", 3, "bond0.7 is down"},
		{"10.3.0.80", 0, "no Ethernet interface"},
		{"172.17.0.80", 0, "no Ethernet interface"},
		{"172.18.0.80", 0, "no Ethernet interface"},
		{"172.19.0.80", 0, "no Ethernet interface"},
		{"10.1.0.0", 0, "network or broadcast address"},
		{"10.1.255.255", 0, "network or broadcast address"},
		{"2001:db8:1::", 0, "network or broadcast address"},
	} {
		var addrs []netip.Addr
		for text := range strings.FieldsSeq(c.addrs) {
			addrs = append(addrs, netip.MustParseAddr(text))
		}
		link, err := chooseLink(links, addrs, c.current)
		got := link.Name + " " + link.Source.String()
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.addrs, got, c.want)
		}
	}
}
