package plan

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/hostfirewall"
	"shoal/overlay/vxlan"
)

var outAddr = netip.MustParseAddr("192.0.2.80")

// outboundWorld has the nodes h1 to h3, a floating address without IPv6, and three local tasks.
func outboundWorld(t *rapid.T) Input {
	in := world()
	for i := byte(1); i <= 3; i++ {
		n := nodeIn(fmt.Sprint("n", i), swarm.NodeStateReady)
		n.Number, n.Description.Hostname = uint32(i), fmt.Sprint("h", i)
		n.DataPathAddr = netip.AddrFrom4([4]byte{192, 0, 2, i})
		in.Nodes = append(in.Nodes, n)
	}
	in.Floating = []*api.Address{{ID: "a", Spec: api.AddressSpec{Name: "out", VRID: 9, Addrs: []netip.Addr{outAddr}}}}
	in.Holders = map[netip.Addr]string{outAddr: rapid.SampledFrom([]string{"", "n1", "n2"}).Draw(t, "holder")}
	in.Unresponsive = map[string]bool{"n2": rapid.Bool().Draw(t, "n2 is silent")}
	in.Services, in.Local = nil, nil
	for i := range 3 {
		s := aService(fmt.Sprint("s", i), "", "net")
		s.Spec.Labels = map[string]string{labels.Outbound: rapid.SampledFrom(
			[]string{"", "h1", "h2", "n3", "removed", "@out", "@removed", "not valid"}).Draw(t, "gateway")}
		l := localTask(fmt.Sprint("t", i), "net", fmt.Sprintf("10.0.1.%d/24", 10+i))
		l.Task.ServiceID, l.Task.ServiceLabels = s.ID, s.Spec.Labels
		l.Gateway = netip.MustParsePrefix(fmt.Sprintf("172.18.0.%d/16", 2+i))
		if in.Local = append(in.Local, l); rapid.IntRange(0, 3).Draw(t, "the service exists") > 0 {
			in.Services = append(in.Services, s)
		}
	}
	return in
}

// Whatever the gateway's state is, no address of a task with a gateway is left to masquerading. It is either translated
// to the floating address here, or has a routing rule into the tunnel.
func TestTaskWithAGatewayIsNeverMasqueraded(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		in := outboundWorld(t)
		out := Compile(in)
		host := out.Firewalls[0]
		rules := HostSettings{}.OwnRules(host)
		for _, l := range in.Local {
			label := l.Task.ServiceLabels[labels.Outbound]
			for _, addr := range []netip.Addr{l.Gateway.Addr(), gateway6(l.Gateway).Addr()} {
				var s hostfirewall.OutboundSource
				if host.Outbound != nil {
					if i := slices.IndexFunc(host.Outbound.Sources,
						func(s hostfirewall.OutboundSource) bool { return s.Addr == addr }); i >= 0 {
						s = host.Outbound.Sources[i]
					}
				}
				gateway := map[string]string{"h2": "n2", "n3": "n3"}[label]
				if label == "@out" && addr.Is4() {
					gateway = in.Holders[outAddr]
				}
				switch {
				case label == "" || label == "h1":
					if s.Addr.IsValid() {
						t.Fatalf("%q: %s has %+v", label, addr, s)
					}
				case gateway == "n1":
					if s.SNAT != outAddr || s.Table != 0 || s.Closed {
						t.Fatalf("on the holder, %s has %+v", addr, s)
					}
				case !IsTunnelAddr(s.SNAT) || s.Closed != (gateway == "" || in.Unresponsive[gateway]):
					t.Fatalf("%q: %s has %+v", label, addr, s)
				default:
					checkLeadsTo(t, out.Overlay.HostDevices[0], rules, addr, gateway)
				}
			}
		}
	})
}

// checkLeadsTo follows the routing rule, the route, the neighbor and the forwarding entry of a source address.
func checkLeadsTo(t *rapid.T, d vxlan.HostDevice, rules []vxlan.HostRoutingRule, from netip.Addr, nodeID string) {
	rule := rules[slices.IndexFunc(rules, func(r vxlan.HostRoutingRule) bool { return r.From.Contains(from) })]
	route := d.Routes[slices.IndexFunc(d.Routes, func(r vxlan.Route) bool {
		return r.Table == rule.Table && r.Dst.Contains(from)
	})]
	reached := ""
	for _, n := range d.Neighbors {
		for _, f := range d.Forward {
			if n.Addr == route.Via && f.MAC == n.MAC {
				reached = fmt.Sprint("n", f.VTEP.As4()[3])
			}
		}
	}
	if reached != nodeID {
		t.Fatalf("the packets of %s reach %q, want %q", from, reached, nodeID)
	}
}

func TestOutboundRulesPrecedeAVPN(t *testing.T) {
	in := rapid.Custom(outboundWorld).Filter(func(in Input) bool { return len(Compile(in).Outbound) > 0 }).Example(1)
	vpn := vxlan.HostRoutingRule{Priority: 5270, Table: 52}
	priorities := map[bool]int{}
	for _, r := range (HostSettings{Rules: []vxlan.HostRoutingRule{vpn}}).OwnRules(Compile(in).Firewalls[0]) {
		priorities[r.To.IsValid()] = max(priorities[r.To.IsValid()], r.Priority)
	}
	if toShoal, toGateway := priorities[true], priorities[false]; toShoal == 0 || toShoal >= toGateway ||
		toGateway >= vpn.Priority {
		t.Errorf("Shoal's subnets have the priority %d, and the gateways %d", toShoal, toGateway)
	}
}
