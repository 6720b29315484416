package netview

import (
	"cmp"
	"net/netip"
	"slices"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
	"shoal/dataplane/ruleset"
	"shoal/dataplane/trace"
	"shoal/node/plan"
	"shoal/overlay/endpoint"
	"shoal/overlay/vxlan"
	"shoal/overlay/wireguard"
)

// observed is the kernel state of this node that is not in the desired state.
type observed struct {
	// addrs are the node's own addresses, by link.
	addrs map[string][]netip.Prefix
	// routes are the routes of the host's main table, lowest metric first.
	routes []trace.Route
	// listens are the listening ports by namespace. Namespaces that could not be read are missing.
	listens map[string][]trace.Listen
	// down contains the interfaces of tasks on a LAN that are disabled or have no carrier.
	down map[vxlan.LinkID]bool
	// rules are those of other firewalls on the host, and the user's.
	rules []ruleset.Chain
	// sender is the policy of the task that sends the packet, with the addresses of its resolved names.
	sender netpolicy.Task
	// floating is set if the destination is a floating address.
	floating floatingTarget
}

// world returns the cluster as this node sees it. Its own part is complete, nodes that were queried have their
// answers, and the rest is derived from endpoint records and from the routing mesh, which is the same on every node.
func (s *Sources) world(o observed, parts map[string]nodeState) trace.World {
	b := s.builder(o)
	b.self()
	for _, owner := range s.View().Owners() {
		part, asked := parts[owner]
		switch {
		case asked:
			b.w.Namespaces = append(b.w.Namespaces, part.Namespaces...)
			b.w.Networks = append(b.w.Networks, part.Networks...)
		case owner != s.NodeID:
			b.other(owner)
		}
	}
	return b.w
}

func (s *Sources) builder(o observed) *worldBuilder {
	b := &worldBuilder{
		s: s, o: o, desired: s.Syncer.Desired(), records: s.View().All(),
		balance: map[string]lb.Desired{}, translation: map[string]hostfirewall.Firewall{},
	}
	for _, d := range b.desired.Balancers {
		b.balance[d.Namespace] = d
	}
	for _, t := range b.desired.Firewalls {
		b.translation[t.Namespace] = t
	}
	return b
}

type worldBuilder struct {
	s           *Sources
	o           observed
	desired     plan.Output
	records     []endpoint.Record
	balance     map[string]lb.Desired
	translation map[string]hostfirewall.Firewall
	w           trace.World
}

// meshPath stands for the path of the ingress namespace on other nodes.
const meshPath = "mesh"

// self adds this node's own namespaces and networks.
func (b *worldBuilder) self() {
	name := b.s.node(b.s.NodeID)
	host := trace.Namespace{Node: name, Routes: b.o.routes, Firewall: b.translation[""], Listens: b.o.listens[""],
		Rules: b.o.rules, Unmodeled: b.s.Syncer.Unmodeled()}
	for _, link := range mapKeys(b.o.addrs) {
		sub := b.hostDevice(link).Sub
		host.Interfaces = append(host.Interfaces,
			trace.Interface{Name: link, Addrs: b.o.addrs[link], Parent: sub.Parent, Bridged: sub.Mode == "bridge"})
	}
	b.addTunnel(&host)
	b.joinMesh(&host, b.ingressNamespace())
	b.w.Namespaces = append(b.w.Namespaces, host)
	for _, n := range b.desired.Overlay.Networks {
		b.addNetwork(name, n)
	}
	for _, sb := range b.desired.Overlay.Sandboxes {
		b.addSandbox(name, sb)
	}
}

func (b *worldBuilder) ingressNamespace() string {
	for _, n := range b.desired.Overlay.Networks {
		if n.Balancer != nil {
			return n.Namespace
		}
	}
	return ""
}

// joinMesh adds the host's link to its ingress namespace, if there is one.
func (b *worldBuilder) joinMesh(host *trace.Namespace, path string) {
	for _, n := range b.desired.Overlay.Networks {
		if n.Balancer != nil && path != "" {
			host.Interfaces = append(host.Interfaces, trace.Interface{
				Name: vxlan.BalancerPort(n.ID), Addrs: n.Balancer.HostAddrs, Peer: path, HasPeer: true,
			})
		}
	}
}

// meshNamespace returns the ingress namespace of a node.
func (b *worldBuilder) meshNamespace(node, path string, n vxlan.Network, own []netip.Prefix) trace.Namespace {
	driver := lb.DriverIn(b.s.Balancer, n.Namespace)
	ns := trace.Namespace{
		Node: node, Path: path, Name: meshName, Balance: b.balance[n.Namespace],
		Balancer: driver.Name(), Tables: driver.Tables(), Listens: []trace.Listen{},
		Firewall: hostfirewall.Firewall{ClientSNAT: b.translation[n.Namespace].ClientSNAT},
		Interfaces: []trace.Interface{
			{Name: "br0", Addrs: own, Network: n.ID},
			{Name: "lb0", Addrs: n.Balancer.PeerAddrs, Peer: "", HasPeer: true},
		},
	}
	if proxy := b.desired.Proxy; proxy != nil {
		for _, at := range proxy.Listen {
			ns.Listens = append(ns.Listens, trace.Listen{Protocol: lb.TCP, Port: at.Port(), Addr: at.Addr()})
		}
	}
	for _, host := range n.Balancer.HostAddrs {
		ns.Routes = append(ns.Routes, trace.Route{Dest: defaultOf(host.Addr()), Link: "lb0", Via: host.Addr()})
	}
	for _, subnet := range n.Subnets {
		ns.Routes = append(ns.Routes, trace.Route{Dest: subnet, Link: "br0"})
	}
	return ns
}

// These are the destinations of default routes.
var (
	everywhere4 = netip.MustParsePrefix("0.0.0.0/0")
	everywhere6 = netip.MustParsePrefix("::/0")
)

// defaultOf returns the destination of a default route for the address's family.
func defaultOf(a netip.Addr) netip.Prefix {
	if a.Is4() {
		return everywhere4
	}
	return everywhere6
}

// addNetwork adds one of this node's overlay networks and its entries.
func (b *worldBuilder) addNetwork(node string, n vxlan.Network) {
	t := trace.Network{ID: n.ID, Name: b.s.network(n.ID), Node: node, VNI: n.VNI}
	if n.Underlay == "" {
		t.Port = n.Port
	}
	vteps := map[netip.Addr]string{}
	for _, r := range b.records {
		vteps[r.Value.VTEP] = b.s.node(r.Owner)
	}
	if n.Underlay != "" {
		for id, peer := range b.s.Nodes {
			vteps[wireguard.NodeAddr(peer.Number)] = b.s.node(id)
		}
	}
	for _, p := range n.Peers {
		for _, a := range p.Addrs {
			t.Peers = append(t.Peers, trace.Peer{Addr: a, MAC: p.MAC, VTEP: p.VTEP, VTEPNode: vteps[p.VTEP]})
		}
	}
	b.w.Networks = append(b.w.Networks, t)
	if n.Balancer != nil {
		mesh, direct := b.meshNamespace(node, n.Namespace, n, n.Balancer.Addrs), b.s.Syncer.Direct()
		mesh.Direct.VTEPs = direct.Nodes
		for _, p := range direct.Ports {
			mesh.Direct.Frontends = append(mesh.Direct.Frontends,
				lb.Frontend{Addr: n.Local.Unmap(), Port: p.Port, Protocol: lb.ProtocolOf(p.Protocol)})
		}
		b.w.Namespaces = append(b.w.Namespaces, mesh)
	}
}

// addSandbox adds one of this node's tasks.
func (b *worldBuilder) addSandbox(node string, sb vxlan.Sandbox) {
	driver := lb.DriverIn(b.s.Balancer, sb.Namespace)
	ns := trace.Namespace{
		Node: node, Path: sb.Namespace, Name: b.taskName(sb.ID), Balance: b.balance[sb.Namespace],
		Balancer: driver.Name(), Tables: driver.Tables(),
		Firewall: b.translation[sb.Namespace], Listens: b.o.listens[sb.Namespace],
		StandsBy: b.s.Tasks[sb.ID] != nil && b.s.Tasks[sb.ID].StandsBy(), Policy: b.policyOf(sb.ID),
		Gateway: b.gatewayOf(sb.ID),
		Holds: slices.ContainsFunc(b.records,
			func(r endpoint.Record) bool { return r.Key == sb.ID && r.Value.State == endpoint.Holding }),
	}
	if sb.SelfManaged {
		ns.Unmodeled = []string{"the container's own rules and routes (NET_ADMIN)"}
	}
	if len(ns.Policy.Inbound) > 0 {
		ref := b.s.serviceRef(sb.ID)
		ns.Service, ns.Stack = ref.Name, ref.Stack
	}
	for _, i := range sb.Interfaces {
		ns.Interfaces = append(ns.Interfaces, b.taskInterface(sb.Namespace, i))
	}
	for _, r := range sb.Routes {
		if r.Table != 0 {
			continue // used by replies only
		}
		ns.Routes = append(ns.Routes, trace.Route{Dest: r.Dst, Link: r.Interface, Via: r.Via})
	}
	b.w.Namespaces = append(b.w.Namespaces, ns)
}

func (b *worldBuilder) taskName(id string) string {
	for _, l := range b.s.Syncer.Locals() {
		if l.Task.ID == id {
			return plan.TaskName(l.Task)
		}
	}
	return id
}

// other adds another node: its tasks from their endpoint records, its forwarding entries for all other endpoints, its
// own address and its routing mesh.
func (b *worldBuilder) other(owner string) {
	node := b.s.node(owner)
	host := trace.Namespace{Node: node, Firewall: hostfirewall.Firewall{PortMappings: b.meshPorts()}}
	for _, n := range b.desired.Overlay.Networks {
		t := trace.Network{ID: n.ID, Name: b.s.network(n.ID), Node: node, VNI: n.VNI}
		for _, r := range b.records {
			for _, a := range r.Value.Attachments {
				if a.NetworkID != n.ID {
					continue
				}
				if r.Owner == owner {
					b.place(node, r, a, n)
				} else {
					for _, addr := range a.Addrs {
						t.Peers = append(t.Peers,
							trace.Peer{Addr: addr, MAC: a.MAC, VTEP: r.Value.VTEP, VTEPNode: b.s.node(r.Owner)})
					}
				}
			}
			if r.Owner == owner && len(host.Interfaces) == 0 {
				host.Interfaces = []trace.Interface{
					{Name: "underlay", Addrs: []netip.Prefix{netip.PrefixFrom(r.Value.VTEP, r.Value.VTEP.BitLen())}}}
			}
		}
		b.w.Networks = append(b.w.Networks, t)
	}
	if f := b.o.floating; f.HolderID == owner {
		host.Interfaces = append(host.Interfaces,
			trace.Interface{Name: "underlay", Addrs: []netip.Prefix{netip.PrefixFrom(f.addr, f.addr.BitLen())}})
	}
	b.joinMesh(&host, meshPath)
	b.w.Namespaces = append(b.w.Namespaces, host)
}

// place adds the namespace behind an endpoint of another node.
func (b *worldBuilder) place(node string, r endpoint.Record, a endpoint.Attachment, n vxlan.Network) {
	var own []netip.Prefix
	for _, addr := range a.Addrs {
		own = append(own, netip.PrefixFrom(addr, subnetBits(n, addr)))
	}
	if r.Key == endpoint.NodeKey {
		if n.Balancer != nil {
			b.w.Namespaces = append(b.w.Namespaces, b.meshNamespace(node, meshPath, n, own))
		}
		return
	}
	b.w.Namespaces = append(b.w.Namespaces, trace.Namespace{
		Node: node, Path: r.Key + "/" + n.ID, Name: r.Value.TaskName, PolicyUnknown: b.s.isProtected(r, n.ID),
		Interfaces: []trace.Interface{{Name: "eth0", Addrs: own, Network: n.ID}},
	})
}

func subnetBits(n vxlan.Network, a netip.Addr) int {
	for _, s := range n.Subnets {
		if s.Contains(a) {
			return s.Bits()
		}
	}
	return a.BitLen()
}

// meshPorts returns the host's forwards into the ingress namespace, which are the same on every node.
func (b *worldBuilder) meshPorts() []hostfirewall.PortMapping {
	var out []hostfirewall.PortMapping
	for _, f := range b.translation[""].PortMappings {
		for _, n := range b.desired.Overlay.Networks {
			if n.Balancer != nil &&
				slices.ContainsFunc(n.Balancer.PeerAddrs,
					func(p netip.Prefix) bool { return p.Addr() == f.To.Addr() }) {
				out = append(out, f)
			}
		}
	}
	slices.SortFunc(out, func(x, y hostfirewall.PortMapping) int { return cmp.Compare(x.Port, y.Port) })
	return out
}
