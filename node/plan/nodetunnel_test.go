package plan

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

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
		probed := ProbeTargets(in.Self, in.Nodes, nil).Peers
		in.Self.DetectTunnel(nil)
		if left := ProbeTargets(in.Self, in.Nodes, nil).Peers; len(left) > 0 && left[0].Tunneled {
			t.Errorf("tunnel node %d: the self-test probes %+v", number, left)
		}
		out := Compile(in)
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

func TestTunnelNodeAcceptsLargerPacketsThanItSends(t *testing.T) {
	for _, tt := range []struct {
		tunnelNode  uint32
		options     map[string]string
		otherMTU    int
		link, route int
	}{
		{1, nil, 0, 1450, 1350},
		{1, nil, 9000, 8950, 1350},
		{1, nil, 1300, 1450, 1250},
		{1, map[string]string{api.EncryptedOption: ""}, 1500, 1390, 1290},
		{1, map[string]string{api.MTUOption: "1400"}, 1500, 1400, 1350},
		{1, map[string]string{api.MTUOption: "1200"}, 1500, 1200, 0},
		{2, nil, 9000, 1450, 0},
	} {
		in := withTunnelNode(tt.tunnelNode)
		in.Networks[0].Spec.DriverConfiguration = &swarm.Driver{Name: "overlay", Options: tt.options}
		in.Nodes[2].TunnelIdentity.MTU = tt.otherMTU
		s := Compile(in).Overlay.Sandboxes[0]
		var want []vxlan.SandboxRoute
		if tt.route != 0 {
			want = []vxlan.SandboxRoute{{Dst: netip.MustParsePrefix("10.0.1.0/25"), Interface: "eth0", MTU: tt.route},
				{Dst: netip.MustParsePrefix("10.0.1.128/25"), Interface: "eth0", MTU: tt.route}}
		}
		got := slices.DeleteFunc(s.Routes, func(r vxlan.SandboxRoute) bool { return r.MTU == 0 })
		if s.Interfaces[0].MTU != tt.link || !slices.Equal(got, want) {
			t.Errorf("%+v: MTU %d, routes %+v", tt, s.Interfaces[0].MTU, got)
		}
	}
}
