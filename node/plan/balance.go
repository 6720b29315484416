package plan

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dns/resolvconf"
	"shoal/overlay/vxlan"
)

// meshPort is a port that a service publishes through the routing mesh.
type meshPort struct {
	service *api.Service
	port    swarm.PortConfig
}

// findMeshPorts lists the ports of the routing mesh, sorted by service name.
func (c *compiler) findMeshPorts() []meshPort {
	var out []meshPort
	for _, s := range slices.SortedFunc(maps.Values(c.publishing), func(a, b *api.Service) int {
		return cmp.Or(cmp.Compare(a.Spec.Name, b.Spec.Name), cmp.Compare(a.ID, b.ID))
	}) {
		for _, p := range c.meshPortsOf(s) {
			out = append(out, meshPort{s, p})
		}
	}
	return out
}

func (c *compiler) meshPortsOf(s *api.Service) (out []swarm.PortConfig) {
	for _, p := range s.Endpoint.Ports {
		if !api.InHostMode(p) && c.mayPublish(p) {
			out = append(out, p)
		}
	}
	return out
}

// mayPublish reports whether a published port may lead to tasks. It must have a number, and must not be a port that
// the nodes use among themselves. Managers refuse such ports, but those of earlier versions did not.
func (c *compiler) mayPublish(p swarm.PortConfig) bool {
	return p.PublishedPort != 0 && !slices.ContainsFunc(c.reserved, func(r api.ReservedPort) bool {
		return r.Port == p.PublishedPort && r.Protocol == p.Protocol
	})
}

// taskBalancers returns the balancer of each local task, without its services.
func (c *compiler) taskBalancers() (out []lb.Desired) {
	for _, l := range c.in.Local {
		d := lb.Desired{Namespace: l.Namespace, FromSockets: !MayRoute(l.Task), Untracked: c.untracked(l)}
		if !d.Untracked {
			d.TrackedLink, d.TrackedUDPLink = c.meshLinks(l)
		}
		out = append(out, d)
	}
	return out
}

// untracked reports whether the task's namespace does without connection tracking. Ports of the routing mesh other than
// TCP need it: a task has no socket for each of their clients, and their packets may come in fragments.
func (c *compiler) untracked(l Local) bool {
	if !c.in.Self.Untracked || c.in.Self.RequiresSNAT || l.Tracked || l.SelfManaged || MayRoute(l.Task) {
		return false
	}
	onIngress := func(a swarm.NetworkAttachment) bool {
		return a.Network.Spec.Ingress || c.ingress != nil && a.Network.ID == c.ingress.ID
	}
	if c.in.Self.TrackedReturnPath && slices.ContainsFunc(l.Task.NetworksAttachments, onIngress) {
		return false
	}
	needsTracking := func(p swarm.PortConfig) bool {
		return !api.InHostMode(p) && lb.Protocol(p.Protocol) != lb.TCP
	}
	s := c.services[l.Task.ServiceID]
	return !slices.ContainsFunc(l.Task.Ports, needsTracking) &&
		(s == nil || !slices.ContainsFunc(s.Endpoint.Ports, needsTracking))
}

// MayRoute reports whether the task's programs may set up links, routes and packet filter rules. Then others may send
// through its namespace, such as the clients of a VPN or nested containers, and its rules may need connection tracking.
func MayRoute(t *api.Task) bool {
	c := t.Spec.ContainerSpec
	return c != nil && slices.ContainsFunc(c.CapabilityAdd, func(name string) bool {
		name = strings.TrimPrefix(strings.ToUpper(name), "CAP_")
		return name == "NET_ADMIN" || name == "ALL"
	})
}

// virtualIPsFor returns what a task's balancer spreads: the virtual IPs of its networks. Tasks on the same networks
// share one list.
func (c *compiler) virtualIPsFor(t *api.Task) []*lb.Service {
	var lists [][]*lb.Service
	networks := ""
	for _, a := range t.NetworksAttachments {
		l := c.lists[a.Network.ID]
		if l != nil && len(l.balanced) > 0 && c.networks[a.Network.ID] != c.ingress {
			lists, networks = append(lists, l.balanced), networks+a.Network.ID+" "
		}
	}
	switch len(lists) {
	case 0:
		return nil
	case 1:
		return lists[0]
	}
	if c.joined[networks] == nil {
		joined := lists[0]
		for _, list := range lists[1:] {
			joined = mergeSorted(joined, list, compareFrontends)
		}
		c.joined[networks] = joined
	}
	return c.joined[networks]
}

// mergeSorted returns a new sorted list with the items of two sorted lists. It runs for every change of a backend, so
// it only searches the longer list, and does not compare each of its items.
func mergeSorted[T any](long, short []T, compare func(a, b T) int) []T {
	if len(long) < len(short) {
		long, short = short, long
	}
	out := make([]T, 0, len(long)+len(short))
	for _, item := range short {
		i, _ := slices.BinarySearchFunc(long, item, compare)
		out, long = append(append(out, long[:i]...), item), long[i:]
	}
	return append(out, long...)
}

func compareFrontends(a, b *lb.Service) int { return a.Frontend.Compare(b.Frontend) }

// isLent reports whether a service's address belongs to its task instead of a load balancer. While scaling replaces the
// tasks, the address is balanced exactly if only tasks with other addresses run.
func (c *compiler) isLent(n *api.Network, s *api.Service, addr netip.Addr) bool {
	at := serviceOnNetwork{s.ID, n.ID}
	has := func(e endpointAt) bool { return slices.Contains(e.attachment.Addrs, addr) }
	return n.VNI == 0 || slices.ContainsFunc(c.endpoints[at], has) || slices.ContainsFunc(c.starting[at], has) ||
		slices.ContainsFunc(c.kept[at], has) || len(c.endpoints[at]) == 0 && s.LendsAddrs(&n.Network)
}

// balancedOn returns the frontends by which clients reach a service on a network, with their backends: its virtual IPs,
// or on the ingress network its published ports, once for each of meshFrontends.
func (c *compiler) balancedOn(n *api.Network, s *api.Service) (out []*lb.Service) {
	if n != c.ingress {
		for _, v := range s.Endpoint.VirtualIPs {
			if v.NetworkID == n.ID && v.Addr.IsValid() && !c.isLent(n, s, v.Addr.Addr()) {
				vip := c.balanced(s, lb.Frontend{Addr: v.Addr.Addr()}, n.ID, 0)
				vip.Backends = append(vip.Backends, c.namesakes(s, vip.Addr, n.ID)...)
				out = append(out, vip)
			}
		}
		return out
	}
	for _, p := range c.meshPortsOf(s) {
		for _, f := range c.meshFrontends(meshPort{s, p}) {
			at := lb.Frontend{Addr: f.addr, Port: uint16(p.PublishedPort), Protocol: lb.Protocol(p.Protocol)}
			port := c.balanced(s, at, n.ID, uint16(p.TargetPort))
			port.Masquerade = c.settings(s).SNAT
			out = append(out, port)
		}
	}
	return out
}

// mesh6 reports whether this node accepts IPv6 connections to published ports.
func (c *compiler) mesh6() bool { return hasIPv6(c.ingress) && c.in.Self.routesIPv6() }

// meshPeers returns the addresses of the ingress namespace to which the host sends published ports, one for each
// address family of the mesh.
func (c *compiler) meshPeers() (out []netip.Addr) {
	if hasIPv4(c.ingress) {
		out = append(out, meshPeer.Addr())
	}
	if c.mesh6() {
		out = append(out, meshPeer6.Addr())
	}
	return out
}

// masqueradeFrom lists the client addresses that are masqueraded on published ports, because the same address means
// somebody else in the task's namespace or on the way back. It lists all addresses while some node's tasks cannot
// reply through the entry node.
func (c *compiler) masqueradeFrom() []netip.Prefix {
	if c.in.Self.RequiresSNAT || c.snatNodes > 0 {
		return []netip.Prefix{defaultRoute4, defaultRoute6}
	}
	gateway := c.in.Self.Gateway().Masked()
	if GatewayPrefix.Contains(gateway.Addr()) && gateway.Bits() > GatewayPrefix.Bits() {
		gateway = GatewayPrefix.Masked() // other nodes may use the rest of it
	}
	out := append(c.directSources(), meshHost.Masked(), gateway)
	if c.mesh6() {
		out = append(out, meshHost6.Masked(), gatewayPrefix6.Masked())
	}
	slices.SortFunc(out, netip.Prefix.Compare)
	return slices.Compact(out)
}

// directSources lists the sources to which a task replies directly on the ingress network.
func (c *compiler) directSources() []netip.Prefix {
	out := []netip.Prefix{balancerPrefix}
	if hasIPv6(c.ingress) {
		out = append(out, balancerPrefix6)
	}
	for _, s := range subnets(c.ingress) {
		out = append(out, s.Masked())
	}
	slices.SortFunc(out, netip.Prefix.Compare)
	return out
}

// returnPath returns how a task replies to clients whose addresses were not masqueraded. It is nil for a task without
// an interface on the ingress network.
func (c *compiler) returnPath(l Local) *hostfirewall.ReturnPath {
	if c.in.Self.RequiresSNAT {
		return nil
	}
	if link := c.meshLink(l); link != "" {
		r := &hostfirewall.ReturnPath{Interface: link, NeighborPrefix: balancerMAC, DirectSources: c.directSources()}
		for _, p := range c.defaultSources(l) {
			r.UDPSources = append(r.UDPSources, p.Addr())
		}
		return r
	}
	return nil
}

// meshLink returns the name of the task's interface on the ingress network, "" if it has none.
func (c *compiler) meshLink(l Local) string {
	if c.ingress == nil {
		return ""
	}
	for _, iface := range c.sandbox(l).Interfaces {
		if iface.NetworkID == c.ingress.ID {
			return iface.Name
		}
	}
	return ""
}

// meshLinks returns the name of the task's interface on the ingress network, and that by which its routes lead to the
// outside: the kernel chooses it for answers of UDP before return paths correct that. Both are "" if the task has no
// interface on the ingress network, and the second one if it has no other way to the outside.
func (c *compiler) meshLinks(l Local) (mesh, answers string) {
	if mesh = c.meshLink(l); mesh == "" {
		return "", ""
	}
	for _, r := range c.sandbox(l).Routes {
		if (r.Dst == defaultRoute4 || r.Dst == defaultRoute6) && r.Interface != mesh {
			answers = r.Interface
		}
	}
	return mesh, answers
}

// balanced returns the frontend with the service's tasks on the network as backends. Those of a silent node drain until
// the managers give it up: it may only be shoald that is away there. While a preferred node has a usable task,
// the tasks of other nodes drain.
func (c *compiler) balanced(s *api.Service, at lb.Frontend, networkID string, port uint16) *lb.Service {
	p, endpoints := c.settings(s), c.endpoints[serviceOnNetwork{s.ID, networkID}]
	out := &lb.Service{Frontend: at, Name: s.Spec.Name, Algorithm: lb.Algorithm(p.Algorithm), Sticky: p.Sticky}
	near := c.hasPreferred(&p, endpoints)
	out.Backends = slices.Grow(out.Backends, len(endpoints))
	for _, r := range endpoints {
		if addr := r.addrLike(at.Addr); addr.IsValid() {
			out.Backends = append(out.Backends, lb.Backend{Addr: addr, Port: port, Weight: c.weight(p, r.Owner),
				Task: r.Value.TaskName, Draining: r.draining || near && !c.isPreferred(&p, r.Owner)})
		}
	}
	for _, r := range c.kept[serviceOnNetwork{s.ID, networkID}] {
		if addr := r.addrLike(at.Addr); addr.IsValid() {
			out.Backends = append(out.Backends, lb.Backend{
				Addr: addr, Port: port, Weight: c.weight(p, r.Owner), Task: r.Value.TaskName, Draining: true,
			})
		}
	}
	out.Backends = append(out.Backends, c.holdingBackends(s, at, networkID, port)...)
	return out
}

const dnsPort = 53

// firewalls returns the firewalls of the host, of every local task and of every network in use.
func (c *compiler) firewalls() []hostfirewall.Firewall {
	ports := c.bridgePorts()
	out := []hostfirewall.Firewall{c.hostFirewall()}
	out[0].BridgePorts = ports[""]
	for _, l := range c.in.Local {
		// Tasks use the ingress network for clients from outside, not to reach each other.
		t := hostfirewall.Firewall{Namespace: l.Namespace, ReplyOnlyLink: c.meshLink(l), Untracked: c.untracked(l)}
		if !t.Untracked {
			t.ReturnPath = c.returnPath(l)
		}
		if l.DNSPort != 0 {
			for _, proto := range []lb.Protocol{lb.TCP, lb.UDP} {
				t.Redirects = append(t.Redirects, hostfirewall.Redirect{
					Protocol: proto,
					From:     netip.AddrPortFrom(resolvconf.NameServer, dnsPort),
					To:       netip.AddrPortFrom(resolvconf.NameServer, l.DNSPort),
				})
			}
		}
		out = append(out, t)
	}
	for _, n := range c.usedOverlays() {
		path := c.in.Self.NamespacePath(n.ID)
		t := hostfirewall.Firewall{Namespace: path, BridgePorts: ports[path]}
		if n == c.ingress {
			t.EntryPrefix, t.ClientSNAT = balancerMAC, c.meshSNAT()
			t.MeshFilter = &hostfirewall.MeshFilter{Bridge: vxlan.BridgeName, Frontends: c.meshPeers(),
				FloatingFrontends: c.floatingFrontendPrefixes()}
		}
		out = append(out, t)
	}
	return out
}

// meshPortMappings forwards the ports of the routing mesh to their frontends.
func (c *compiler) meshPortMappings() (out []hostfirewall.PortMapping) {
	for _, p := range c.meshPorts {
		number := uint16(p.port.PublishedPort)
		for _, f := range c.meshFrontends(p) {
			m := hostfirewall.PortMapping{Protocol: lb.Protocol(p.port.Protocol), Port: number, ListenAddr: f.floating,
				To: netip.AddrPortFrom(f.addr, number), Name: p.service.Spec.Name}
			if f.floating.IsValid() {
				out = append(out, m)
			} else {
				out = append(out, c.forwardPerAddr(c.settings(p.service), p.port, m)...)
			}
		}
	}
	return out
}

// ForwardsToIngress reports whether a port mapping of the host belongs to the routing mesh or to the HTTP proxy.
func ForwardsToIngress(m hostfirewall.PortMapping) bool {
	to := m.To.Addr()
	return to == meshPeer.Addr() || to == meshPeer6.Addr() || FrontendVRID(to) != 0
}

func (c *compiler) hostFirewall() hostfirewall.Firewall {
	t := hostfirewall.Firewall{PortMappings: c.meshPortMappings()}
	t.PortMappings, t.LoopbackSNAT = append(t.PortMappings, c.proxyPortMappings()...), c.proxyLoopbackSNAT()
	gateway, taken := false, mappedPorts(t.PortMappings)
	for _, l := range c.in.Local {
		if !l.Gateway.IsValid() {
			continue
		}
		gateway = true
		for _, p := range l.Task.Ports {
			if l.Live && api.InHostMode(p) && c.mayPublish(p) {
				for _, m := range c.hostPortForwards(l, p) {
					if !taken[m.Key()] { // by the routing mesh or by another task
						taken[m.Key()] = true
						t.PortMappings = append(t.PortMappings, m)
					}
				}
			}
		}
	}
	if gateway {
		t.Masquerade = []hostfirewall.Egress{{Source: c.in.Self.Gateway().Masked(), Bridge: GatewayBridge}}
	}
	if gateway && c.in.Self.routesIPv6() {
		t.Masquerade = append(t.Masquerade, hostfirewall.Egress{Source: gatewayPrefix6.Masked(), Bridge: GatewayBridge})
	}
	c.protectOverlay(&t)
	c.addBridgeRules(&t)
	return t
}

// hostPortForwards forwards a port of the host to a task, once for each address family that both have.
func (c *compiler) hostPortForwards(l Local, p swarm.PortConfig) (out []hostfirewall.PortMapping) {
	settings, _ := labels.Parse(l.Task.ServiceLabels)
	for _, gateway := range c.gateways(l) {
		out = append(out, c.forwardPerAddr(settings, p, hostfirewall.PortMapping{
			Protocol: lb.Protocol(p.Protocol), Port: uint16(p.PublishedPort),
			To:   netip.AddrPortFrom(gateway.Addr(), uint16(p.TargetPort)),
			Name: TaskName(l.Task),
		})...)
	}
	return out
}

// TaskName returns the task's name without its id: web.3, or web.<node> for a global service. For a container outside
// services it is the container's own name.
func TaskName(t *api.Task) string {
	if t.Standalone() {
		return t.Name
	}
	if t.Slot == 0 {
		return t.ServiceName + "." + t.NodeID
	}
	return t.ServiceName + "." + strconv.Itoa(t.Slot)
}
