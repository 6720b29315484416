package netsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"shoal/control/api"
	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
	"shoal/node/plan"
	"shoal/node/resolver"
)

// Policies enforces network policy. netpolicy.Driver implements it and documents the methods.
type Policies interface {
	ApplyInbound(ctx context.Context, task netpolicy.Task, applied *netpolicy.Task) (newRules bool, err error)
	ApplyEgress(ctx context.Context, tasks []netpolicy.Task) (newRules []string, err error)
	RevokeInbound(task netpolicy.Task, tcpOnly bool) ([]netpolicy.Denial, error)
	RevokeEgress(tasks []netpolicy.Task) ([]netpolicy.Denial, error)
	Differences(ctx context.Context, tasks []netpolicy.Task) (map[string][]string, error)
	Collect(task netpolicy.Task) ([]netpolicy.Denial, error)
	WithResolved(task netpolicy.Task) (netpolicy.Task, error)
}

// policiesMax limits the namespaces that are changed concurrently. A change mostly waits for the kernel.
const policiesMax = 16

// appliedPolicies is the policy that the kernel has accepted. Only the step uses it.
type appliedPolicies struct {
	// inbound has an entry for each task namespace whose table is known, including those without a table.
	inbound map[string]netpolicy.Task
	// egress contains the filters of the host's table by task ID. It is nil while that table is unknown.
	egress map[string]*netpolicy.Filter
	// revokeInbound and revokeEgress contain the tasks whose open connections are not yet checked against new rules.
	// In revokeInbound, the value is false if only TCP connections need the check.
	revokeInbound, revokeEgress map[string]bool
	// repairs identifies the last change of the host's table that may have lost resolved addresses. It is a timestamp,
	// because the DNS server compares it with the value from an earlier daemon.
	repairs int64
}

func policyOf(out plan.Output, taskID string) (task netpolicy.Task, found bool) {
	at, found := slices.BinarySearchFunc(out.Policies, taskID,
		func(t netpolicy.Task, id string) int { return cmp.Compare(t.ID, id) })
	if found {
		task = out.Policies[at]
	}
	return task, found
}

// applyPolicyBeforeLinks applies the rules that must precede the links. A new interface is then never unprotected, and
// a reused address has lost its old permissions before its packets are forwarded.
func (s *Syncer) applyPolicyBeforeLinks(ctx context.Context, out plan.Output, full bool) error {
	if s.cfg.Policies == nil {
		return nil
	}
	var err error
	// A task that is new to the syncer can already have a process, if an earlier daemon started it.
	if slices.ContainsFunc(out.Policies, func(t netpolicy.Task) bool {
		_, known := s.applied.policies.inbound[t.Namespace]
		return t.Egress != nil && !known
	}) {
		err = s.applyEgress(ctx, out, false)
	}
	s.trackUDP(ctx, out)
	return errors.Join(err, s.applyInbound(ctx, out, full))
}

// trackUDP prepares the load balancers of running tasks for their first inbound rules, which would otherwise reject
// the replies to untracked datagrams. The rest of the step repeats a change that fails here.
func (s *Syncer) trackUDP(ctx context.Context, out plan.Output) {
	var changes []balancerChange
	for _, d := range out.Balancers {
		if old, known := s.applied.balancers[d.Namespace]; known && d.TrackUDP && !old.TrackUDP {
			old.TrackUDP = true
			delete(s.applied.balancers, d.Namespace)
			changes = append(changes, balancerChange{ctx, old, []lb.Option{lb.Incremental}})
		}
	}
	s.changeBalancers(changes, balancersMax)
}

// applyInbound updates the inbound rules of all tasks.
func (s *Syncer) applyInbound(ctx context.Context, out plan.Output, full bool) error {
	a, sandboxes := &s.applied.policies, out.Overlay.Sandboxes
	tasks, errs := make([]netpolicy.Task, len(sandboxes)), make([]error, len(sandboxes))
	newRules, tcpOnly := make([]bool, len(sandboxes)), make([]bool, len(sandboxes))
	var group errgroup.Group
	group.SetLimit(policiesMax)
	for i, sandbox := range sandboxes {
		desired, _ := policyOf(out, sandbox.ID)
		tasks[i] = netpolicy.Task{ID: sandbox.ID, Namespace: sandbox.Namespace, Inbound: desired.Inbound}
		old, known := a.inbound[sandbox.Namespace]
		same := known && reflect.DeepEqual(old.Inbound, desired.Inbound)
		verify := full && len(desired.Inbound) > 0 && s.suspects.has(sandbox.Namespace)
		if same && !verify {
			continue
		}
		s.changed = s.changed || !same
		ctx := s.recordRepairs(ctx, PartFirewall, sandbox.Namespace, same)
		group.Go(func() error {
			if known && !same {
				newRules[i], errs[i] = s.cfg.Policies.ApplyInbound(ctx, tasks[i], &old)
				lost, ok := lostRules(old.Inbound, desired.Inbound)
				newRules[i] = newRules[i] && (!ok || len(lost) > 0)
				notTCP := func(r netpolicy.Rule) bool { return r.Protocol != lb.TCP }
				tcpOnly[i] = ok && !slices.ContainsFunc(lost, notTCP)
			}
			// The comparison follows the change, so that only drift requires a check of all connections.
			if !known || verify {
				var differed bool
				differed, errs[i] = s.cfg.Policies.ApplyInbound(ctx, tasks[i], nil)
				newRules[i], tcpOnly[i] = newRules[i] || differed, tcpOnly[i] && !differed
			}
			return nil
		})
	}
	_ = group.Wait() // errs has the results
	a.inbound = make(map[string]netpolicy.Task, len(tasks))
	for i, task := range tasks {
		if errs[i] != nil {
			err := fmt.Errorf("update the network policy in %s: %w", task.Namespace, errs[i])
			errs[i] = newLaggingError(err, task.Namespace, sendsTo(out.Overlay, task.Namespace)...)
			continue
		}
		a.inbound[task.Namespace] = task
		if newRules[i] {
			a.revokeInbound[task.ID] = a.revokeInbound[task.ID] || !tcpOnly[i]
		}
	}
	return errors.Join(errs...)
}

// lostRules returns the inbound rules that were removed or changed. Only their connections need a check, for which the
// kernel walks the sockets and conntrack entries of the whole machine once per task. ok is false if any connection may
// need the check, because the filters are not enforced or differ in more than their rules.
func lostRules(before, after []netpolicy.Filter) (lost []netpolicy.Rule, ok bool) {
	if len(before) != len(after) {
		return nil, false
	}
	for i, old := range before {
		for _, rule := range old.Rules {
			if !slices.ContainsFunc(after[i].Rules, func(r netpolicy.Rule) bool { return reflect.DeepEqual(r, rule) }) {
				lost = append(lost, rule)
			}
		}
		old.Rules, old.Label = after[i].Rules, after[i].Label
		if old.Watch || !reflect.DeepEqual(old, after[i]) {
			return nil, false
		}
	}
	return lost, true
}

// applyEgress updates the egress rules of all tasks. It runs after the DNS server has received the new names, so the
// rules start with the addresses that the tasks have already resolved.
func (s *Syncer) applyEgress(ctx context.Context, out plan.Output, full bool) error {
	if s.cfg.Policies == nil {
		return nil
	}
	a, desired := &s.applied.policies, map[string]*netpolicy.Filter{}
	var namespaces []string
	for _, task := range out.Policies {
		if task.Egress != nil {
			desired[task.ID], namespaces = task.Egress, append(namespaces, task.Namespace)
		}
	}
	same := a.egress != nil && reflect.DeepEqual(a.egress, desired)
	if same && (!full || !s.suspects.has("")) {
		return nil
	}
	before := a.egress
	s.changed, a.egress = s.changed || !same, nil
	newRules, err := s.cfg.Policies.ApplyEgress(s.recordRepairs(ctx, PartFirewall, "", same), out.Policies)
	if err != nil { // only restricted tasks must not start
		return newNamespaceError(fmt.Errorf("update the egress rules of the network policy: %w", err), namespaces...)
	}
	a.egress = desired
	// A flush of the ruleset can coincide with any other change, and can happen while no daemon runs.
	if slices.ContainsFunc(newRules, func(id string) bool { return before == nil || before[id] != nil }) {
		a.repairs = max(a.repairs+1, time.Now().UnixNano())
		s.loop.Trigger()
	}
	for _, id := range newRules {
		if !onlyAddsRules(before[id], desired[id]) {
			a.revokeEgress[id] = true
		}
	}
	return nil
}

// onlyAddsRules reports whether a change of an egress filter takes no permission away. Such a change must not check the
// open connections, because a connection can outlast the resolved address that allowed it.
func onlyAddsRules(before, after *netpolicy.Filter) bool {
	if before == nil || after == nil || before.Watch != after.Watch {
		return false
	}
	removed := func(old netpolicy.Rule) bool {
		return !slices.ContainsFunc(after.Rules, func(r netpolicy.Rule) bool {
			common, overlap := r.Intersect(old.Ports)
			return r.Peer == old.Peer && overlap && common == old.Ports
		})
	}
	return !slices.ContainsFunc(before.Rules, removed)
}

// revoke closes the connections that new rules do not allow. A change of addresses closes nothing: a client that has
// exited may have sent data that the task has not read yet.
func (s *Syncer) revoke(ctx context.Context, out plan.Output) error {
	a := &s.applied.policies
	if len(a.revokeInbound)+len(a.revokeEgress) == 0 {
		return nil
	}
	inbound, egress := a.revokeInbound, a.revokeEgress
	a.revokeInbound, a.revokeEgress = map[string]bool{}, map[string]bool{}
	var mu sync.Mutex
	var errs []error
	var denials []netpolicy.Denial
	// note schedules another attempt unless the kernel lacks CONFIG_INET_DIAG_DESTROY.
	note := func(closed []netpolicy.Denial, err error, retry map[string]bool, tasks ...netpolicy.Task) {
		mu.Lock()
		defer mu.Unlock()
		denials = append(denials, closed...)
		if err != nil {
			errs = append(errs, fmt.Errorf("close the connections that the network policy no longer allows: %w", err))
		}
		for _, task := range tasks {
			if err != nil && !errors.Is(err, unix.EOPNOTSUPP) {
				retry[task.ID] = true
			}
		}
	}
	var restricted []netpolicy.Task
	var group errgroup.Group
	group.SetLimit(policiesMax)
	for _, task := range out.Policies {
		if allProtocols, pending := inbound[task.ID]; pending && len(task.Inbound) > 0 {
			group.Go(func() error {
				closed, err := s.cfg.Policies.RevokeInbound(task, !allProtocols)
				note(closed, err, a.revokeInbound, task)
				return nil
			})
		}
		if egress[task.ID] && task.Egress != nil {
			restricted = append(restricted, task)
		}
	}
	_ = group.Wait() // errs has the results
	if len(restricted) > 0 {
		closed, err := s.cfg.Policies.RevokeEgress(restricted)
		note(closed, err, a.revokeEgress, restricted...)
	}
	if len(denials) > 0 {
		errs = append(errs, s.record(ctx, out.Policies, denials))
	}
	return newNamespaceError(errors.Join(errs...))
}

// namePolicy returns the policy of a task's DNS server, nil if the task may resolve all names.
func (s *Syncer) namePolicy(out plan.Output, t *api.Task) *resolver.Policy {
	task, _ := policyOf(out, t.ID)
	if task.Egress == nil {
		return nil
	}
	p := &resolver.Policy{Watch: task.Egress.Watch, Excluded: out.NodePrefixes, Repairs: s.applied.policies.repairs}
	for _, r := range task.Egress.Rules {
		p.AllNames = p.AllNames || r.Kind == netpolicy.Any
		if r.Kind == netpolicy.Resolved && !slices.Contains(p.Patterns, r.Peer) {
			p.Patterns = append(p.Patterns, r.Peer)
		}
	}
	for _, n := range out.Overlay.Networks {
		attached := func(a swarm.NetworkAttachment) bool { return a.Network.ID == n.ID }
		if slices.ContainsFunc(t.NetworksAttachments, attached) {
			p.Overlays = append(p.Overlays, n.Subnets...)
		}
	}
	return p
}

// checkPolicy returns an error if a planned task has a policy that this node cannot enforce. The managers reject such a
// policy, but the node may have joined later.
func (s *Syncer) checkPolicy(t *api.Task) error {
	if _, found := policyOf(s.Desired(), t.ID); found && s.Self().NoBridgeFilter {
		return api.Errorf(api.Unavailable, "this node cannot enforce network policy, because its tasks can spoof "+
			"addresses: use a kernel with CONFIG_NF_TABLES_BRIDGE")
	}
	return nil
}

// Policy returns the policy of a local task, with the addresses that its allowed names have resolved to. The result has
// no filters if the task has no policy.
func (s *Syncer) Policy(taskID string) (netpolicy.Task, error) {
	task, found := policyOf(s.Desired(), taskID)
	if !found || s.cfg.Policies == nil {
		return task, nil
	}
	return s.cfg.Policies.WithResolved(task)
}

// DesiredPolicy is Policy without the resolved addresses. It does not read the kernel.
func (s *Syncer) DesiredPolicy(taskID string) netpolicy.Task {
	task, _ := policyOf(s.Desired(), taskID)
	return task
}

// policyDrift is Drift for network policy.
func (s *Syncer) policyDrift(ctx context.Context, desired plan.Output) (out []string) {
	if s.cfg.Policies == nil {
		return nil
	}
	differences, err := s.cfg.Policies.Differences(ctx, desired.Policies)
	if err != nil {
		return []string{fmt.Sprintf("read the network policy: %v", err)}
	}
	for _, namespace := range slices.Sorted(maps.Keys(differences)) {
		for _, text := range differences[namespace] {
			out = append(out, namespaceLabel(namespace)+": "+text)
		}
	}
	return out
}
