package localvolumes

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/scheduler/constraint"
)

// retargetDelay is how long a copy stays on a node that is worse than another. A reboot or an update must not cause a
// full copy.
const retargetDelay = 10 * time.Minute

// fitness ranks the targets of a standby copy, the best first.
type fitness int

const (
	targetFits fitness = iota
	targetObstructed
	targetDrained
	targetFull
	targetLocal
	targetUnusable
)

// initialRequests requests a round for volumes that arrived with their data, as in a failover. Without a request, the
// target gives a task the time to initialize a new volume.
func (g standbyGroup) initialRequests() uint64 {
	for _, name := range g.volumes {
		if created, empty := g.from.VolumeOrigin(name); created == 0 || empty {
			return 0
		}
	}
	return 1
}

// rate returns the lowest rate limit of the group's services, or 0. Any label overrides the swarm's default.
func (g standbyGroup) rate(v View) (lowest int64) {
	labeled := false
	for _, s := range g.services {
		rate, err := labels.ParseStandbyRate(s.Spec.Labels[labels.StandbyRate])
		labeled = labeled || err == nil
		if rate > 0 {
			lowest = min(cmp.Or(lowest, rate), rate)
		}
	}
	rate, err := labels.ParseStandbyRate(v.Cluster().Spec.Labels[labels.DefaultStandbyRate])
	if err == nil && !labeled {
		return rate
	}
	return lowest
}

// wantsLocalCopy reports whether a new copy may be on the group's own node. Such a copy costs the volume's disk space
// and serves only backups, so the swarm's default alone does not create it.
func (p *standbyPlanner) wantsLocalCopy(g standbyGroup) bool {
	isLabeled := func(s *api.Service) bool { return s.Spec.Labels[labels.Standby] != "" }
	return p.hasBackups || slices.ContainsFunc(g.services, isLabeled) ||
		slices.ContainsFunc(g.volumes, func(volume string) bool {
			previous := CurrentStandby(p.v, volume, g.from.ID)
			return p.requested == volumeOnNode{volume, g.from.ID} || previous != nil && previous.To == g.from.ID
		})
}

// place returns the copy that rounds should update, or nil if no node can keep one. current may be nil. usable contains
// the copies of the same data by target, which can resume.
func (p *standbyPlanner) place(g standbyGroup, current *api.VolumeStandby, usable map[string]*api.VolumeStandby,
	origins []api.StandbyOrigin,
) *api.VolumeStandby {
	m := &api.VolumeMove{Volumes: g.volumes, From: g.from.ID}
	tasks, onAnyNode := describeUsers(p.v, m, g.users)
	var constraints []constraint.Constraint
	for _, s := range g.services {
		if parsed, err := constraint.Parse(orchestrate.Constraints(&s.Spec.TaskTemplate)); err == nil && !s.IsJob() {
			constraints = append(constraints, parsed...)
		}
	}
	rate := func(n *api.Node) fitness {
		s := usable[n.ID]
		switch {
		case orchestrate.Down(n), s == nil && p.load[n.ID]+len(g.volumes) > api.MaxStandbys:
			return targetUnusable
		case s != nil && s.Stopped != "" && !hasFreshReport(n): // the copy may have newer data than the managers know
			return targetUnusable
		case n == g.from && s == nil && !p.wantsLocalCopy(g):
			return targetUnusable
		case n == g.from:
			return targetLocal
		// Constraints can also say where data may be stored, and who may get the registry credentials.
		case !constraint.Match(constraints, n), n.ProtocolVersion() < labels.StandbyCopyVersion:
			return targetUnusable
		case s != nil && n.StandbyReport(s.ID).Failure == api.StandbyNoSpace:
			return targetFull
		case orchestrate.Drained(n):
			return targetDrained
		case checkTarget(p.v, p.sched, m, tasks, n) != nil:
			return targetObstructed
		}
		return targetFits
	}
	if to := p.newTarget(current, usable, rate); to != nil {
		if current = usable[to.ID]; current == nil {
			current = p.create(&api.VolumeStandby{ID: p.newID(), Volumes: g.volumes, From: g.from.ID, To: to.ID,
				Origins: origins, Requested: g.initialRequests()})
		}
		current.UnfitSince = time.Time{}
	}
	if current != nil && current.To != current.From {
		current.Obstacle = ""
		if err := cmp.Or(onAnyNode, checkTarget(p.v, p.sched, m, tasks, p.v.Node(current.To))); err != nil {
			current.Obstacle = err.Error()
			if advice := strings.LastIndex(current.Obstacle, ": "); advice > 0 { // it applies only to a move
				current.Obstacle = current.Obstacle[:advice]
			}
		}
		if len(m.Images) > 0 { // there are none between two tasks
			current.Images = m.Images
		}
	}
	return current
}

// newTarget returns the node that should replace the target of current, or nil. current may be nil.
func (p *standbyPlanner) newTarget(current *api.VolumeStandby, usable map[string]*api.VolumeStandby,
	rate func(*api.Node) fitness,
) *api.Node {
	if current == nil {
		return p.betterThan(targetUnusable, usable, rate)
	}
	own, r := rate(p.v.Node(current.To)), reportOf(p.v, current)
	better := p.betterThan(own, usable, rate)
	switch {
	case better == nil, r.Failure == api.StandbySourceReplaced:
		current.UnfitSince = time.Time{}
	case own == targetDrained, own == targetLocal, own == targetFull && r.Time.IsZero():
		return better
	case current.UnfitSince.IsZero():
		current.UnfitSince = p.now.UTC()
	case p.now.Sub(current.UnfitSince).Abs() >= retargetDelay:
		return better
	}
	return nil
}

// betterThan returns the best node if it beats the limit, or nil. Among equal nodes, it prefers one with a usable copy,
// then one that is not a tunnel node, and then the one with the fewest copies.
func (p *standbyPlanner) betterThan(limit fitness, usable map[string]*api.VolumeStandby, rate func(*api.Node) fitness) (
	best *api.Node,
) {
	if limit == targetFits {
		return nil
	}
	cost := func(n *api.Node) int {
		if usable[n.ID] != nil {
			return -1
		}
		if n.Tunneled {
			return api.MaxStandbys + p.load[n.ID]
		}
		return p.load[n.ID]
	}
	for _, n := range p.nodes {
		cheaper := best != nil && cost(n) < cost(best)
		if limit == targetFits && !cheaper {
			continue
		}
		if own := rate(n); own < limit || own == limit && cheaper {
			best, limit = n, own
		}
	}
	return best
}
