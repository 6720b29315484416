package alloc

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

func prefixList(text string) (out []netip.Prefix) {
	for word := range strings.FieldsSeq(text) {
		out = append(out, netip.MustParsePrefix(word))
	}
	return out
}

func TestLocalSubnets(t *testing.T) {
	for _, row := range []struct {
		name, asked, taken, routed, pool string
		six                              bool
		want                             string
	}{
		{name: "the first", want: "172.17.0.1 in 172.17.0.0/16"},
		{name: "beside dockerd and the gateway bridge", routed: "172.17.0.0/16", want: "172.19.0.1 in 172.19.0.0/16"},
		{name: "the second pool", taken: "172.16.0.0/12", routed: "192.168.1.0/24", want: "192.168.16.0/20"},
		{name: "an own pool", pool: "10.8.0.0/16", routed: "10.8.252.0/22", want: "10.8.251.1 in 10.8.251.0/24"},
		{name: "none left in an own pool", pool: "10.8.0.0/16", routed: "10.0.0.0/8", want: "fully subnetted"},
		{name: "IPv6 beside an own pool", pool: "10.8.0.0/16", six: true, want: "fd53:686f:616c:100::/64"},
		{name: "none left", taken: "172.16.0.0/12 192.168.0.0/16", want: "fully subnetted"},
		{name: "IPv6 too", asked: "10.1.0.0/24", six: true,
			want: "10.1.0.1 in 10.1.0.0/24 fd53:686f:616c:100::1 in fd53:686f:616c:100::/64"},
		{name: "named, and routed", asked: "10.1.0.0/24", routed: "10.0.0.0/8", want: "10.1.0.1 in"},
		{name: "named, and taken", asked: "10.1.0.0/24", taken: "10.1.0.128/25", want: "Pool overlaps"},
		{name: "the usual gateway subnet, which the node checks", asked: "172.18.0.0/24", want: "172.18.0.1 in"},
		{name: "reserved", asked: "169.254.0.0/24", want: "cannot use the subnet"},
	} {
		n := &api.Network{}
		n.Spec.IPv6Enabled, n.Spec.IPAMOptions = row.six, &swarm.IPAMOptions{}
		for _, p := range prefixList(row.asked) {
			n.Spec.IPAMOptions.Configs = append(n.Spec.IPAMOptions.Configs, swarm.IPAMConfig{Subnet: p})
		}
		var pools []LocalPool
		for _, p := range prefixList(row.pool) {
			pools = append(pools, LocalPool{Within: p, Bits: 24, FromEnd: true})
		}
		configs, err := LocalSubnets(n, pools, prefixList(row.taken), prefixList(row.routed))
		got := fmt.Sprint(err)
		for _, c := range configs {
			got += fmt.Sprint(" ", c.Gateway, " in ", c.Subnet)
		}
		if !strings.Contains(got, row.want) {
			t.Errorf("%s: %s, want %s", row.name, got, row.want)
		}
	}
}

func TestLocalAddresses(t *testing.T) {
	n := &api.Network{Reserved: map[string]netip.Addr{"router": netip.MustParseAddr("10.1.0.4")}}
	n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{
		{Subnet: prefixList("10.1.0.0/24")[0], Range: prefixList("10.1.0.4/30")[0],
			Gateway: netip.MustParseAddr("10.1.0.1")},
		complete(swarm.IPAMConfig{Subnet: prefixList("fd00::/64")[0]})}}
	for _, row := range []struct{ chosen, taken, want string }{
		{"", "", "[10.1.0.5/24 fd00::2/64]"},
		{"", "10.1.0.5 fd00::2", "[10.1.0.6/24 fd00::3/64]"},
		{"", "10.1.0.5 10.1.0.6 10.1.0.7", "no address left"},
		{"10.1.0.200", "10.1.0.5 10.1.0.6 10.1.0.7", "[10.1.0.200/24 fd00::2/64]"},
		{"10.1.0.1", "", "is reserved in network"}, {"10.1.0.4", "", "is reserved in network"},
		{"10.1.0.255", "", "is reserved in network"},
		{"10.2.0.2", "", "no configured subnet"},
	} {
		var chosen []netip.Addr
		if row.chosen != "" {
			chosen = append(chosen, netip.MustParseAddr(row.chosen))
		}
		got, err := LocalAddresses(n, chosen,
			func(a netip.Addr) bool { return strings.Contains(row.taken, a.String()) })
		if !strings.Contains(fmt.Sprint(got, err), row.want) {
			t.Errorf("%+v: %v, %v", row, got, err)
		}
	}
}
