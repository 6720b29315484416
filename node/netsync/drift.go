package netsync

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/dataplane/lb"
	"shoal/node/plan"
	"shoal/overlay/vxlan"
	"shoal/overlay/wireguard"
)

// Part is a part of the kernel state that the syncer maintains.
type Part string

// These are the parts that Repairs counts.
const (
	PartOverlay   Part = "overlay"     // links, addresses, routes, forwarding, settings
	PartFirewall  Part = "translation" // published ports, redirects, masquerading, return paths
	PartBalancer  Part = "balancer"    // virtual IPs and the routing mesh
	PartWireGuard Part = "vault"       // the sockets of encrypted networks and their tunnels
)

// Repair is one change to the kernel by somebody else that the syncer has undone.
type Repair struct {
	At   time.Time
	Part Part
	// Namespace is the path of the namespace. It is "" for the host's namespace, and if Change names the namespace.
	Namespace string
	// Change is the correction, in the words of Drift.
	Change string
}

const (
	repairsKept = 256
	// examplePeriod limits how often RepairCondition changes, because each change is a write to the Raft log.
	examplePeriod = time.Minute
)

// repairs keeps the last repairsKept repairs, and counts all of them.
type repairs struct {
	mu    sync.Mutex
	last  []Repair // oldest first
	total map[Part]uint64
	// example is the first repair of the latest examplePeriod. Later repairs often only follow from the first repair,
	// such as the routes of a re-created link.
	example Repair
}

func (r *repairs) note(part Part, namespace, change string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.total == nil {
		r.total = map[Part]uint64{}
	}
	r.total[part]++
	if len(r.last) == repairsKept {
		r.last = slices.Delete(r.last, 0, 1)
	}
	repair := Repair{time.Now(), part, namespace, change}
	r.last = append(r.last, repair)
	if repair.At.Sub(r.example.At) >= examplePeriod {
		r.example = repair
	}
}

func (r *repairs) count(part Part) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.total[part]
}

// Repairs returns the last repairs, newest first, and the number of repairs of each part since the start.
func (s *Syncer) Repairs() ([]Repair, map[Part]uint64) {
	s.repairs.mu.Lock()
	defer s.repairs.mu.Unlock()
	last := slices.Clone(s.repairs.last)
	slices.Reverse(last)
	total := map[Part]uint64{PartOverlay: 0, PartFirewall: 0, PartBalancer: 0, PartWireGuard: 0}
	for part, n := range s.repairs.total {
		total[part] = n
	}
	return last, total
}

// RepairCondition returns the notice for a node with recent repairs. It names one of the repairs.
func (s *Syncer) RepairCondition() api.Condition {
	s.repairs.mu.Lock()
	defer s.repairs.mu.Unlock()
	change := s.repairs.example.Change
	if namespace := s.repairs.example.Namespace; namespace != "" {
		change = namespace + ": " + change
	}
	return api.Condition{Code: problem.NetworkRepaired, Object: "network",
		Message: "the node reverted changes that another process made in the last ten minutes. " +
			"One of the repairs was: " + change}
}

// recordRepairs returns a context under which the drivers record their changes as repairs, if repair is set.
func (s *Syncer) recordRepairs(ctx context.Context, part Part, namespace string, repair bool) context.Context {
	if !repair {
		return ctx
	}
	return lb.WithDriftReport(ctx, func(change string) { s.repairs.note(part, namespace, change) })
}

// reportProgrammed passes the duration of a change to Programmed once the kernel has it. It skips steps that changed
// nothing.
func (s *Syncer) reportProgrammed(since time.Duration) {
	if s.changed && s.cfg.Programmed != nil {
		s.cfg.Programmed(since)
	}
}

// Drift compares the kernel with the desired state and returns one text per difference: the command or change that
// would correct it, or the error that prevented the comparison. It waits for a running step to end.
func (s *Syncer) Drift(ctx context.Context) ([]string, error) {
	if err := s.lockSteps(ctx); err != nil {
		return nil, err
	}
	defer s.stepping.Release(1)
	desired := s.Desired()
	if len(desired.Firewalls) == 0 { // every plan contains the host's firewall
		return nil, api.Errorf(api.Unavailable, "the node has not computed its desired state yet: try again")
	}
	out := s.wireGuardDrift(desired.Overlay.WireGuard)
	desired.Overlay.WireGuard = wireguard.Desired{}
	actual, err := s.readOverlay(ctx, desired.Overlay)
	if err != nil {
		return nil, err
	}
	for _, op := range vxlan.Plan(desired.Overlay, actual) {
		out = append(out, op.String())
	}
	for _, err := range unread(actual, desired.Overlay) {
		out = append(out, err.Error())
	}
	return slices.Concat(out, s.fastPathDrift(ctx, desired), s.tablesDrift(ctx, desired),
		s.policyDrift(ctx, desired), s.hostRulesDrift(ctx, desired), s.findOverlaps(desired).Host), nil
}

// tablesDrift is Drift for firewalls and balancers.
func (s *Syncer) tablesDrift(ctx context.Context, desired plan.Output) (out []string) {
	for _, t := range desired.Firewalls {
		differences, err := s.cfg.Firewall.Differences(ctx, t)
		if err != nil {
			out = append(out, fmt.Sprintf("read the NAT rules in %s: %v", namespaceLabel(t.Namespace), err))
			continue
		}
		for _, text := range differences {
			out = append(out, namespaceLabel(t.Namespace)+": "+text)
		}
	}
	for _, d := range desired.Balancers {
		have, err := s.cfg.Balancer.Read(ctx, d.Namespace)
		if err != nil {
			out = append(out, fmt.Sprintf("read the load balancer in %s: %v", namespaceLabel(d.Namespace), err))
			continue
		}
		for _, op := range lb.Plan(d, have) {
			out = append(out, fmt.Sprintf("%s: %v", namespaceLabel(d.Namespace), op))
		}
	}
	return out
}

// lockSteps waits for a running step and acquires stepping, so that no other begins. The caller releases it.
func (s *Syncer) lockSteps(ctx context.Context) error {
	if err := s.stepping.Acquire(ctx, 1); err != nil {
		return fmt.Errorf("wait for the running network update: %w", err)
	}
	return nil
}
