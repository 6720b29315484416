package netpolicy

import (
	"net/netip"
	"testing"

	"shoal/dataplane/lb"
)

func TestMatch(t *testing.T) {
	f := Filter{Rules: []Rule{
		{Entry: "listed", Kind: Listed, Addrs: []netip.Addr{netip.MustParseAddr("10.0.0.1")},
			Ports: Ports{lb.TCP, 80, 82}},
		{Entry: "prefix", Kind: InPrefix, Prefix: netip.MustParsePrefix("10.1.0.0/16"),
			Except: []netip.Prefix{netip.MustParsePrefix("10.1.1.0/24")}, Ports: Ports{Protocol: lb.UDP}},
		{Entry: "unknown kind", Kind: "later"},
	}}
	for _, c := range []struct {
		peer     string
		protocol lb.Protocol
		port     uint16
		want     string
	}{
		{"10.0.0.1", lb.TCP, 80, "listed"}, {"10.0.0.1", lb.TCP, 82, "listed"}, {"10.0.0.1", lb.Any, 0, "listed"},
		{"10.0.0.1", lb.TCP, 79, ""}, {"10.0.0.1", lb.TCP, 83, ""}, {"10.0.0.1", lb.UDP, 80, ""},
		{"10.0.0.2", lb.TCP, 80, ""}, {"10.0.0.2", lb.Any, 0, ""},
		{"10.1.0.1", lb.UDP, 53, "prefix"}, {"10.1.1.1", lb.UDP, 53, ""}, {"10.1.0.1", lb.SCTP, 53, ""},
	} {
		got := ""
		if r := f.Match(netip.MustParseAddr(c.peer), c.protocol, c.port); r != nil {
			got = r.Entry
		}
		if got != c.want {
			t.Errorf("%+v: matched %q", c, got)
		}
	}
}

func TestInboundFilter(t *testing.T) {
	filter := func(name, mac, addr string) Filter {
		return Filter{Interface: name, MAC: mac, Addrs: []netip.Prefix{netip.MustParsePrefix(addr)}}
	}
	task := Task{Inbound: []Filter{filter("eth0", "02:42:0a:00:01:02", "10.0.1.2/24"),
		filter("eth1", "02:42:0a:00:02:02", "10.0.2.2/24"), filter("eth2", "02:42:0a:00:02:03", "10.0.2.3/24")}}
	for _, c := range []struct{ name, peer, local, want string }{
		{"client on the network", "10.0.1.9", "10.0.1.2", "eth0"},
		{"external client", "203.0.113.9", "10.0.2.2", "eth1"},
		{"address of another interface", "10.0.1.9", "10.0.2.2", "eth0"},
		{"overlapping subnets", "10.0.2.9", "10.0.2.2", "eth1"},
		{"link-local addresses", "fe80::1", "fe80::42:aff:fe00:202", "eth1"},
		{"unprotected interface", "10.0.3.9", "10.0.3.2", ""},
		{"loopback", "127.0.0.1", "10.0.1.2", ""},
		{"own address", "10.0.2.3", "10.0.2.2", ""},
	} {
		got := ""
		if f := task.InboundFilter(netip.MustParseAddr(c.peer), netip.MustParseAddr(c.local)); f != nil {
			got = f.Interface
		}
		if got != c.want {
			t.Errorf("%s: filter %q, want %q", c.name, got, c.want)
		}
	}
}
