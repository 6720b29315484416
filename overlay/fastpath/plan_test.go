package fastpath

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"shoal/overlay/vxlan"
)

// TestPlanMesh: only the network with the balancer has a way to it, and only while programs may carry its connections.
// They carry the clients' packets, too, where no other node is behind the uplink.
func TestPlanMesh(t *testing.T) {
	n := vxlan.Network{ID: "in", Namespace: "/net-in", VNI: 4096, Local: netip.MustParseAddr("192.0.2.1"),
		Shortcut: true, Balancer: &vxlan.Balancer{MAC: "02:42:a9:fe:40:01"}}
	at := indexes{"": {vxlan.ShortcutPort("in"): 3, "eth0": 2}, "/net-in": {vxlan.ShortcutLink: 4, "br0": 5}}
	ports := []Port{{Protocol: 6, At: netip.MustParseAddrPort("0.0.0.0:80")},
		{Protocol: 17, At: netip.MustParseAddrPort("[::]:53"), New: true}}
	for _, c := range []struct {
		name        string
		change      func(*Desired)
		ways, ports int
	}{
		{"ports", func(*Desired) {}, 1, 2},
		{"a client's port", func(d *Desired) {
			d.Mesh.KernelPorts = []ProtocolPort{{Protocol: 6, Port: 80}}
		}, 1, 3},
		{"none", func(d *Desired) { d.Mesh.Ports = nil }, 0, 0},
		{"another network", func(d *Desired) { d.Networks[0].Balancer = nil }, 0, 0},
	} {
		d := Desired{Desired: vxlan.Desired{Networks: []vxlan.Network{n}},
			Mesh: Mesh{Ports: ports, ClientLinks: []string{"eth0"}}}
		c.change(&d)
		got, hooks := plan(d, at, nil)
		if len(got.ways) != c.ways || len(got.ports) != c.ports {
			t.Errorf("%s: %v and %v", c.name, got.ways, got.ports)
		}
		if enters := slices.Contains(hooks, hook{program: fromWire, index: 2}); enters != (c.ports > 0) {
			t.Errorf("%s: a program takes the clients' packets: %v", c.name, enters)
		}
	}
}

// TestPlanLeavesOut plans for a node of which parts are missing: frames for these must take the way over the bridge.
func TestPlanLeavesOut(t *testing.T) {
	addr := netip.MustParseAddr
	const own, far = "02:42:0a:00:00:02", "02:42:0a:00:00:03"
	eth0 := vxlan.Interface{Name: "eth0", NetworkID: "app", MAC: own,
		Addrs: []netip.Prefix{netip.MustParsePrefix("10.0.0.2/24")}}
	desired := func(change func(*vxlan.Network)) Desired {
		n := vxlan.Network{ID: "app", Namespace: "/net-app", VNI: 4097, Local: addr("192.0.2.1"), Port: 4789, MTU: 1450,
			Shortcut: true, Peers: []*vxlan.Peer{{MAC: far, VTEP: addr("192.0.2.2")}}}
		change(&n)
		return Desired{Desired: vxlan.Desired{Networks: []vxlan.Network{n},
			Sandboxes: []vxlan.Sandbox{{ID: "task", Interfaces: []vxlan.Interface{eth0}}}},
			Nodes: []netip.Addr{addr("192.0.2.2")}}
	}
	port := vxlan.TaskPort("task", eth0)
	links := indexes{"": {vxlan.ShortcutPort("app"): 3}, "/net-app": {vxlan.ShortcutLink: 4, port: 5}}
	routes := map[netip.Addr]vxlan.Underlay{addr("192.0.2.2"): {Link: 2, MTU: 1500}}
	nothing := func(*vxlan.Network) {}
	all := []string{fromTask, fromWire, toTask, toWire}
	for _, c := range []struct {
		name                 string
		d                    Desired
		at                   indexes
		routes               map[netip.Addr]vxlan.Underlay
		ways, sources, hosts int
		programs             []string
	}{
		{"everything is there", desired(nothing), links, routes, 2, 1, 1, all},
		{"no shortcut yet", desired(nothing), indexes{"/net-app": links["/net-app"]}, routes, 0, 0, 0, nil},
		{"the task has no link yet", desired(nothing), indexes{"": links[""], "/net-app": {vxlan.ShortcutLink: 4}},
			routes, 1, 0, 1, []string{fromWire, toTask, toWire}},
		{"no route to the node", desired(nothing), links, nil, 1, 1, 0, []string{fromTask, toTask, toWire}},
		{"frames too large for the link", desired(func(n *vxlan.Network) { n.MTU = 1451 }), links, routes, 1, 1, 1,
			all},
		{"published ports", desired(func(n *vxlan.Network) { n.Balancer = &vxlan.Balancer{MAC: "02:42:a9:fe:40:01"} }),
			indexes{"": links[""], "/net-app": {vxlan.ShortcutLink: 4, port: 5, "br0": 6}}, routes, 2, 1, 1,
			[]string{fromBridge, fromTask, fromWire, toTask, toWire}},
		{"not for this network", desired(func(n *vxlan.Network) { n.Shortcut = false }), links, routes, 0, 0, 0, nil},
		{"the address is elsewhere too", desired(func(n *vxlan.Network) { n.Peers[0].MAC = own }), links, routes,
			1, 0, 1, []string{fromWire, toTask, toWire}},
	} {
		got, hooks := plan(c.d, c.at, c.routes)
		var programs []string
		for _, h := range hooks {
			programs = append(programs, h.program)
		}
		slices.Sort(programs)
		if len(got.ways) != c.ways || len(got.sources) != c.sources || len(got.hosts) != c.hosts ||
			!slices.Equal(programs, c.programs) {
			t.Errorf("%s: %d ways, %d sources, %d hosts, programs %v", c.name, len(got.ways), len(got.sources),
				len(got.hosts), programs)
		}
	}
}

// TestChangedPeersFollowsPlan: the ways that changedPeers finds lead from the tables of one state to those of the next.
// If routes have changed meanwhile, no way leads to where an endpoint was before.
func TestChangedPeersFollowsPlan(t *testing.T) {
	addr := netip.MustParseAddr
	routes := map[netip.Addr]vxlan.Underlay{addr("192.0.2.2"): {Link: 2, MTU: 1500},
		addr("192.0.2.3"): {Link: 2, MTU: 1400}}
	vteps := []netip.Addr{addr("192.0.2.2"), addr("192.0.2.3"), addr("192.0.2.4")}
	at := indexes{"": {vxlan.ShortcutPort("app"): 3}, "/net-app": {vxlan.ShortcutLink: 4}}
	rapid.Check(t, func(t *rapid.T) {
		var peers []*vxlan.Peer
		for i := range 8 {
			peers = append(peers, &vxlan.Peer{MAC: fmt.Sprintf("02:42:0a:00:00:%02x", i/2), // two may have the same
				Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), addr(fmt.Sprint("fd00::", i))},
				VTEP:  rapid.SampledFrom(vteps).Draw(t, "vtep")})
		}
		draw := func() Desired {
			n := vxlan.Network{ID: "app", Namespace: "/net-app", VNI: 4097, Local: addr("192.0.2.1"), MTU: 1450,
				Shortcut: true, Balancer: &vxlan.Balancer{}}
			for _, p := range peers {
				switch rapid.IntRange(0, 3).Draw(t, "peer") {
				case 0:
				case 1:
					moved := *p
					moved.VTEP = addr("192.0.2.2")
					n.Peers = append(n.Peers, &moved)
				default:
					n.Peers = append(n.Peers, p)
				}
			}
			return Desired{Desired: vxlan.Desired{Networks: []vxlan.Network{n}}}
		}
		before, now, then := draw(), draw(), maps.Clone(routes)
		if rapid.Bool().Draw(t, "other routes") {
			then[addr("192.0.2.4")] = routes[addr("192.0.2.2")]
		}
		got, _ := plan(before, at, then)
		want, _ := plan(now, at, routes)
		gone, come, ok := changedPeers(before, now, got, routes)
		got.ways.replace(gone.ways, come.ways)
		if got.neighbors.replace(gone.neighbors, come.neighbors); !maps.Equal(got.neighbors, want.neighbors) {
			t.Fatalf("neighbours %v, want %v", got.neighbors, want.neighbors)
		}
		if len(then) > len(routes) { // what has not changed keeps its way until all is compared
			want, _ = plan(now, at, then)
			maps.DeleteFunc(want.ways, func(key programEndpoint, _ programDestination) bool {
				_, stays := got.ways[key]
				return !stays
			})
		}
		if !ok || !maps.Equal(got.ways, want.ways) {
			t.Fatalf("%v %v, want %v", ok, got.ways, want.ways)
		}
	})
}

// TestLeavesConnections: the kernel gets the programs' connections before a change with which it has to carry one, and
// not for others.
func TestLeavesConnections(t *testing.T) {
	n := vxlan.Network{VNI: 4096, Balancer: &vxlan.Balancer{MAC: "02:42:a9:fe:40:01"}}
	four, six := netip.MustParseAddrPort("0.0.0.0:80"), netip.MustParseAddrPort("[::]:80")
	clients := []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}
	with := func(change func(*Mesh)) tables {
		m := Mesh{Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, KernelPorts: []ProtocolPort{{6, 22}},
			Ports: []Port{{Protocol: 6, At: four, New: true}, {Protocol: 6, At: six, New: true}}}
		change(&m)
		t := newTables()
		t.addMesh(n, 3, m)
		return t
	}
	for name, row := range map[string]struct {
		change func(*Mesh)
		leaves bool
	}{
		"nothing":                   {func(*Mesh) {}, false},
		"a port less":               {func(m *Mesh) { m.Ports = m.Ports[:1] }, true},
		"a port more":               {func(m *Mesh) { m.Ports = append(m.Ports, Port{Protocol: 17, At: four}) }, false},
		"the kernel decides":        {func(m *Mesh) { m.Ports[0].New = false }, false},
		"an address less":           {func(m *Mesh) { m.Addrs = nil }, true},
		"a port of clients more":    {func(m *Mesh) { m.KernelPorts = []ProtocolPort{{6, 22}, {6, 23}} }, true},
		"a prefix of clients more":  {func(m *Mesh) { m.KernelClients = clients }, true},
		"the kernel opens for more": {func(m *Mesh) { m.KernelOpens = clients }, false},
		"a port of clients is free": {func(m *Mesh) { m.KernelPorts = nil }, false},
	} {
		if got := leavesConnections(with(func(*Mesh) {}), with(row.change)); got != row.leaves {
			t.Errorf("%s: %t", name, got)
		}
	}
}

// TestChangedFrontends: writing the frontends that changedFrontends finds leads from one list to the next.
func TestChangedFrontends(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := func(last []*Frontend) (out []*Frontend) {
			for _, port := range rapid.SliceOfNDistinct(rapid.Uint16Range(1, 5), 3, 4, rapid.ID).Draw(t, "ports") {
				f := &Frontend{Protocol: 6, At: netip.AddrPortFrom(netip.IPv4Unspecified(), port)}
				for _, to := range rapid.SliceOfN(rapid.Uint16Range(1, 3), 0, 3).Draw(t, "slots") {
					f.Slots = append(f.Slots, netip.AddrPortFrom(f.At.Addr(), to))
				}
				same := slices.IndexFunc(last, func(o *Frontend) bool { return o.At == f.At })
				if same >= 0 && rapid.Bool().Draw(t, "stays") {
					f = last[same]
				}
				out = append(out, f)
			}
			return out
		}
		before := draw(nil)
		now := draw(before)
		old, changed := changedFrontends(before, now)
		got, gone, come := newBalancer(before...), newBalancer(old...), newBalancer(changed...)
		got.frontends.replace(gone.frontends, come.frontends)
		got.slots.replace(gone.slots, come.slots)
		if differs := newBalancer(now...).describe(got); len(differs) > 0 {
			t.Fatal(differs)
		}
	})
}
