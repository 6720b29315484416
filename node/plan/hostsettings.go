package plan

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/netfilter"
	"shoal/overlay/vxlan"
)

// HostSettings contains the traffic control settings and the policy routing rules of a host.
type HostSettings struct {
	Links vxlan.HostLinks
	Rules []vxlan.HostRoutingRule
}

// Obstacles names a setting that the fast path would bypass for published ports, and one for the traffic between
// nodes. The names are "" if there is no such setting.
type Obstacles struct{ Ports, Nodes string }

// Obstacles returns the settings that require the kernel's path. The fast path applies a NIC's queues and egress
// filters, and the routing rules that depend only on the addresses that the client sees.
func (h HostSettings) Obstacles(dataPath netip.Addr, host hostfirewall.Firewall) (o Obstacles) {
	uplinks := h.Links.Uplinks(dataPath)
	for _, l := range h.Links {
		isUplink := slices.ContainsFunc(uplinks, func(u vxlan.HostLink) bool { return u.Name == l.Name })
		switch toNodes := l.Name == api.NodeTunnelLink || slices.Contains(l.Addrs, dataPath.Unmap()); {
		case l.IngressFilter && toNodes:
			o.Nodes = cmp.Or(o.Nodes, trafficControlOf(l))
			o.Ports = cmp.Or(o.Ports, trafficControlOf(l))
		case l.IngressFilter && isUplink, leadsToTasks(l, host) && hasTrafficControl(l):
			o.Ports = cmp.Or(o.Ports, trafficControlOf(l))
		}
	}
	internal := internalPrefixes(host)
	for _, r := range h.foreignRules() {
		rejects := r.Table == 0
		if r.Selector != "" || slices.ContainsFunc(internal, r.From.Overlaps) ||
			rejects && (r.From.IsValid() || slices.ContainsFunc(internal, r.To.Overlaps)) {
			o.Ports = cmp.Or(o.Ports, r.String())
		}
		// For eBPF, a VXLAN packet has no ports, and arrives from another interface than lo.
		if r.Selector != "" && r.Selector != vxlan.SelectsLink {
			o.Nodes = cmp.Or(o.Nodes, r.String())
		}
	}
	return o
}

// Unmodeled names the settings that netctl trace does not evaluate.
func (h HostSettings) Unmodeled(host hostfirewall.Firewall) (out []string) {
	for _, l := range h.Links {
		if len(l.Addrs) > 0 && (l.IngressFilter || l.EgressFilter) || leadsToTasks(l, host) && hasTrafficControl(l) {
			out = append(out, trafficControlOf(l))
		}
	}
	for _, r := range h.foreignRules() {
		out = append(out, r.String())
	}
	return out
}

func hasTrafficControl(l vxlan.HostLink) bool { return l.IngressFilter || l.EgressFilter || l.Queue }

func trafficControlOf(l vxlan.HostLink) string { return "a tc filter or qdisc on " + l.Name }

func leadsToTasks(l vxlan.HostLink, host hostfirewall.Firewall) bool {
	return slices.Contains(host.ForwardedLinks, l.Name) || vxlan.OwnsHostLink(vxlan.KindVeth, l.Name)
}

func (h HostSettings) foreignRules() []vxlan.HostRoutingRule {
	return slices.DeleteFunc(slices.Clone(h.Rules), func(r vxlan.HostRoutingRule) bool { return r.Own })
}

// internalPrefixes returns the subnets behind Shoal's interfaces.
func internalPrefixes(host hostfirewall.Firewall) (out []netip.Prefix) {
	for _, e := range host.Masquerade {
		out = append(out, e.Source)
	}
	for _, p := range host.ProtectedPrefixes {
		out = append(out, p.Prefix)
	}
	if o := host.Outbound; o != nil && len(o.Exits) > 0 { // a gateway returns the replies to tunnel addresses
		out = append(out, o.Prefixes...)
	}
	return out
}

// routesBySource reports whether a rule selects a table by the packet's addresses, including its source.
func routesBySource(r vxlan.HostRoutingRule) bool {
	return !r.Own && r.From.IsValid() && r.Table != 0 && r.Selector == ""
}

// mayDivert reports whether a rule could route the packets for a subnet by another table than main.
func mayDivert(r vxlan.HostRoutingRule, subnet netip.Prefix) bool {
	selectsOtherTable := r.Table != 0 && r.Table != vxlan.MainTable && r.Table != vxlan.LocalTable
	canBePreceded := r.Priority > 1 && r.Priority < vxlan.MainPriority
	// A rule for the subnet itself, or for a part of it, is the user's explicit choice.
	covers := !r.To.IsValid() || r.To.Bits() < subnet.Bits() && r.To.Overlaps(subnet)
	return r.Six == subnet.Addr().Is6() && selectsOtherTable && canBePreceded && covers
}

// SourceRouted returns the value of hostfirewall.Firewall.SourceRouted.
func (h HostSettings) SourceRouted() (out []netip.Prefix) {
	for _, r := range h.Rules {
		if routesBySource(r) && !slices.Contains(out, r.From) && len(out) < netfilter.MarkSourceCount {
			out = append(out, r.From)
		}
	}
	slices.SortFunc(out, func(a, b netip.Prefix) int { return cmp.Or(b.Bits()-a.Bits(), a.Compare(b)) })
	return out
}

// OwnRules returns the routing rules that Shoal needs beside those of other applications. A host without such rules
// needs only those for outbound gateways.
//
// The first rules keep the packets for Shoal's subnets out of other tables, whose default route may lead into a VPN.
// They follow the rules that only reject packets. The other rules repeat each rule for a source address with a mark,
// because the kernel routes the reply of a published port before it restores the address that the client connected to.
func (h HostSettings) OwnRules(host hostfirewall.Firewall) (out []vxlan.HostRoutingRule) {
	foreign := h.foreignRules()
	out = outboundRules(host.Outbound, foreign)
	diverting := slices.Concat(foreign, out)
	slices.SortStableFunc(diverting, func(a, b vxlan.HostRoutingRule) int { return a.Priority - b.Priority })
	for _, p := range internalPrefixes(host) {
		i := slices.IndexFunc(diverting, func(r vxlan.HostRoutingRule) bool { return mayDivert(r, p) })
		// Before the table local, the rule would take the packets for the host's own address in the subnet.
		isLocal := func(r vxlan.HostRoutingRule) bool { return r.Table == vxlan.LocalTable && r.Six == p.Addr().Is6() }
		if i >= 0 && !slices.ContainsFunc(diverting[i:], isLocal) {
			out = append(out, vxlan.HostRoutingRule{Priority: diverting[i].Priority - 1, Six: diverting[i].Six, To: p,
				Table: vxlan.MainTable, SuppressedBelow: 1, Own: true})
		}
	}
	for number, p := range host.SourceRouted {
		for _, r := range foreign {
			if routesBySource(r) && r.From.Bits() <= p.Bits() && r.From.Overlaps(p) {
				r.From, r.Own, r.Mark = netip.Prefix{}, true, netfilter.MarkSource+uint32(number)
				out = append(out, r)
			}
		}
	}
	return out
}

// outboundRules returns the rules that lead to outbound gateways. They precede the rules of other applications that
// select a table, and leave room for the rules that keep Shoal's subnets in the main table.
func outboundRules(o *hostfirewall.Outbound, foreign []vxlan.HostRoutingRule) (out []vxlan.HostRoutingRule) {
	if o == nil {
		return nil
	}
	priority := vxlan.RulePriority
	for _, r := range foreign {
		if r.Table != 0 && r.Table != vxlan.LocalTable && r.Priority > 2 {
			priority = min(priority, r.Priority-1)
		}
	}
	for _, s := range o.Sources {
		if s.Table != 0 {
			out = append(out, vxlan.HostRoutingRule{Priority: priority, Six: s.Addr.Is6(), From: singleIP(s.Addr),
				Table: s.Table, Own: true})
		}
	}
	return out
}

// obstructed returns the texts of Touched.Ports while a setting requires the kernel's path for all ports.
func obstructed(host hostfirewall.Firewall, setting string) (texts []string) {
	for _, m := range host.PortMappings {
		texts = append(texts, fmt.Sprintf("%d/%s: %s could match", m.Port, m.Protocol, setting))
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}
