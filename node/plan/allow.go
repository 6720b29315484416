package plan

import (
	"cmp"
	"fmt"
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

// networkPeers contains what the inbound rules on one network are compiled from. It is built only for a network with a
// protected local task, and is discarded when a service or an endpoint on that network changes.
type networkPeers struct {
	// addrs contains the addresses of the tasks by service ID. Standalone containers have the ID "".
	addrs map[string][]netip.Addr
	rules map[rulesKey][]netpolicy.Rule
	// incomplete is set if a starting task belongs to a service that the managers have not sent yet.
	incomplete bool
}

// rulesKey identifies the tasks that share their rules on a network. A short name depends on the task's networks.
type rulesKey struct{ serviceID, networkIDs string }

// addPolicies adds the policy of each protected or restricted task to the output.
func (c *compiler) addPolicies(out *Output) {
	tasks := out.Balancers[len(out.Balancers)-len(c.in.Local):]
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
		out.NodePrefixes = nodePrefixes(c.in.Self, c.in.Nodes)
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
	if l.Task.Serviceless() {
		return task
	}
	s := c.ownerOf(l.Task)
	for _, iface := range sandbox.Interfaces {
		filter := netpolicy.Filter{
			Interface: iface.Name, NetworkID: iface.NetworkID, MAC: iface.MAC, Addrs: iface.Addrs}
		n := c.networks[iface.NetworkID]
		isOverlay := n != nil && !n.Spec.Ingress
		var defaults map[string]string
		if isOverlay {
			defaults = n.Spec.Labels
		}
		if p := labels.EgressPolicy(s.Spec.Labels); p != nil && iface.NetworkID == "" {
			task.Egress = egressFilter(filter, s, p)
		}
		p := labels.InboundPolicy(s.Spec.Labels, defaults)
		if p == nil {
			continue
		}
		filter.Watch, filter.Inherited, filter.Label = p.Watch, p.Inherited, describeLabel(labels.AllowFrom, p, s, n)
		if isOverlay {
			filter.Rules = c.overlayRules(s, p, n, l.Task)
		} else {
			filter.Rules = c.publishedRules(s, p, l.Task, n != nil)
		}
		task.Inbound = append(task.Inbound, filter)
	}
	return task
}

// describeLabel returns the label that a policy comes from, for users.
func describeLabel(label string, p *labels.AllowPolicy, s *api.Service, n *api.Network) string {
	owner := "service " + s.Spec.Name
	if p.Inherited {
		owner = "network " + n.Spec.Name
	}
	switch {
	case p.Invalid:
		return fmt.Sprintf("the invalid label %s of %s", label, owner)
	case p.Implied:
		return fmt.Sprintf("%s=%s of %s", labels.AllowMode, labels.ModeWatch, owner)
	}
	return fmt.Sprintf("%s=%q of %s", label, labels.FormatAllowList(p.Entries), owner)
}

// ruleFor returns the rule of an entry. The caller adds the addresses of a Listed rule.
func ruleFor(e labels.AllowEntry) netpolicy.Rule {
	r := netpolicy.Rule{Entry: e.String(), Kind: netpolicy.Listed, Peer: e.Peer(),
		Ports: netpolicy.Ports{Protocol: lb.Protocol(e.Protocol), First: e.First, Last: e.Last}}
	switch e.Kind {
	case labels.PeerAny:
		r.Kind = netpolicy.Any
	case labels.PeerPrefix:
		r.Kind, r.Prefix = netpolicy.InPrefix, e.Prefix
	case labels.PeerName:
		r.Kind = netpolicy.Resolved
	case labels.PeerContainers, labels.PeerOwnStack, labels.PeerStack, labels.PeerService:
	}
	return r
}

func egressFilter(f netpolicy.Filter, s *api.Service, p *labels.AllowPolicy) *netpolicy.Filter {
	f.Watch, f.Label = p.Watch, describeLabel(labels.AllowTo, p, s, nil)
	if mac, err := net.ParseMAC(f.MAC); err == nil { // the task can reach the host from this address too
		f.Addrs = append(slices.Clip(f.Addrs), netip.PrefixFrom(linkLocal(mac), 64))
	}
	for _, e := range p.Entries {
		f.Rules = append(f.Rules, ruleFor(e))
	}
	return &f
}

// SameServiceEntry describes the rule that lets the tasks of a service reach each other.
const SameServiceEntry = "tasks of the same service"

// overlayRules returns the rules for the clients of a service on an overlay network.
func (c *compiler) overlayRules(s *api.Service, p *labels.AllowPolicy, n *api.Network, t *api.Task) []netpolicy.Rule {
	peers, key := c.peersOn(n.ID), rulesKey{serviceID: s.ID}
	for _, a := range t.NetworksAttachments {
		key.networkIDs += a.Network.ID + " "
	}
	if rules, known := peers.rules[key]; known {
		return rules
	}
	rules := []netpolicy.Rule{
		{Entry: SameServiceEntry, Kind: netpolicy.Listed, Peer: SameServiceEntry, Addrs: peers.addrs[s.ID]}}
	owner, exists := s.Ref(), c.servicesBeside(t)
	for _, e := range p.Entries {
		r := ruleFor(e)
		switch {
		case e.Kind == labels.PeerPrefix:
			continue
		case e.Kind == labels.PeerContainers:
			r.Addrs = peers.addrs[""]
		case e.Kind != labels.PeerAny:
			for id, addrs := range peers.addrs {
				// A record cannot claim a name or a stack. Both come from the managers.
				if client := c.services[id]; client != nil && e.Selects(owner, client.Ref(), exists) {
					r.Addrs = append(r.Addrs, addrs...)
				}
			}
			slices.SortFunc(r.Addrs, netip.Addr.Compare)
		}
		rules = append(rules, r)
	}
	if c.services[s.ID] != nil { // only a change of an existing service discards the cache
		peers.rules[key] = rules
	}
	return rules
}

// servicesBeside returns a function that reports whether a service shares a network with the task. Every node of the
// task's service knows those services, so all of them resolve a short name in the same way.
func (c *compiler) servicesBeside(t *api.Task) func(labels.ServiceRef) bool {
	known := map[labels.ServiceRef]bool{}
	return func(ref labels.ServiceRef) bool {
		if found, asked := known[ref]; asked {
			return found
		}
		known[ref] = false
		for _, s := range c.services {
			for _, a := range t.NetworksAttachments {
				if _, attached := c.aliases[serviceOnNetwork{s.ID, a.Network.ID}]; attached && s.Ref() == ref {
					known[ref] = true
				}
			}
		}
		return known[ref]
	}
}

// peersOn includes tasks in every state, and the tasks of failed nodes, which may have lost only their daemon.
func (c *compiler) peersOn(networkID string) *networkPeers {
	l := c.lists[networkID]
	if l.policy != nil {
		return l.policy
	}
	l.policy = &networkPeers{addrs: map[string][]netip.Addr{}, rules: map[rulesKey][]netpolicy.Rule{}}
	for at, claim := range c.claims {
		r := claim.holder
		if at.networkID != networkID || r.Key == endpoint.NodeKey {
			continue
		}
		id := r.Value.ServiceID
		l.policy.addrs[id] = append(l.policy.addrs[id], at.addr)
		// A failed node can keep the record of a removed service for a long time.
		if r.Value.State == endpoint.Starting && id != "" && c.services[id] == nil && !c.in.FailedNodes[r.Owner] &&
			!c.deadNodes[r.Owner] {
			l.policy.incomplete = true
		}
	}
	for _, addrs := range l.policy.addrs {
		slices.SortFunc(addrs, netip.Addr.Compare)
	}
	return l.policy
}

// publishedRules returns the rules for the interface on the ingress network, or else for the interface on the gateway
// bridge. Only the clients of published ports and the HTTP proxy may use these interfaces.
func (c *compiler) publishedRules(s *api.Service, p *labels.AllowPolicy, t *api.Task, ingress bool) (
	rules []netpolicy.Rule,
) {
	// SNAT gives these source addresses to clients whose own address is unknown to the task.
	masqueraded := []netip.Prefix{c.in.Self.Gateway().Masked(), gatewayPrefix6.Masked()}
	if ingress {
		masqueraded = []netip.Prefix{balancerPrefix, balancerPrefix6}
		rules = proxyRules(c.policy(s).HTTP.Ports())
	}
	published := targetPorts(slices.Concat(s.Endpoint.Ports, t.Ports), !ingress)
	if !p.RestrictsPublishedPorts() {
		for _, ports := range published {
			rules = append(rules, netpolicy.Rule{Entry: "published port", Kind: netpolicy.Any, Ports: ports})
		}
	}
	for _, e := range p.Entries {
		if e.Kind != labels.PeerAny && e.Kind != labels.PeerPrefix {
			continue
		}
		r := ruleFor(e)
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
func nodePrefixes(self Self, nodes []*api.Node) []netip.Prefix {
	out := []netip.Prefix{self.Gateway().Masked(), internalPrefix6}
	add := func(addrs ...netip.Addr) {
		for _, addr := range addrs {
			if addr = addr.Unmap(); addr.IsValid() && !addr.IsLinkLocalUnicast() {
				out = append(out, netip.PrefixFrom(addr, addr.BitLen()))
			}
		}
	}
	for _, addrs := range self.Addrs {
		add(addrs...)
	}
	for _, n := range nodes {
		advertised, _ := netip.ParseAddr(n.Status.Addr) // empty until the node has connected
		add(advertised, n.DataPathAddr)
	}
	slices.SortFunc(out, netip.Prefix.Compare)
	return slices.Compact(out)
}
