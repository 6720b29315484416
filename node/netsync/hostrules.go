package netsync

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/dataplane/ruleset"
	"shoal/internal/wait"
	"shoal/node/plan"
)

// HostRules reads the packet filter rules that other programs have on the host, and keeps their defaults from dropping
// what Shoal forwards. hostrules.Driver implements it.
type HostRules interface {
	// Read returns the chains that decide about forwarded packets and about those for the host.
	Read(ctx context.Context) ([]ruleset.Chain, error)
	// Apply lets the allowed packets pass where only a default drops them, and takes back what an earlier
	// call did for other packets. It returns the rules as they are afterwards.
	Apply(ctx context.Context, allowed ruleset.Allowed) ([]ruleset.Chain, error)
	// Watch calls changed when another program has changed rules, until ctx ends.
	Watch(ctx context.Context, changed func()) error
	// HasLegacy reports whether the host uses iptables-legacy, whose changes Watch misses.
	HasLegacy() bool
}

// hostRulesResync is the shortest time between two checks for iptables-legacy, whose changes the kernel does not
// report. It is below ten seconds so that every fifth full step checks.
const hostRulesResync = 9 * time.Second

// hostRules is what the syncer knows of the rules of other programs. Only the step uses the first five.
type hostRules struct {
	allowed   ruleset.Allowed // for which they were applied last, zero after an error
	addrs     []netip.Addr    // to which clients could connect then
	obstacles plan.Obstacles
	at        time.Time
	legacyAt  time.Time   // of the last search for iptables-legacy
	changed   atomic.Bool // another process has changed the rules since then

	mu                             sync.Mutex
	untouched                      untouched
	denied, ignoredBans, unmodeled []string
	messages                       []string // about closed ports between nodes
	dataPathDropped                string
}

// areHostRulesOld reports whether the rules must be read without a notification. Elements of nftables sets expire
// without one.
func (s *Syncer) areHostRulesOld() bool {
	age := time.Since(s.hostRules.at)
	if min(age, time.Since(s.hostRules.legacyAt)) < hostRulesResync {
		return false
	}
	s.hostRules.legacyAt = time.Now()
	return age >= pollInterval || s.cfg.HostRules.HasLegacy()
}

// applyHostRules makes other programs' rules let Shoal's forwarded packets pass, and reports what they still deny.
func (s *Syncer) applyHostRules(ctx context.Context, out plan.Output) error {
	if s.cfg.HostRules == nil {
		return nil
	}
	host := out.Firewalls[0]
	allowed := s.allowedTraffic(out)
	same := s.hostRules.allowed.Equal(allowed)
	internal := append(slices.Clip(host.ForwardedLinks), api.NodeTunnelLink)
	addrs := append(s.hostLinks.OuterAddrs(internal), host.FloatingAddrs...)
	obstacles, unmodeled := s.hostSettings().Obstacles(s.Self().LocalVTEP(), host), s.hostSettings().Unmodeled(host)
	s.hostRules.mu.Lock()
	s.hostRules.unmodeled = unmodeled
	s.hostRules.mu.Unlock()
	if !s.hostRules.changed.Swap(false) && same && slices.Equal(addrs, s.hostRules.addrs) &&
		obstacles == s.hostRules.obstacles && !s.areHostRulesOld() {
		return nil
	}
	chains, err := s.cfg.HostRules.Apply(s.recordRepairs(ctx, PartFirewall, "", same), allowed)
	if ctx.Err() != nil {
		return nil
	}
	s.hostRules.allowed, s.hostRules.addrs, s.hostRules.at = allowed, addrs, time.Now()
	s.hostRules.obstacles = obstacles
	rules := plan.HostRules{Chains: chains, Obstacles: obstacles}
	var dataPath netip.Addr // no clients arrive through the node tunnel
	if self := s.Self(); !self.Tunneled {
		dataPath = self.LocalVTEP()
	}
	if link := s.hostLinks.With(dataPath); link != nil {
		rules.Uplink = link.Name
	}
	for _, link := range s.hostLinks.Uplinks(dataPath) {
		rules.ClientLinks = append(rules.ClientLinks, link.Name)
	}
	if s.Self().Tunneled && len(rules.ClientLinks) > 0 {
		rules.Uplink = rules.ClientLinks[0]
	}
	rules.ClientAddrs = addrs
	s.reportHostRules(out, rules)
	if err != nil {
		s.hostRules.allowed = ruleset.Allowed{}
		s.hostRules.mu.Lock()
		s.hostRules.untouched = untouched{}
		s.hostRules.mu.Unlock()
		return newNamespaceError(fmt.Errorf("update the host's firewall rules: %w", err))
	}
	return nil
}

func (s *Syncer) allowedTraffic(out plan.Output) ruleset.Allowed {
	_, _, nodes := s.cfg.Source.AssignedObjects()
	return plan.AllowedTraffic(s.Self(), nodes, out.Firewalls[0])
}

// reportHostRules reports the ports between nodes that the host closes, and keeps for Denied what else it drops.
func (s *Syncer) reportHostRules(out plan.Output, rules plan.HostRules) {
	_, _, nodes := s.cfg.Source.AssignedObjects()
	denied, dropped := rules.Denied(out.Firewalls[0]), rules.DataPathDropped(s.Self(), nodes)
	bans := rules.IgnoredBans(out.Firewalls[0])
	messages := rules.ClosedPorts(s.Self(), nodes, len(out.Overlay.WireGuard.Devices) > 0)
	s.hostRules.mu.Lock()
	unchanged := slices.Equal(messages, s.hostRules.messages)
	s.hostRules.messages = messages
	s.hostRules.denied, s.hostRules.dataPathDropped, s.hostRules.ignoredBans = denied, dropped, bans
	s.hostRules.untouched.setRules(rules)
	s.hostRules.mu.Unlock()
	if unchanged {
		return
	}
	for _, text := range messages {
		s.cfg.Logger.Warn("the host's firewall blocks a port between nodes", "reason", text)
	}
	s.cfg.Report("firewall", problem.Conditions(problem.FirewallBlocks, messages...))
}

// Denied describes the ports between nodes and the forwarded packets that the host's rules blocked in the last step.
func (s *Syncer) Denied() []string {
	s.hostRules.mu.Lock()
	defer s.hostRules.mu.Unlock()
	return slices.Concat(s.hostRules.messages, s.hostRules.denied)
}

// The protocol versions since which managers know problem.FirewallDenies and problem.BanIgnored.
const deniedVersion, banVersion = 6, 7

// DeniedConditions returns the notices about the host's firewall. It omits a notice while an older manager would show
// it as an error, because the rules may be intentional.
func (s *Syncer) DeniedConditions() (out []api.Condition) {
	s.hostRules.mu.Lock()
	denied, bans := s.hostRules.denied, s.hostRules.ignoredBans
	s.hostRules.mu.Unlock()
	if len(denied) > 0 && s.managersHave(deniedVersion) {
		out = problem.Conditions(problem.FirewallDenies, denied...)
	}
	if len(bans) > 0 && s.managersHave(banVersion) {
		out = append(out, problem.Conditions(problem.BanIgnored, bans...)...)
	}
	return out
}

func (s *Syncer) managersHave(version int) bool {
	_, _, nodes := s.cfg.Source.AssignedObjects()
	return !slices.ContainsFunc(nodes, func(n *api.Node) bool {
		return n.Spec.Role == swarm.NodeRoleManager && int(n.ProtocolVersion()) < version
	})
}

// DataPathDroppedBy names the rule of the host that drops VXLAN datagrams from other nodes, "" if there is none.
func (s *Syncer) DataPathDroppedBy() string {
	s.hostRules.mu.Lock()
	defer s.hostRules.mu.Unlock()
	return s.hostRules.dataPathDropped
}

// watchPause is the time until a new try to listen for changes of the host's rules.
const watchPause = 5 * time.Second

// watchHostRules triggers a step when other programs change their rules, until ctx ends.
func (s *Syncer) watchHostRules(ctx context.Context) {
	changed := func() {
		s.hostRules.changed.Store(true)
		s.loop.Trigger()
	}
	for ctx.Err() == nil {
		if err := s.cfg.HostRules.Watch(ctx, changed); err != nil {
			s.cfg.Logger.Warn("failed to watch the host's firewall, so changes are detected with a delay", "error", err)
		}
		if wait.Sleep(ctx, watchPause) != nil {
			return
		}
	}
}

// HostRules returns the packet filter rules that other programs have on the host now, with the user's.
func (s *Syncer) HostRules(ctx context.Context) ([]ruleset.Chain, error) {
	if s.cfg.HostRules == nil {
		return nil, nil
	}
	return s.cfg.HostRules.Read(ctx)
}

// hostRulesDrift is Drift for the rules that Shoal has in the tables of other programs.
func (s *Syncer) hostRulesDrift(ctx context.Context, desired plan.Output) (out []string) {
	chains, err := s.HostRules(ctx)
	if err != nil {
		out = append(out, fmt.Sprintf("read the host's firewall rules: %v", err))
	}
	for _, change := range ruleset.Plan(chains, s.allowedTraffic(desired)) {
		out = append(out, namespaceLabel("")+": "+change.String())
	}
	return out
}
