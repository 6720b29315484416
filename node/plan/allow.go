package plan

import (
	"cmp"
	"net"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
	"shoal/overlay/endpoint"
	"shoal/overlay/vxlan"
)

// networkPeers contains the clients on one network. It is built only for a network with a protected local task, and is
// discarded when a service or an endpoint on that network changes.
type networkPeers struct {
	// byService and byStack contain sorted addresses. Standalone containers have the service ID "".
	byService, byStack map[string][]netip.Addr
	// oneOffs contains the addresses of one-off jobs by the service that they represent, which may not exist yet.
	oneOffs map[labels.ServiceRef][]netip.Addr
	// incomplete is set if a starting task belongs to a service that the managers have not sent yet.
	incomplete bool
}

// addPolicies adds the policy of each protected or restricted task to the output.
func (c *compiler) addPolicies(out *Output) {
	tasks := out.Balancers[len(out.Balancers)-len(c.in.Local):]
	c.allowLists = allowLists{current: map[listKey]*allowList{}, previous: c.allowLists.current}
	for i, l := range c.in.Local {
		if task := c.taskPolicy(l, c.local.Overlay.Sandboxes[i]); task.Egress != nil || len(task.Inbound) > 0 {
			out.Policies = append(out.Policies, task)
			tasks[i].TrackUDP = len(task.Inbound) > 0
		}
	}
	for _, task := range out.Policies {
		for _, f := range task.Inbound {
			l := c.lists[f.NetworkID]
			if l != nil && l.policy != nil && l.policy.incomplete && !slices.Contains(out.AwaitServices, f.NetworkID) {
				out.AwaitServices = append(out.AwaitServices, f.NetworkID)
			}
		}
	}
	if slices.ContainsFunc(out.Policies, func(t netpolicy.Task) bool { return t.Egress != nil }) {
		out.NodePrefixes = nodePrefixes(c.in.Self, c.in.Nodes, c.floatingAddrs())
	}
}

// ownerOf returns the service whose labels apply to a task. The task's own copy of the labels is the last resort,
// because a change of labels replaces no task.
func (c *compiler) ownerOf(t *api.Task) *api.Service {
	if s := cmp.Or(c.services[t.ServiceID], c.in.RemovedServices[t.ServiceID]); s != nil {
		return s
	}
	s := &api.Service{}
	s.ID, s.Spec.Name, s.Spec.Labels = t.ServiceID, t.ServiceName, t.ServiceLabels
	return s
}

func (c *compiler) taskPolicy(l Local, sandbox vxlan.Sandbox) netpolicy.Task {
	task := netpolicy.Task{ID: l.Task.ID, Namespace: l.Namespace}
	if l.Task.Standalone() {
		return task
	}
	s := c.ownerOf(l.Task)
	for _, iface := range sandbox.Interfaces {
		if iface.LAN != "" { // only an outdated task, because the managers reject a policy for such a service
			continue
		}
		filter := netpolicy.Filter{
			Interface: iface.Name, NetworkID: iface.NetworkID, MAC: iface.MAC, Addrs: iface.Addrs}
		n := c.networks[iface.NetworkID]
		if iface.NetworkID == "" {
			task.Egress = egressFilter(filter, c.allowLists.get(listKey{labels.AllowTo, s, nil}))
		}
		list := c.allowLists.get(listKey{labels.AllowFrom, s, n})
		if list == nil {
			continue
		}
		filter.Watch, filter.Inherited, filter.Label = list.Watch, list.Inherited, list.description
		if n != nil && !n.Spec.Ingress {
			filter.Rules = c.overlayRules(s, list, n, l.Task)
		} else {
			filter.Rules = c.publishedRules(s, list, l.Task, n != nil)
		}
		task.Inbound = append(task.Inbound, filter)
	}
	return task
}

// egressFilter completes the filter of the gateway interface. It returns nil without a list.
func egressFilter(f netpolicy.Filter, list *allowList) *netpolicy.Filter {
	if list == nil {
		return nil
	}
	f.Watch, f.Label, f.Rules = list.Watch, list.description, list.rules
	if mac, err := net.ParseMAC(f.MAC); err == nil { // the task can reach the host from this address too
		f.Addrs = append(slices.Clip(f.Addrs), netip.PrefixFrom(linkLocal(mac), 64))
	}
	return &f
}

// SameServiceEntry describes the rule that lets the tasks of a service reach each other.
const SameServiceEntry = "tasks of the same service"

// overlayRules returns the rules for the clients of a service on an overlay network.
func (c *compiler) overlayRules(s *api.Service, list *allowList, n *api.Network, t *api.Task) []netpolicy.Rule {
	peers, owner := c.peersOn(n.ID), s.Ref()
	rules := append(make([]netpolicy.Rule, 0, 1+len(list.rules)), netpolicy.Rule{
		Entry: SameServiceEntry, Kind: netpolicy.Listed, Peer: SameServiceEntry,
		Addrs: peers.withOneOffs(peers.byService[s.ID], func(ref labels.ServiceRef) bool { return ref == owner })})
	for i, e := range list.Entries {
		r := list.rules[i]
		switch e.Kind {
		case labels.PeerPrefix, labels.PeerName:
			continue
		case labels.PeerAny:
		case labels.PeerContainers:
			r.Addrs = peers.byService[""]
		case labels.PeerOwnStack:
			r.Addrs = peers.byStack[owner.Stack]
		case labels.PeerStack:
			r.Addrs = peers.byStack[e.Stack]
		case labels.PeerService:
			if client := c.serviceNamed(e, owner, t); client != nil {
				r.Addrs = peers.byService[client.ID]
			}
			r.Addrs = peers.withOneOffs(r.Addrs, func(ref labels.ServiceRef) bool {
				return e.Selects(owner, ref, func(sibling labels.ServiceRef) bool {
					return sibling == ref || c.servicesByName[sibling.Name] != nil
				})
			})
		}
		rules = append(rules, r)
	}
	return rules
}

// withOneOffs adds the addresses of the selected one-off jobs to a sorted list, which it does not modify.
func (p *networkPeers) withOneOffs(addrs []netip.Addr, selects func(labels.ServiceRef) bool) []netip.Addr {
	for ref, more := range p.oneOffs {
		if selects(ref) {
			addrs = slices.Concat(addrs, more)
			slices.SortFunc(addrs, netip.Addr.Compare)
			addrs = slices.Compact(addrs)
		}
	}
	return addrs
}

// serviceNamed returns the service that an entry names, or nil. The meaning of a short name depends only on the
// services that share a network with the task. Every node of the task's service knows those, so all nodes agree.
func (c *compiler) serviceNamed(e labels.AllowEntry, owner labels.ServiceRef, t *api.Task) *api.Service {
	sharesNetwork := func(ref labels.ServiceRef) bool {
		s := c.servicesByName[ref.Name]
		return s != nil && s.Ref() == ref && slices.ContainsFunc(t.NetworksAttachments,
			func(a swarm.NetworkAttachment) bool {
				_, attached := c.aliases[serviceOnNetwork{s.ID, a.Network.ID}]
				return attached
			})
	}
	for _, name := range []string{cmp.Or(e.Stack, owner.Stack) + "_" + e.Name, e.Name} {
		if s := c.servicesByName[name]; s != nil && e.Selects(owner, s.Ref(), sharesNetwork) {
			return s
		}
	}
	return nil
}

// peersOn includes tasks in every state, and the tasks of failed nodes, which may have lost only their daemon.
func (c *compiler) peersOn(networkID string) *networkPeers {
	l := c.lists[networkID]
	if l.policy != nil {
		return l.policy
	}
	l.policy = &networkPeers{byService: map[string][]netip.Addr{}, byStack: map[string][]netip.Addr{},
		oneOffs: map[labels.ServiceRef][]netip.Addr{}}
	for at, claim := range c.claims {
		r := claim.holder
		if at.networkID != networkID || r.Key == endpoint.NodeKey {
			continue
		}
		id := r.Value.ServiceID
		l.policy.byService[id] = append(l.policy.byService[id], at.addr)
		// A failed node can keep the record of a removed service for a long time.
		if !r.Value.State.IsBackend() && id != "" && c.services[id] == nil && !c.in.FailedNodes[r.Owner] &&
			!c.deadNodes[r.Owner] {
			l.policy.incomplete = true
		}
	}
	for id, addrs := range l.policy.byService {
		slices.SortFunc(addrs, netip.Addr.Compare)
		// A record cannot claim a name or a stack. Both come from the managers.
		if s := c.services[id]; s != nil && s.Ref().Stack != "" {
			l.policy.byStack[s.Ref().Stack] = append(l.policy.byStack[s.Ref().Stack], addrs...)
			if labels.IsOneOff(s.Spec.Labels) {
				l.policy.oneOffs[s.Ref()] = append(l.policy.oneOffs[s.Ref()], addrs...)
			}
		}
	}
	for _, addrs := range l.policy.byStack {
		slices.SortFunc(addrs, netip.Addr.Compare)
	}
	return l.policy
}

// publishedRules returns the rules for the interface on the ingress network, or else for the interface on the gateway
// bridge. Only the clients of published ports and the HTTP proxy may use these interfaces.
func (c *compiler) publishedRules(s *api.Service, list *allowList, t *api.Task, ingress bool) (
	rules []netpolicy.Rule,
) {
	// SNAT gives these source addresses to clients whose own address is unknown to the task.
	masqueraded := []netip.Prefix{c.in.Self.Gateway().Masked(), gatewayPrefix6.Masked()}
	if ingress {
		masqueraded = []netip.Prefix{balancerPrefix, balancerPrefix6}
		rules = proxyRules(c.settings(s).HTTP.Ports())
	}
	published := targetPorts(slices.Concat(s.Endpoint.Ports, t.Ports), !ingress)
	if !list.RestrictsPublishedPorts() {
		for _, ports := range published {
			rules = append(rules, netpolicy.Rule{Entry: "published port", Kind: netpolicy.Any, Ports: ports})
		}
	}
	for i, e := range list.Entries {
		if e.Kind != labels.PeerAny && e.Kind != labels.PeerPrefix {
			continue
		}
		r := list.rules[i]
		for _, prefix := range masqueraded {
			if e.Prefix.Bits() > 0 && e.Prefix.Overlaps(prefix) {
				r.Except = append(r.Except, prefix)
			}
		}
		for _, ports := range published {
			if common, covers := r.Intersect(ports); covers {
				narrowed := r
				narrowed.Ports = common
				rules = append(rules, narrowed)
			}
		}
	}
	return rules
}

func proxyRules(ports []uint16) (rules []netpolicy.Rule) {
	for _, port := range ports {
		for _, prefix := range []netip.Prefix{balancerPrefix, balancerPrefix6} {
			rules = append(rules, netpolicy.Rule{Entry: ProxyName, Kind: netpolicy.InPrefix, Prefix: prefix,
				Ports: netpolicy.Ports{Protocol: lb.TCP, First: port, Last: port}})
		}
	}
	return rules
}

// targetPorts returns the target ports of the host-mode ports, or else of the routing mesh. It merges consecutive
// ports, so that a published range needs one rule.
func targetPorts(ports []swarm.PortConfig, hostMode bool) (out []netpolicy.Ports) {
	slices.SortFunc(ports, func(a, b swarm.PortConfig) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.TargetPort, b.TargetPort))
	})
	for _, p := range ports {
		protocol, port, last := lb.Protocol(api.WithPortDefaults(p).Protocol), uint16(p.TargetPort), len(out)-1
		switch {
		case api.InHostMode(p) != hostMode || port == 0:
		case last >= 0 && out[last].Protocol == protocol && port >= out[last].First && port-1 <= out[last].Last:
			out[last].Last = max(port, out[last].Last)
		default:
			out = append(out, netpolicy.Ports{Protocol: protocol, First: port, Last: port})
		}
	}
	return out
}

// internalPrefix6 contains the IPv6 addresses of the gateway bridge and the routing mesh.
var internalPrefix6 = netip.MustParsePrefix("fd53:686f:616c::/48")

// nodePrefixes returns Output.NodePrefixes.
func nodePrefixes(self Self, nodes []*api.Node, floating []netip.Addr) []netip.Prefix {
	out := []netip.Prefix{self.Gateway().Masked(), internalPrefix6}
	add := func(addrs ...netip.Addr) {
		for _, addr := range addrs {
			if addr = addr.Unmap(); addr.IsValid() && !addr.IsLinkLocalUnicast() {
				out = append(out, netip.PrefixFrom(addr, addr.BitLen()))
			}
		}
	}
	add(floating...)
	for _, addrs := range self.Addrs {
		add(addrs...)
	}
	for _, n := range nodes {
		advertised, _ := netip.ParseAddr(n.Status.Addr) // empty until the node has connected
		add(advertised, n.DataPathAddr)
		if n.Tunneled && n.DataPathAddr.IsValid() {
			out = append(out, tunnelSubnet(n.DataPathAddr))
			add(n.TunnelIdentity.Addrs...)
		}
	}
	slices.SortFunc(out, netip.Prefix.Compare)
	return slices.Compact(out)
}
