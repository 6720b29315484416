package plan

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/ruleset"
	"shoal/overlay/vxlan"
)

// withTunnelNode returns sealedWorld in which the node with a number is a tunnel node. Node 1 is the local node.
func withTunnelNode(number uint32) Input {
	in, settings := sealedWorld(7), new(api.Cluster).TunnelSettings()
	n := in.Nodes[number-1]
	n.Tunneled, n.DataPathAddr, n.Description.Hostname = true, settings.NodeAddr(number), "home"
	if number == 1 {
		in.Self.VTEP, in.Self.MTU = n.DataPathAddr, settings.MTU
	}
	in.Self.Ports = api.Ports{Gossip: 7946, DataPath: 4789}
	in.Self.DetectTunnel(vxlan.HostLinks{
		{Name: api.NodeTunnelLink, MTU: settings.MTU, Addrs: []netip.Addr{settings.NodeAddr(1)}}})
	return in
}

func TestTunneledPeersWithoutInterface(t *testing.T) {
	for number, want := range map[uint32]string{
		1: "[192.0.2.2 192.0.2.3 198.19.0.1] 198.19.0.2:7948 198.19.0.3:7948 true true",
		2: "[198.19.0.2] 198.19.0.2:7948 192.0.2.3:7948 true false",
	} {
		in := withTunnelNode(number)
		in.Self.DetectTunnel(nil)
		out, probed := Compile(in), ProbeTargets(in.Self, in.Nodes, nil).Peers
		peers := out.Overlay.WireGuard.Devices[0].Peers
		got := fmt.Sprint(out.TunneledVTEPs, peers[0].Endpoint, peers[1].Endpoint, probed[0].Tunneled,
			probed[1].Tunneled)
		if got != want {
			t.Errorf("tunnel node %d: got %s, want %s", number, got, want)
		}
		if !slices.Contains(nodePrefixes(in.Self, in.Nodes, nil), api.DefaultTunnelSubnet) {
			t.Errorf("tunnel node %d: a DNS response can allow the tunnel subnet", number)
		}
	}
}

func TestClosedPortsWithTunnelNodes(t *testing.T) {
	if a := AllowedTraffic(me, sealedWorld(7).Nodes, hostfirewall.Firewall{}); !a.Equal(ruleset.Allowed{}) {
		t.Errorf("a cluster without tunnel nodes allows %+v", a)
	}
	for number, want := range map[uint32]int{1: 0, 2: 1} {
		in := withTunnelNode(number)
		in.Nodes[2].Description.Hostname = "cloud"
		input := ruleset.Chain{Table: ruleset.Table{Name: "ip filter"}, Name: "INPUT", Hook: ruleset.Input,
			PolicyDrops: true}
		change := ruleset.Plan([]ruleset.Chain{input}, AllowedTraffic(in.Self, in.Nodes, hostfirewall.Firewall{}))[0]
		input.Rules = change.Own
		got := HostRules{Chains: []ruleset.Chain{input}, Uplink: "eth0"}.ClosedPorts(in.Self, in.Nodes, true)
		if len(got) != want || want > 0 && !strings.Contains(got[0], "blocked for cloud by") {
			t.Errorf("tunnel node %d: %q", number, got)
		}
	}
}
