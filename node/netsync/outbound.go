package netsync

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/netfilter"
	"shoal/dns/resolvconf"
	"shoal/node/plan"
	"shoal/node/resolver"
	"shoal/overlay/endpoint"
	"shoal/overlay/vxlan"
)

// HeldAddrs is the network ID of the attachment in which a node's own endpoint record lists the floating addresses that
// the node holds.
const HeldAddrs = "floating"

const (
	// holderGrace is how long a floating address keeps its last holder while no node claims it.
	holderGrace = 3 * time.Second
	// gatewayGrace is how long a gateway's machine must be silent. The first checks only send the pings.
	gatewayGrace = 2500 * time.Millisecond
)

// gateways tracks which nodes can serve as outbound gateways. Only the step uses it.
type gateways struct {
	// claims numbers the claims to floating addresses in the order in which this node has seen them.
	claims   map[heldBy]uint64
	sequence uint64
	holders  map[netip.Addr]lastHolder
	// responded contains the last time at which each gateway node was known to respond.
	responded map[string]time.Time
	// snat contains the SNAT address of each source at the last deletion of outdated connections.
	snat       map[netip.Addr]netip.Addr
	conditions []api.Condition
}

type heldBy struct {
	addr netip.Addr
	node string
}

type lastHolder struct {
	node string
	seen time.Time
}

// holdersOf returns the holder of each floating address. The record of a failed holder outlasts the failover, so the
// newest claim wins, unless only its node is silent.
func (g *gateways) holdersOf(now time.Time, view *endpoint.View) map[netip.Addr]string {
	claims, best := map[heldBy]uint64{}, map[netip.Addr]string{}
	for _, node := range view.Owners() {
		r, _ := view.Node(node)
		for _, a := range r.Value.Attachments {
			if a.NetworkID != HeldAddrs {
				continue
			}
			for _, addr := range a.Addrs {
				claim := heldBy{addr, node}
				if claims[claim] = g.claims[claim]; claims[claim] == 0 {
					g.sequence++
					claims[claim] = g.sequence
				}
				other, contested := best[addr]
				if !contested || view.Down(other) && !view.Down(node) ||
					view.Down(other) == view.Down(node) && claims[claim] > claims[heldBy{addr, other}] {
					best[addr] = node
				}
			}
		}
	}
	holders := map[netip.Addr]lastHolder{}
	for addr, node := range best {
		holders[addr] = lastHolder{node, now}
	}
	for addr, last := range g.holders {
		if best[addr] == "" && now.Sub(last.seen) < holderGrace {
			best[addr], holders[addr] = last.node, last
		}
	}
	g.claims, g.holders = claims, holders
	return best
}

// unresponsiveGateways returns the gateway nodes whose machine has stopped responding. A gateway keeps forwarding while
// only its daemon is down.
func (s *Syncer) unresponsiveGateways(now time.Time, view *endpoint.View) (out map[string]bool) {
	responded := map[string]time.Time{}
	for _, o := range s.Desired().Outbound {
		id := o.NodeID
		last, known := s.gateways.responded[id]
		if !known || id == "" || id == s.Self().ID || s.cfg.Responds == nil || isAlive(view, id) || s.cfg.Responds(id) {
			last = now
		}
		if responded[id] = last; now.Sub(last) > gatewayGrace {
			if out == nil {
				out = map[string]bool{}
			}
			out[id] = true
		}
	}
	s.gateways.responded = responded
	return out
}

func isAlive(view *endpoint.View, nodeID string) bool {
	_, known := view.Node(nodeID)
	return known && !view.Down(nodeID)
}

// routeDNS makes a task's DNS server forward through the task's gateway. This node's own DNS servers are often
// unreachable from there, so the task uses the gateway's servers, unless it has its own.
func routeDNS(t *resolver.Task, o *plan.Outbound) {
	if o == nil {
		return
	}
	if len(t.Servers) == 0 && !t.NoMachineServers {
		t.Servers = resolvconf.Targets(o.DNSServers)
	}
	t.NoMachineServers, t.Outbound = true, &resolver.Outbound{Sources: o.DNSSources}
}

// applyOutboundBeforeLinks applies the first rules for outbound gateways, or removes their tunnel from the plan. Other
// nodes may already send to a new or rebooted gateway, which must not forward their packets without SNAT.
func (s *Syncer) applyOutboundBeforeLinks(ctx context.Context, out *plan.Output) error {
	rules := out.Firewalls[0].Outbound
	if rules == nil || s.applied.firewalls[""].Outbound != nil {
		return nil
	}
	if err := s.cfg.Firewall.ApplyOutbound(ctx, rules); err != nil {
		out.Overlay.HostDevices = slices.DeleteFunc(slices.Clone(out.Overlay.HostDevices),
			func(d vxlan.HostDevice) bool { return d.Name == vxlan.OutboundLink })
		return newNamespaceError(fmt.Errorf("apply the rules for outbound gateways: %w", err))
	}
	return nil
}

// deleteOutboundLink must succeed before the rules for outbound gateways are removed, because other nodes may still
// send through the tunnel.
func (s *Syncer) deleteOutboundLink(ctx context.Context) error {
	actual, err := s.cfg.Overlay.Read(ctx, vxlan.Desired{})
	if err := cmp.Or(err, actual.Unread[""]); err != nil {
		return err
	}
	if _, exists := actual.Namespaces[""].Links[vxlan.OutboundLink]; !exists {
		return nil
	}
	return s.cfg.Overlay.Apply(ctx, []vxlan.Op{vxlan.DelLink{LinkID: vxlan.LinkID{Name: vxlan.OutboundLink}}})
}

// applyOutbound deletes the connections whose SNAT address is outdated, and reports the problems of gateways. It must
// run before a routing rule is removed, because those connections would then leave the node with that address.
func (s *Syncer) applyOutbound(out plan.Output) error {
	g := &s.gateways
	if found := s.outboundConditions(out); !slices.Equal(found, g.conditions) {
		g.conditions = found
		s.cfg.Report("outbound gateways", found)
	}
	host, isApplied := s.applied.firewalls[""]
	if !isApplied {
		return nil
	}
	snat := map[netip.Addr]netip.Addr{}
	for _, source := range cmp.Or(host.Outbound, &hostfirewall.Outbound{}).Sources {
		snat[source.Addr] = source.SNAT
	}
	// After a restart, only the routing rules show that an earlier daemon had sources.
	leftOver := g.snat == nil && slices.ContainsFunc(s.routingRules,
		func(r vxlan.HostRoutingRule) bool { return vxlan.IsOutboundTable(r.Table) })
	if (leftOver || !maps.Equal(snat, g.snat)) && s.cfg.DeleteFlows != nil {
		_, err := s.cfg.DeleteFlows("", func(f netfilter.Flow) bool { return g.isOutdated(f, snat) })
		if err != nil {
			return newNamespaceError(fmt.Errorf("close the connections through a previous gateway: %w", err))
		}
	}
	g.snat = snat
	return nil
}

// isOutdated reports whether a connection has another SNAT address than a new connection of its source would get.
func (g *gateways) isOutdated(f netfilter.Flow, snat map[netip.Addr]netip.Addr) bool {
	source := f.Source.Addr()
	if f.Server != f.Dest || f.SNAT == source { // to a published port, or to the node itself
		return false
	}
	if want, hasGateway := snat[source]; hasGateway {
		return f.SNAT != want
	}
	return g.snat[source] == f.SNAT || plan.IsTunnelAddr(f.SNAT)
}

func (s *Syncer) outboundConditions(out plan.Output) (found []api.Condition) {
	if len(out.Outbound) == 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range out.Outbound {
		for _, id := range o.Tasks {
			l := s.locals[id]
			if l == nil {
				continue
			}
			c := api.Condition{Code: problem.OutboundGatewayLost, Object: l.Task.ServiceName, Message: o.Lost}
			if o.Lost == "" && l.DNSPort != 0 && len(l.dnsConfig.Servers) == 0 {
				c.Code = problem.OutboundWithoutDNS
				c.Message = fmt.Sprintf("the %s has no DNS server that other nodes can reach", o.Gateway)
			}
			if c.Message != "" {
				c.Message = "service " + c.Object + ": " + c.Message
				found = append(found, c)
			}
		}
	}
	slices.SortFunc(found, problem.Compare)
	return slices.Compact(found)
}
