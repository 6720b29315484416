package netsync

import (
	"net/netip"
	"testing"

	"shoal/dataplane/netfilter"
)

func TestOutdatedConnections(t *testing.T) {
	addr := netip.MustParseAddr
	task, former, other := addr("172.18.0.2"), addr("172.18.0.3"), addr("172.18.0.4")
	node, floating, tunnel := addr("192.0.2.1"), addr("192.0.2.80"), addr("248.0.1.9")
	g := gateways{snat: map[netip.Addr]netip.Addr{task: tunnel, former: floating}}
	server := netip.MustParseAddrPort("198.51.100.1:25")
	for _, tt := range []struct {
		name         string
		source, snat netip.Addr
		published    bool
		want         bool
	}{
		{"through the current gateway", task, floating, false, false},
		{"through the previous gateway", task, tunnel, false, true},
		{"from before the label", task, node, false, true},
		{"to a published port", task, addr("169.254.128.1"), true, false},
		{"to the node", task, task, false, false},
		{"after the removal of the label", former, floating, false, true},
		{"removed while the daemon was down", other, tunnel, false, true},
		{"of another task", other, node, false, false},
		{"of another node's task", addr("248.0.2.9"), floating, false, false},
	} {
		f := netfilter.Flow{Source: netip.AddrPortFrom(tt.source, 4000), Dest: server, Server: server, SNAT: tt.snat}
		if tt.published {
			f.Server = netip.MustParseAddrPort("169.254.128.2:25")
		}
		if got := g.isOutdated(f, map[netip.Addr]netip.Addr{task: floating}); got != tt.want {
			t.Errorf("a connection %s: got %v", tt.name, got)
		}
	}
}
