package trace

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
)

// pathCase expects a first path whose text contains each of want.
type pathCase struct {
	name   string
	change func(w *World)
	p      Packet
	want   []string
}

func checkPaths(t *testing.T, build func() World, cases []pathCase) {
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			w := build()
			if c.change != nil {
				c.change(&w)
			}
			p := Trace(w, c.p)[0]
			got := fmt.Sprintf("%s at %s from %s: %s %v", p.Verdict, p.At, p.Src, p.Reason, p.Hops)
			for _, want := range c.want {
				if !strings.Contains(got, want) {
					t.Errorf("%q is missing from: %s", want, got)
				}
			}
		})
	}
}

// outboundWorld sends the traffic of web.1 on n1 through n2, which holds the floating address 10.77.0.80.
func outboundWorld() World {
	w := world()
	tunnel := prefix("248.0.0.0/8")
	for i := range 2 {
		w.Namespaces[i].Firewall.Outbound = &hostfirewall.Outbound{
			Bridge: "shoal_gw", Link: "shoal_out", InternalLinks: []string{"ing0", "shoal_gw"},
			Exits: []hostfirewall.OutboundExit{{Prefix: tunnel}, {Prefix: tunnel, Selector: 7, To: addr("10.77.0.80")}}}
	}
	w.Namespaces[0].Firewall.Outbound.Sources = []hostfirewall.OutboundSource{
		{Addr: addr("172.19.0.11"), SNAT: addr("248.0.1.7"), Table: 8400002}}
	w.Namespaces[2].Gateway = Gateway{Name: "floating address out", Node: "n2", VTEP: addr("10.77.0.2"), Port: 4789}
	return w
}

func TestOutboundGateway(t *testing.T) {
	source := func(w *World) *hostfirewall.OutboundSource { return &w.Namespaces[0].Firewall.Outbound.Sources[0] }
	lose := func(w *World) { source(w).Closed, w.Namespaces[2].Gateway.Lost = true, "n2 does not respond" }
	out := from("n1", "web.1", "198.51.100.9:25", lb.TCP)
	checkPaths(t, outboundWorld, []pathCase{
		{"floating address", nil, out, []string{"left at n2 from 10.77.0.80", "from 172.19.0.11 lookup 8400002",
			"source 172.19.0.11 becomes 248.0.1.7", "VXLAN 0 to 10.77.0.2 (n2)"}},
		{"named node", func(w *World) { source(w).SNAT = addr("248.0.1.0") }, out,
			[]string{"left at n2 from 10.77.0.2:"}},
		{"own node holds the address", func(w *World) { source(w).SNAT, source(w).Table = addr("10.77.0.80"), 0 }, out,
			[]string{"left at n1 from 10.77.0.80"}},
		{"own node has no default route", func(w *World) { w.Namespaces[0].Routes = nil }, out,
			[]string{"left at n2 from 10.77.0.80"}},
		{"other task", nil, from("n2", "web.2", "198.51.100.9:25", lb.TCP), []string{"left at n2 from 10.77.0.2:"}},
		{"lost gateway", lose, out, []string{"refused at n1", "n2 does not respond"}},
		{"missing family", func(w *World) { source(w).Closed = true }, out,
			[]string{"refused at n1", "the floating address out has no IPv4 address"}},
		{"policy comes first", func(w *World) {
			lose(w)
			w.Namespaces[2].Policy.Egress = &netpolicy.Filter{Interface: "eth1", Label: "the label"}
		}, out, []string{"refused at n1", "the label does not allow 25/tcp"}},
		{"published port of the own node", lose, from("n1", "web.1", "10.77.0.1:8080", lb.TCP),
			[]string{"delivered at n1/web.1", "bypasses the outbound gateway"}},
		{"published port of the gateway", nil, from("n1", "web.1", "10.77.0.2:8080", lb.TCP),
			[]string{"delivered at n1/web.1 from 10.77.0.80"}},
		{"no exit", func(w *World) { source(w).SNAT = addr("248.0.1.8") }, out,
			[]string{"refused at n2", "is not the outbound gateway"}},
		{"gateway not queried", func(w *World) { w.Namespaces[1].Firewall.Outbound = nil }, out,
			[]string{"unknown at n2"}},
		{"no forwarding entry", func(w *World) { w.Namespaces[2].Gateway.VTEP = netip.Addr{} }, out,
			[]string{"dropped at n1", "no VXLAN path"}},
		{"node tunnel is down", func(w *World) { w.Namespaces[0].Tunnels = []Tunnel{{Link: "tun", Peer: "n2"}} }, out,
			[]string{"dropped at n1", "the tunnel from n1 to n2 is down"}},
	})
}

// lanWorld has the task hub.1 on n1 at 10.77.0.53, as its last namespace.
func lanWorld() World {
	w := world()
	n1 := &w.Namespaces[0]
	n1.Interfaces = append(n1.Interfaces,
		Interface{Name: "shim", Addrs: prefixes("10.77.0.1/32"), Parent: "eth0", Bridged: true})
	n1.Routes = append(n1.Routes, Route{Dest: prefix("10.77.0.53/32"), Link: "shim"})
	w.Namespaces = append(w.Namespaces, Namespace{Node: "n1", Path: "/ns/hub.1", Name: "hub.1",
		Interfaces: []Interface{{Name: "eth0", Addrs: prefixes("10.77.0.53/24"), Parent: "eth0", Bridged: true,
			LAN: "lan", HostAddrs: []netip.Addr{addr("10.77.0.1")}}},
		Routes: []Route{{Dest: prefix("0.0.0.0/0"), Link: "eth0", Via: addr("10.77.0.254")}}})
	return w
}

func TestTaskOnLAN(t *testing.T) {
	const hub = "10.77.0.53:80"
	link := func(w *World) *Interface { return &w.Namespaces[len(w.Namespaces)-1].Interfaces[0] }
	down := func(w *World) { link(w).Down = true }
	laptop := Packet{Node: "n2", FromOutside: true, Src: addr("10.77.0.9"), Dst: port(hub), Protocol: lb.TCP}
	toOwnNode := from("n1", "hub.1", "10.77.0.1:8080", lb.TCP)
	checkPaths(t, lanWorld, []pathCase{
		{"own node", nil, from("n1", "", hub, lb.TCP), []string{"delivered at n1/hub.1 from 10.77.0.1:", "dev shim"}},
		{"task of the own node", nil, from("n1", "web.1", hub, lb.TCP),
			[]string{"delivered at n1/hub.1 from 10.77.0.1:", "dev shim"}},
		{"own node without a shim", func(w *World) { w.Namespaces[0].Routes = nil }, from("n1", "", hub, lb.TCP),
			[]string{"dropped at n1"}},
		{"task of another node", nil, from("n2", "web.2", hub, lb.TCP),
			[]string{"delivered at n1/hub.1 from 10.77.0.2:"}},
		{"node behind a router", func(w *World) { w.Namespaces[1].Interfaces[0].Addrs = prefixes("10.77.0.2/32") },
			from("n2", "", hub, lb.TCP), []string{"left at n2", "only if the router 10.77.0.254 forwards it"}},
		{"LAN client", nil, laptop, []string{"delivered at n1/hub.1 from 10.77.0.9"}},
		{"to the own node", nil, toOwnNode, []string{"delivered at n1/web.1 from 10.77.0.53"}},
		{"to the own node over ipvlan", func(w *World) {
			w.Namespaces[0].Interfaces[3].Addrs = prefixes("169.254.130.1/32")
		}, toOwnNode, []string{"delivered at n1/web.1 from 10.77.0.53"}},
		{"standalone container to its node", func(w *World) { link(w).LAN, link(w).HostAddrs = "", nil }, toOwnNode,
			[]string{"dropped at n1/hub.1", "cannot reach its parent"}},
		{"to another node", nil, from("n1", "hub.1", "10.77.0.2:22", lb.TCP), []string{"refused at n2"}},
		{"to the outside", nil, from("n1", "hub.1", "198.51.100.9:80", lb.TCP),
			[]string{"left at n1/hub.1 from 10.77.0.53"}},
		{"blocked, from a node", down, from("n2", "", hub, lb.TCP), []string{"left at n2", "only another machine"}},
		{"blocked, from a LAN client", down, laptop, []string{"dropped at n1/hub.1", "is down"}},
		{"from a blocked task", down, toOwnNode, []string{"no route at n1/hub.1", "is down"}},
		{"waiting replacement", func(w *World) {
			waiting := *link(w)
			waiting.Down = true
			w.Namespaces = append([]Namespace{{Node: "n2", Path: "/ns/new", Interfaces: []Interface{waiting}}},
				w.Namespaces...)
		}, laptop, []string{"delivered at n1/hub.1"}},
	})
}
