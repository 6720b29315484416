package plan

import (
	"net/netip"
	"testing"

	"shoal/control/api"
	"shoal/overlay/endpoint"
)

// TestWhatANodeCannotClaim: node 3 is compromised and claims the addresses of node 2.
func TestWhatANodeCannotClaim(t *testing.T) {
	c := &compiler{in: Input{Self: Self{ID: "n1"}}, ingress: &api.Network{},
		numbers: map[string]uint32{"n2": 2, "n3": 3}}
	task, other := netip.MustParseAddr("10.0.1.7"), netip.MustParseAddr("10.0.1.8")
	mesh := func(number uint32) endpoint.Attachment {
		return Self{Number: number}.MeshAttachment(&api.Network{})
	}
	both := func(number uint32) endpoint.Attachment {
		a := mesh(number)
		for _, p := range BalancerAddrs(number)[1:] {
			a.Addrs = append(a.Addrs, p.Addr())
		}
		return a
	}
	for name, tt := range map[string]struct {
		at   endpoint.Attachment
		want bool
	}{
		"a task's address":           {endpoint.Attachment{MAC: MAC(task), Addrs: []netip.Addr{task}}, true},
		"another's hardware address": {endpoint.Attachment{MAC: MAC(other), Addrs: []netip.Addr{task}}, false},
		"one that is none":           {endpoint.Attachment{MAC: "02:42:0a:00:01", Addrs: []netip.Addr{task}}, false},
		"an IPv6 address": {
			endpoint.Attachment{MAC: MAC(netip.MustParseAddr("fd01::7")),
				Addrs: []netip.Addr{netip.MustParseAddr("fd01::7")}}, true},
		"every address": {
			endpoint.Attachment{MAC: MAC(task), Addrs: []netip.Addr{task, netip.IPv6Unspecified()}}, false},
		"its own mesh":   {both(3), true},
		"another's mesh": {mesh(2), false},
		"another's mesh beside its own": {
			endpoint.Attachment{MAC: mesh(3).MAC, Addrs: append(mesh(3).Addrs, both(2).Addrs[1])}, false},
	} {
		if got := c.mayUse(&endpoint.Record{Owner: "n3"}, tt.at); got != tt.want {
			t.Errorf("%s: %t", name, got)
		}
	}
	elsewhere := mesh(2)
	elsewhere.NetworkID = "net"
	if !c.mayUse(&endpoint.Record{Owner: "n3"}, elsewhere) {
		t.Error("a network of the mesh's prefix has no tasks")
	}
	for _, addr := range []string{"0.0.0.0", "10.0.1.7", "255.254.160.9"} {
		if a := netip.MustParseAddr(addr); !isMACOf(MAC(a), a) || isMACOf(MAC(a.Next()), a) {
			t.Errorf("the hardware address of %s is not known again", addr)
		}
	}
}
