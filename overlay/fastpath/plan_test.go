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

// The FDB contains the load balancer only on the ingress network, and only while a port may use the fast path. The
// clients' NIC needs a program even if no other node is reached through it.
func TestPlanAddsPublishedPorts(t *testing.T) {
	n := vxlan.Network{ID: "in", Namespace: "/net-in", VNI: 4096, Local: netip.MustParseAddr("192.0.2.1"),
		FastPath: true, Balancer: &vxlan.Balancer{MAC: "02:42:a9:fe:40:01"}}
	at := linkIndexes{"": {vxlan.TransitPort("in"): 3, "eth0": 2}, "/net-in": {vxlan.TransitLink: 4, "br0": 5}}
	ports := []Port{{Protocol: 6, Listen: netip.MustParseAddrPort("0.0.0.0:80")},
		{Protocol: 17, Listen: netip.MustParseAddrPort("[::]:53"), AllowNew: true}}
	for _, c := range []struct {
		name       string
		change     func(*Desired)
		fdb, ports int
	}{
		{"ports", func(*Desired) {}, 1, 2},
		{"a client's port", func(d *Desired) {
			d.Mesh.KernelClientPorts = []ProtocolPort{{Protocol: 6, Port: 80}}
		}, 1, 3},
		{"none", func(d *Desired) { d.Mesh.Ports = nil }, 0, 0},
		{"another network", func(d *Desired) { d.Networks[0].Balancer = nil }, 0, 0},
	} {
		d := Desired{Desired: vxlan.Desired{Networks: []vxlan.Network{n}},
			Mesh: Mesh{Ports: ports, ClientLinks: []string{"eth0"}}}
		c.change(&d)
		got, hooks := plan(d, at, nil)
		if len(got.fdb) != c.fdb || len(got.ports) != c.ports {
			t.Errorf("%s: %v and %v", c.name, got.fdb, got.ports)
		}
		if enters := slices.Contains(hooks, hook{program: fromWire, index: 2}); enters != (c.ports > 0) {
			t.Errorf("%s: a program takes the clients' packets: %v", c.name, enters)
		}
	}
}

// Frames for an endpoint without a link or a usable route must take the slow path.
func TestPlanOmitsIncompleteEndpoints(t *testing.T) {
	addr := netip.MustParseAddr
	const own, far = "02:42:0a:00:00:02", "02:42:0a:00:00:03"
	eth0 := vxlan.Interface{Name: "eth0", NetworkID: "app", MAC: own,
		Addrs: []netip.Prefix{netip.MustParsePrefix("10.0.0.2/24")}}
	desired := func(change func(*vxlan.Network)) Desired {
		n := vxlan.Network{ID: "app", Namespace: "/net-app", VNI: 4097, Local: addr("192.0.2.1"), Port: 4789, MTU: 1450,
			FastPath: true, Peers: []*vxlan.Peer{{MAC: far, VTEP: addr("192.0.2.2")}}}
		change(&n)
		return Desired{Desired: vxlan.Desired{Networks: []vxlan.Network{n},
			Sandboxes: []vxlan.Sandbox{{ID: "task", Interfaces: []vxlan.Interface{eth0}}}},
			Nodes: []netip.Addr{addr("192.0.2.2")}}
	}
	port := vxlan.TaskPort("task", eth0)
	links := linkIndexes{"": {vxlan.TransitPort("app"): 3}, "/net-app": {vxlan.TransitLink: 4, port: 5}}
	routes := map[netip.Addr]vxlan.Underlay{addr("192.0.2.2"): {Link: 2, MTU: 1500}}
	nothing := func(*vxlan.Network) {}
	all := []string{fromTask, fromWire, toTask, toWire}
	for _, c := range []struct {
		name                string
		d                   Desired
		at                  linkIndexes
		routes              map[netip.Addr]vxlan.Underlay
		fdb, sources, hosts int
		programs            []string
	}{
		{"everything is there", desired(nothing), links, routes, 2, 1, 1, all},
		{"no transit veth yet", desired(nothing), linkIndexes{"/net-app": links["/net-app"]}, routes, 0, 0, 0, nil},
		{"the task has no link yet", desired(nothing), linkIndexes{"": links[""], "/net-app": {vxlan.TransitLink: 4}},
			routes, 1, 0, 1, []string{fromWire, toTask, toWire}},
		{"no route to the node", desired(nothing), links, nil, 1, 1, 0, []string{fromTask, toTask, toWire}},
		{"only small frames fit the link", desired(func(n *vxlan.Network) { n.MTU = 1451 }), links, routes, 2, 1, 1,
			all},
		{"published ports", desired(func(n *vxlan.Network) { n.Balancer = &vxlan.Balancer{MAC: "02:42:a9:fe:40:01"} }),
			linkIndexes{"": links[""], "/net-app": {vxlan.TransitLink: 4, port: 5, "br0": 6}}, routes, 2, 1, 1,
			[]string{fromBridge, fromTask, fromWire, toBridge, toTask, toWire}},
		{"not for this network", desired(func(n *vxlan.Network) { n.FastPath = false }), links, routes, 0, 0, 0, nil},
		{"the address is elsewhere too", desired(func(n *vxlan.Network) { n.Peers[0].MAC = own }), links, routes,
			1, 0, 1, []string{fromWire, toTask, toWire}},
	} {
		got, hooks := plan(c.d, c.at, c.routes)
		var programs []string
		for _, h := range hooks {
			programs = append(programs, h.program)
		}
		slices.Sort(programs)
		if len(got.fdb) != c.fdb || len(got.sources) != c.sources || len(got.hosts) != c.hosts ||
			!slices.Equal(programs, c.programs) {
			t.Errorf("%s: %d FDB entries, %d sources, %d hosts, programs %v", c.name, len(got.fdb), len(got.sources),
				len(got.hosts), programs)
		}
	}
}

// Applying the result of changedPeers must give the same tables as plan. If routes have changed in the meantime, no FDB
// entry may point to an endpoint's previous location.
func TestChangedPeersMatchesPlan(t *testing.T) {
	addr := netip.MustParseAddr
	routes := map[netip.Addr]vxlan.Underlay{addr("192.0.2.2"): {Link: 2, MTU: 1500},
		addr("192.0.2.3"): {Link: 2, MTU: 1400}}
	vteps := []netip.Addr{addr("192.0.2.2"), addr("192.0.2.3"), addr("192.0.2.4")}
	at := linkIndexes{"": {vxlan.TransitPort("app"): 3}, "/net-app": {vxlan.TransitLink: 4}}
	rapid.Check(t, func(t *rapid.T) {
		var peers []*vxlan.Peer
		for i := range 8 {
			peers = append(peers, &vxlan.Peer{MAC: fmt.Sprintf("02:42:0a:00:00:%02x", i/2), // two may have the same
				Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), addr(fmt.Sprint("fd00::", i))},
				VTEP:  rapid.SampledFrom(vteps).Draw(t, "vtep")})
		}
		draw := func() Desired {
			n := vxlan.Network{ID: "app", Namespace: "/net-app", VNI: 4097, Local: addr("192.0.2.1"), MTU: 1450,
				FastPath: true, Balancer: &vxlan.Balancer{}}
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
		removed, added, ok := changedPeers(before, now, got, routes)
		got.fdb.replace(removed.fdb, added.fdb)
		got.neighbors.replace(removed.neighbors, added.neighbors)
		if !maps.Equal(got.neighbors, want.neighbors) {
			t.Fatalf("neighbours %v, want %v", got.neighbors, want.neighbors)
		}
		if len(then) > len(routes) { // unchanged peers keep their entries until the next full Apply
			want, _ = plan(now, at, then)
			maps.DeleteFunc(want.fdb, func(key bpfFdbKey, _ bpfFdbEntry) bool {
				_, stays := got.fdb[key]
				return !stays
			})
		}
		if !ok || !maps.Equal(got.fdb, want.fdb) {
			t.Fatalf("%v %v, want %v", ok, got.fdb, want.fdb)
		}
	})
}

// A handover is required exactly if a change can move an open connection to the slow path.
func TestNeedsHandOver(t *testing.T) {
	n := vxlan.Network{VNI: 4096, Balancer: &vxlan.Balancer{MAC: "02:42:a9:fe:40:01"}}
	four, six := netip.MustParseAddrPort("0.0.0.0:80"), netip.MustParseAddrPort("[::]:80")
	clients := []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}
	with := func(change func(*Mesh)) tables {
		m := Mesh{Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, KernelClientPorts: []ProtocolPort{{6, 22}},
			Ports: []Port{{Protocol: 6, Listen: four, AllowNew: true}, {Protocol: 6, Listen: six, AllowNew: true}}}
		change(&m)
		t := newTables()
		t.addMesh(n, 3, m)
		return t
	}
	for name, row := range map[string]struct {
		change func(*Mesh)
		want   bool
	}{
		"nothing":             {func(*Mesh) {}, false},
		"port removed":        {func(m *Mesh) { m.Ports = m.Ports[:1] }, true},
		"port added":          {func(m *Mesh) { m.Ports = append(m.Ports, Port{Protocol: 17, Listen: four}) }, false},
		"setup on slow path":  {func(m *Mesh) { m.Ports[0].AllowNew = false }, false},
		"address removed":     {func(m *Mesh) { m.Addrs = nil }, true},
		"client port added":   {func(m *Mesh) { m.KernelClientPorts = []ProtocolPort{{6, 22}, {6, 23}} }, true},
		"client prefix added": {func(m *Mesh) { m.KernelClients = clients }, true},
		"setup prefix added":  {func(m *Mesh) { m.KernelSetupClients = clients }, false},
		"client port removed": {func(m *Mesh) { m.KernelClientPorts = nil }, false},
	} {
		if got := needsHandOver(with(func(*Mesh) {}), with(row.change)); got != row.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

func TestChangedFrontendsMatchFullWrite(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := func(last []*Frontend) (out []*Frontend) {
			for _, port := range rapid.SliceOfNDistinct(rapid.Uint16Range(1, 5), 3, 4, rapid.ID).Draw(t, "ports") {
				f := &Frontend{Protocol: 6, Listen: netip.AddrPortFrom(netip.IPv4Unspecified(), port)}
				for _, to := range rapid.SliceOfN(rapid.Uint16Range(1, 3), 0, 3).Draw(t, "slots") {
					f.Slots = append(f.Slots, netip.AddrPortFrom(f.Listen.Addr(), to))
				}
				same := slices.IndexFunc(last, func(o *Frontend) bool { return o.Listen == f.Listen })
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
		got, removed, added := newFrontendTables(before...), newFrontendTables(old...), newFrontendTables(changed...)
		got.frontends.replace(removed.frontends, added.frontends)
		got.slots.replace(removed.slots, added.slots)
		if differs := newFrontendTables(now...).describe(got); len(differs) > 0 {
			t.Fatal(differs)
		}
	})
}
