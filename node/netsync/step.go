package netsync

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"shoal/dataplane/hostfirewall"
	"shoal/internal/wait"
	"shoal/node/plan"
	"shoal/overlay/vxlan"
)

// step applies the newest records and assignments to the kernel. It skips what has not changed since it was applied.
// Once per Resync, a full step also compares the namespaces that may have drifted (see suspects) with the kernel.
//
// An error in one namespace does not stop the others: the next step tries that namespace again, and until then only the
// networks that it sends into are reported as lagging.
func (s *Syncer) step(ctx context.Context) error {
	if err := s.lockSteps(ctx); err != nil {
		return err
	}
	defer s.stepping.Release(1)
	view, revision := s.cfg.Source.View(), s.cfg.Source.Revision()
	began := time.Now()
	full := s.isFullStepDue(began)
	s.changed = false
	if full {
		s.findSuspects(time.Now())
		s.readLivePeers()
	}
	var selfErr error
	if full && s.suspects.has("") || s.unmeasured {
		selfErr = s.readHostLinks()
		s.unmeasured = selfErr != nil
	}
	portsErr := s.readHostPorts(ctx, full)
	wired := s.Locals()
	out := s.compile(view)
	s.thorough = full && s.pace.due(wait.NextTick(began, s.cfg.Resync), entries(out), s.cfg.Resync)

	s.withdraw(ctx, out.Balancers)
	leaveErr := s.leaveElections(ctx, out)
	inboundErr := s.applyPolicyBeforeLinks(ctx, out, full)
	outboundErr := s.applyOutboundBeforeLinks(ctx, &out)
	overlayErr := errors.Join(outboundErr, s.applyLinks(ctx, out.Overlay, full))
	opened, serversErr := s.openNameServers(ctx, wired, full)
	policyErr := errors.Join(inboundErr, s.applyEgress(ctx, out, full), s.revoke(ctx, out), s.lastServices.save())
	if opened { // keep the links and policies that were applied: a task may have been added meanwhile
		links := out
		out = s.compile(view)
		out.Overlay, out.Policies, out.AwaitServices = links.Overlay, links.Policies, links.AwaitServices
	}
	s.releasePorts(out)
	tablesErr := s.applyTables(ctx, out, full)
	s.noteFailedNodes(view)
	relaysErr := newNamespaceError(s.relays.Apply(out.Relays))
	s.holdPorts(full)
	rulesErr := errors.Join(s.applyOutbound(out), newNamespaceError(s.applyHostRouting(out.Firewalls[0])),
		s.applyHostRules(ctx, out))
	fastErr := s.applyFastPath(ctx, out) // frames that the programs do not know yet take the way over the bridge
	s.leaseMesh(out)
	proxyErr := s.applyProxy(out) // the firewall must allow an upstream before the proxy uses it
	namesErr := s.applyNames(ctx, out.Zone, full)
	s.setClaims(out)
	floatingErr := errors.Join(s.applyFloating(out), s.checkLAN())
	s.applied.dropRemoved(out)
	if full {
		s.reportOverlaps(out)
		s.fullSync = time.Now()
	}
	s.throttle.record(time.Since(began), full)
	if s.thorough {
		clear(s.suspects.namespaces)
	}
	err := errors.Join(selfErr, portsErr, overlayErr, fastErr, serversErr, tablesErr, relaysErr, rulesErr, proxyErr,
		namesErr, policyErr, leaveErr, floatingErr)
	if ctx.Err() == nil { // a cancelled step has not tried everything
		if networks, known := laggingNetworks(err, out.Overlay); known {
			networks = append(networks, out.AwaitServices...)
			slices.Sort(networks)
			s.cfg.Source.Applied(view, revision, slices.Compact(networks)...)
		}
		s.reportConditions(err)
	}
	return err
}

func (s *Syncer) isFullStepDue(now time.Time) bool {
	return s.fullSync.IsZero() ||
		!now.Before(wait.NextTick(s.fullSync, s.cfg.Resync)) && now.Sub(s.fullSync) >= s.throttle.driftPause()
}

// readHostLinks updates what the plan needs to know of the host's links. What cannot be found out keeps its last value.
func (s *Syncer) readHostLinks() error {
	if s.cfg.HostLinks == nil {
		return nil
	}
	links, err := s.cfg.HostLinks.HostLinks()
	if err != nil {
		return newNamespaceError(fmt.Errorf("list the host's interfaces: %w", err))
	}
	addrs := map[string][]netip.Addr{}
	for _, l := range links {
		if len(l.Addrs) > 0 {
			addrs[l.Name] = l.Addrs
		}
	}
	path, egress, pathErr := links.MTUs(s.Self().LocalVTEP())
	if pathErr != nil {
		pathErr = fmt.Errorf("find the MTU of the data path: %w", pathErr)
	}
	filtered, filteredErr := s.cfg.HostLinks.BridgesFiltered()
	s.hostLinks = links
	routingErr := s.readHostRouting()
	s.mu.Lock()
	defer s.mu.Unlock()
	self := &s.cfg.Self
	self.Addrs, self.SourceRouted, self.Parents = addrs, s.hostSettings().SourceRouted(), plan.ParentsOf(links)
	self.DetectTunnel(links)
	if pathErr == nil {
		self.MTU, self.GatewayMTU = path, egress
	}
	if filteredErr == nil {
		self.BridgesFiltered = filtered
	}
	return newNamespaceError(errors.Join(pathErr, filteredErr, routingErr))
}

// applyTables applies the firewall and the balancer of every namespace.
func (s *Syncer) applyTables(ctx context.Context, out plan.Output, full bool) error {
	var errs []error
	for _, t := range out.Firewalls {
		old, known := s.applied.firewalls[t.Namespace]
		same := known && reflect.DeepEqual(t, old)
		s.changed = s.changed || !same
		if same && (!full || !s.suspects.has(t.Namespace)) {
			continue
		}
		delete(s.applied.firewalls, t.Namespace)
		if t.Namespace == "" && !same {
			s.balanceHostMode(t)
		}
		changes, err := s.cfg.Firewall.Apply(s.recordRepairs(ctx, PartFirewall, t.Namespace, full && same), t)
		if err != nil {
			errs = append(errs, firewallError(err, t, out.Overlay))
			continue
		}
		s.applied.firewalls[t.Namespace] = t
		if t.Namespace == "" && changes > 0 && (same || !known) {
			// The repair may have restored the jump to the user's chain, which eBPF must stop bypassing in this step.
			s.hostRules.changed.Store(true)
		}
	}
	return errors.Join(append(errs, s.reconcileBalancers(ctx, out)...)...)
}

// reconcileBalancers applies the changes of all load balancers. A thorough step also compares some with the kernel.
func (s *Syncer) reconcileBalancers(ctx context.Context, out plan.Output) []error {
	if !s.thorough {
		return s.applyBalancers(ctx, out, false)
	}
	compared, trusted := out, out
	compared.Balancers, trusted.Balancers = s.splitBalancers(out)
	errs := s.applyBalancers(ctx, trusted, false)
	repairs := s.repairs.count(PartBalancer)
	errs = append(errs, s.applyBalancers(ctx, compared, true)...)
	if s.repairs.count(PartBalancer) > repairs && len(errs) == 0 { // the damage may extend to the others
		errs = s.applyBalancers(ctx, trusted, true)
	}
	return errs
}

// firewallError adds the namespace to an error of its firewall. In a task's namespace nothing depends on endpoint
// records. In the host's, published ports lead to tasks of this node. In the ingress namespace, the HTTP proxy cannot
// reach a new task until the firewall allows it.
func firewallError(err error, f hostfirewall.Firewall, overlay vxlan.Desired) error {
	err = fmt.Errorf("update the NAT rules in %s: %w", namespaceLabel(f.Namespace), err)
	switch {
	case f.Namespace == "":
		return newLaggingError(err, f.Namespace, hostNamespace)
	case f.UserEgress != nil:
		return newLaggingError(err, f.Namespace, sendsTo(overlay, f.Namespace)...)
	}
	return newNamespaceError(err, f.Namespace)
}

func namespaceLabel(namespace string) string {
	if namespace == "" {
		return "the host namespace"
	}
	return namespace
}

const (
	// comparedAtOnce is the number of entries up to which every full step compares all with the kernel. It compares
	// larger ones less often, so that a node spends the same share of its time on that.
	comparedAtOnce = 1000
	// paceMax is the longest time between two comparisons.
	paceMax = 30 * time.Second
)

// pace spreads the comparisons of forwarding entries and balancers with the kernel. Their cost grows with the number of
// endpoints, and changes wait for them.
type pace struct{ next time.Time }

// due reports whether a full step is to compare so many entries with the kernel. Full steps are resync apart.
func (p *pace) due(now time.Time, entries int, resync time.Duration) bool {
	if now.Before(p.next) {
		return false
	}
	p.next = time.Time{}
	if steps := time.Duration(entries / comparedAtOnce); steps > 0 {
		p.next = now.Add(min(steps*resync, paceMax))
	}
	return true
}

// entries returns how many endpoints of other nodes and balanced services the node has in the kernel.
func entries(out plan.Output) (n int) {
	for _, network := range out.Overlay.Networks {
		n += len(network.Peers)
	}
	for _, b := range out.Balancers {
		n += len(b.Services)
	}
	return n
}
