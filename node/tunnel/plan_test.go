package tunnel

import (
	"bytes"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"shoal/control/api"
	"shoal/control/join"
	"shoal/overlay/vxlan"
)

func addrs(text string) (out []netip.Addr) {
	for _, word := range strings.Fields(text) {
		out = append(out, netip.MustParseAddr(word))
	}
	return out
}

func rosterOf(nodes ...join.RosterNode) join.Roster {
	for i := range nodes {
		nodes[i].ID, nodes[i].Number, nodes[i].Key = fmt.Sprint(i+1), uint32(i+1), bytes.Repeat([]byte{byte(i + 1)}, 32)
	}
	return join.Roster{Settings: new(api.Cluster).TunnelSettings(), Nodes: nodes}
}

func hostWith(addresses string) vxlan.HostLinks {
	return vxlan.HostLinks{{Name: "eth0", Up: true, DefaultRoute: true, Addrs: addrs(addresses)}}
}

func TestPeersReceiveOnlyTheirOwnAddresses(t *testing.T) {
	r := rosterOf(
		join.RosterNode{Advertised: addrs("203.0.113.1"), Control: "203.0.113.1:2377", Down: true},
		join.RosterNode{Advertised: addrs("203.0.113.1"), Control: "203.0.113.1:2377"},
		join.RosterNode{Advertised: addrs("203.0.113.1 198.19.0.2")},
		join.RosterNode{Advertised: addrs("192.168.1.5 127.0.0.1")},
		join.RosterNode{Tunneled: true},
	)
	got := map[uint32][]netip.Addr{}
	for _, p := range planPeers("5", r, hostWith("192.168.1.5"), nil).Peers {
		got[p.Number] = p.Addrs
	}
	if want := "map[1:[198.19.0.1] 2:[198.19.0.2 203.0.113.1] 3:[198.19.0.3] 4:[198.19.0.4]]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestPrivateEndpointsRequireAPrivateNetwork(t *testing.T) {
	r := rosterOf(join.RosterNode{}, join.RosterNode{},
		join.RosterNode{Tunneled: true, Interfaces: addrs("192.168.1.5 2001:db8::5")})
	typed := map[string][]netip.AddrPort{"3": {netip.MustParseAddrPort("10.0.0.1:4000")}}
	for own, want := range map[string]string{
		"203.0.113.1": "[10.0.0.1:4000 [2001:db8::5]:7949]",
		"192.168.1.5": "[10.0.0.1:4000 [2001:db8::5]:7949]",
		"192.168.1.6": "[10.0.0.1:4000 192.168.1.5:7949 [2001:db8::5]:7949]",
	} {
		// The other ordinary node is no peer, because neither node relays.
		peers := planPeers("1", r, hostWith(own), typed).Peers
		if len(peers) != 1 || fmt.Sprint(peers[0].Endpoints) != want {
			t.Errorf("a host with %s has the peers %+v, want one peer with %s", own, peers, want)
		}
	}
}

func TestBridgeDoesNotTakeANodesAddressOutOfTheTunnel(t *testing.T) {
	r := rosterOf(join.RosterNode{Advertised: addrs("172.17.3.4")}, join.RosterNode{Tunneled: true})
	var links vxlan.HostLinks
	for name, subnet := range map[string]string{
		"shoal_bridge": "172.17.0.0/16", "shoal_gw": "172.18.0.0/16", "virbr0": "192.168.122.0/24",
	} {
		routes := []netip.Prefix{netip.MustParsePrefix(subnet)}
		links = append(links, vxlan.HostLink{Name: name, Inner: true, Routes: routes})
	}
	if got := fmt.Sprint(planLink(Config{NodeID: "2"}, r, links).Local); got != "[169.254.128.0/23 172.18.0.0/16]" {
		t.Errorf("the local subnets are %s", got)
	}
}

func TestInterfaceAddrsOmitUselessAddresses(t *testing.T) {
	links := append(vxlan.HostLinks{
		{Name: "tailscale0", Up: true, Addrs: addrs("100.100.1.1")},
		{Name: "docker0", Up: true, Inner: true, Addrs: addrs("172.17.0.1")},
		{Name: api.NodeTunnelLink, Up: true, Addrs: addrs("198.19.0.1")},
		{Name: "eth1", Addrs: addrs("10.0.0.1")},
	}, hostWith("192.168.1.5 169.254.3.3 2001:db8::a 2001:db8::b")...)
	if got := fmt.Sprint(interfaceAddrs(links)); got != "[192.168.1.5 2001:db8::a 100.100.1.1]" {
		t.Errorf("got %s", got)
	}
}
