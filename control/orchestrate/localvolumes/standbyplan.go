package localvolumes

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
)

// StoppedSuperseded is the value of VolumeStandby.Stopped for a copy that needs no action from an operator.
const StoppedSuperseded = "it is kept until the next copy is complete"

const (
	stoppedUnused = "no service uses the volume"
	// standbyReview is the interval at which PlanStandbys notices what does not wake it, such as freed resources.
	standbyReview = time.Minute
)

// standbyPlanner contains the state of one call of PlanStandbys.
type standbyPlanner struct {
	now   time.Time
	v     View
	sched Scheduler
	newID func() string
	nodes []*api.Node
	// next contains the planned version of each stored copy by ID.
	next    map[string]*api.VolumeStandby
	created []*api.VolumeStandby
	// load counts the volumes of which each node keeps copies.
	load map[string]int
	// current contains the copy that rounds update from a volume. reasons says why a volume has none.
	current map[volumeOnNode]*api.VolumeStandby
	reasons map[volumeOnNode]string
	// hasBackups is set if a job uploads the copies.
	hasBackups bool
	// requested is the volume whose copy an operator has requested. acceptOlder is set if it may be outdated.
	requested   volumeOnNode
	acceptOlder bool
}

type volumeOnNode struct{ volume, nodeID string }

// PlanStandbys gives each group of bound volumes at most one current standby copy, and stops all other copies. It
// discards a copy only if the copy is empty, or if a complete copy continues its data.
func PlanStandbys(now time.Time, v View, sched Scheduler, stored []*api.VolumeStandby, newID func() string) (
	plan orchestrate.Plan,
) {
	if v.Cluster() == nil || v.Cluster().AgreedVersion().Managers < labels.StandbyCopyVersion {
		return plan
	}
	return newStandbyPlanner(now, v, sched, newID).plan(stored)
}

func newStandbyPlanner(now time.Time, v View, sched Scheduler, newID func() string) *standbyPlanner {
	return &standbyPlanner{now: now, v: v, sched: sched, newID: newID, nodes: v.Nodes(), hasBackups: HasBackupJob(v),
		next: map[string]*api.VolumeStandby{}, load: map[string]int{},
		current: map[volumeOnNode]*api.VolumeStandby{}, reasons: map[volumeOnNode]string{}}
}

// HasBackupJob reports whether a job uploads the standby copies.
func HasBackupJob(v View) bool {
	return slices.ContainsFunc(v.Services(), func(s *api.Service) bool { return s.Spec.Labels[labels.Backup] != "" })
}

func (p *standbyPlanner) plan(stored []*api.VolumeStandby) (plan orchestrate.Plan) {
	v := p.v
	for _, s := range stored {
		next := *s
		p.next[s.ID] = &next
		p.load[s.To] += len(s.Volumes)
		if !s.Discard && !isHeld(v, s) {
			followOrigins(v, &next)
		}
		if !s.Discard && numbersRounds(v) {
			p.followRounds(&next)
		}
	}
	p.adopt()
	if len(stored) > 0 || isStandbyRequested(v) {
		jobs := jobsByVolume(v)
		for _, n := range p.nodes {
			for _, g := range standbyGroups(v, n, jobs) {
				p.planGroup(g)
			}
		}
		plan.WakeAt(p.now.Add(standbyReview))
	}
	for _, s := range stored {
		if next := p.next[s.ID]; p.retire(next) {
			plan.Add(api.Delete(s))
		} else if !reflect.DeepEqual(s, next) {
			plan.Add(api.Update(next))
		}
	}
	for _, s := range p.created { // after the updates, which stop their predecessors
		plan.Add(api.Create(s))
	}
	return plan
}

func isStandbyRequested(v View) bool {
	return v.Cluster().Spec.Labels[labels.DefaultStandby] != "" ||
		slices.ContainsFunc(v.Services(), func(s *api.Service) bool { return s.Spec.Labels[labels.Standby] != "" })
}

// isHeld reports whether a move or a failover may still use the copy, or has yet to decide where its source is.
func isHeld(v View, s *api.VolumeStandby) bool {
	for _, volume := range s.Volumes {
		for _, m := range v.Moves(volume) {
			result := resultOf(v, m, m.To)
			activating := m.Failover && m.Phase == api.MoveCommitted && !m.Finished &&
				(result == nil || result.Error != "")
			if (m.From == s.From || m.Standby == s.ID) && (m.Undecided() || activating || suspendsTasks(v, m, volume)) {
				return true
			}
		}
	}
	return false
}

// followOrigins updates the origins after a move, and removes them if other data has replaced a volume.
func followOrigins(v View, s *api.VolumeStandby) {
	s.Origins = slices.Clone(s.Origins)
	for i := range s.Origins {
		if why := followOrigin(v, s, s.Volumes[i], &s.Origins[i]); why != "" {
			s.Origins, s.Stopped = nil, "volume "+s.Volumes[i]+" "+why
			return
		}
	}
}

func followOrigin(v View, s *api.VolumeStandby, volume string, o *api.StandbyOrigin) (lost string) {
	var last *api.VolumeMove
	for _, m := range v.Moves(volume) {
		if m.Phase == api.MoveCommitted && (m.From == o.NodeID || m.To == o.NodeID) &&
			!m.CreatedAt.Before(s.CreatedAt) && (last == nil || m.CreatedAt.After(last.CreatedAt)) {
			last = m
		}
	}
	isBound := func() bool {
		b := bindingOn(v, volume, o.NodeID)
		return b != nil && !b.Released
	}
	switch {
	case last == nil || last.From != o.NodeID:
	case last.Failover && (last.Standby == s.ID || !isBound()):
		return "has failed over" // a copy that the failover did not use can contain later writes
	case !isBound():
		*o = api.StandbyOrigin{NodeID: last.To, Moved: numbersRounds(v)}
		if o.Moved { // the move would have been aborted if its source had been older
			s.NextRound = cmp.Or(s.NextRound, s.Round+1)
		}
	}
	created, _ := v.Node(o.NodeID).VolumeOrigin(volume)
	o.Created = cmp.Or(o.Created, created)
	switch {
	case !isBound():
		return "is no longer bound to node " + hostname(v, volume, o.NodeID)
	case created != 0 && created != o.Created:
		return "was created again on node " + hostname(v, volume, o.NodeID)
	}
	return ""
}

// adopt stores the copies that only their nodes know. They never resume, because their data may be newer than the
// volume that the managers know.
func (p *standbyPlanner) adopt() {
	for _, n := range p.nodes {
		for _, r := range n.Standbys {
			if p.next[r.ID] == nil && !orchestrate.Down(n) && p.load[n.ID] < api.MaxStandbys {
				s := p.create(&api.VolumeStandby{ID: r.ID, Volumes: r.Volumes, From: r.From, To: n.ID,
					Stopped: stoppedFound})
				if storedRound(r) != 0 && numbersRounds(p.v) {
					s.Round, s.NextRound, s.Origins = r.Round, 1, provenOrigins(p.v, r)
				}
			}
		}
	}
}

func (p *standbyPlanner) create(s *api.VolumeStandby) *api.VolumeStandby {
	p.next[s.ID], p.created = s, append(p.created, s)
	p.load[s.To] += len(s.Volumes)
	return s
}

// planGroup selects the current copy of a group, and updates its settings.
func (p *standbyPlanner) planGroup(g standbyGroup) {
	policy := StandbyPolicyOf(p.v, g.services...)
	var origins []api.StandbyOrigin
	settled := !orchestrate.Down(g.from) && g.from.ProtocolVersion() >= labels.StandbyCopyVersion
	for _, volume := range g.volumes {
		created, _ := g.from.VolumeOrigin(volume)
		origins = append(origins, api.StandbyOrigin{NodeID: g.from.ID, Created: created})
		settled = settled && g.from.HasLocalVolume(volume) && checkIdle(p.v, volume, g.from.ID) == nil
		p.reasons[volumeOnNode{volume, g.from.ID}] = cmp.Or(policy.Reason, "no copy on another node replaces it")
	}
	copies := p.copiesOf(g.from.ID, g.volumes)
	// A round would raise the number of an outdated volume.
	isNewer := func(s *api.VolumeStandby) bool { return IsNewer(p.v, s) }
	if policy.Interval == 0 || slices.ContainsFunc(copies, isNewer) {
		return
	}
	var current *api.VolumeStandby
	usable := map[string]*api.VolumeStandby{}
	replaced := 0
	for _, s := range copies {
		if s.Stopped == stoppedReplaced {
			replaced++
		}
		if !slices.Equal(s.Volumes, g.volumes) || hasDiverged(s) || p.isTargetGone(s) {
			continue
		}
		if s.Stopped == "" {
			current = s
		}
		if s.Stopped == "" || slices.Equal(s.Origins, origins) {
			usable[s.To] = s
		}
	}
	if settled {
		current = p.place(g, current, usable, origins)
	}
	if current == nil {
		return
	}
	if current.Stopped != "" || current.Interval != policy.Interval {
		current.Started = p.now.UTC()
	}
	if current.Stopped != "" {
		p.resume(current)
	}
	current.Interval, current.PauseLimit = policy.Interval, policy.PauseLimit
	if numbersRounds(p.v) {
		current.Rate, current.AcceptShrink = g.rate(p.v), replaced >= shrinkCopies
	}
	for _, volume := range g.volumes {
		p.current[volumeOnNode{volume, g.from.ID}] = current
	}
}

// isTargetGone reports whether the target was removed, or has joined again as a new node with the copy.
func (p *standbyPlanner) isTargetGone(s *api.VolumeStandby) bool {
	to := p.v.Node(s.To)
	return to == nil || orchestrate.Down(to) && slices.ContainsFunc(p.nodes, func(n *api.Node) bool {
		return n.Supersedes(to) && n.StandbyReport(s.ID).ID != ""
	})
}

// retire stops or discards a copy unless it is current. It returns true if the object has no data left to describe.
func (p *standbyPlanner) retire(s *api.VolumeStandby) bool {
	if p.current[volumeOnNode{s.Volumes[0], s.From}] == s {
		return false
	}
	if gone := p.isTargetGone(s); gone || isHeld(p.v, s) {
		return gone
	}
	r := reportOf(p.v, s)
	if r.Failure == api.StandbyDamaged && !s.Discard {
		s.Origins, s.Stopped = nil, "it is damaged, but may still contain data"
		return false
	}
	if len(s.Origins) > 0 && !s.Discard && !hasDiverged(s) {
		p.supersede(s, r)
	}
	if orchestrate.Down(p.v.Node(s.To)) {
		return false // its report may be outdated
	}
	if r.ID == "" { // a node reports a damaged copy only after it has received the object
		return s.Discard
	}
	// An empty copy on a full node stays, so that the node is not selected again.
	if r.Time.IsZero() && (r.Failure != api.StandbyNoSpace || s.Stopped != StoppedSuperseded) {
		s.Discard = true
	}
	return false
}

// supersede stops a copy, and discards it if newer copies contain all of its volumes.
func (p *standbyPlanner) supersede(s *api.VolumeStandby, r api.StandbyReport) {
	newer, size := r.ID != "" && hasFreshReport(p.v.Node(s.To)), int64(0)
	counted := map[string]bool{}
	for i, o := range s.Origins {
		source := volumeOnNode{s.Volumes[i], o.NodeID}
		next := p.current[source]
		if p.v.Node(o.NodeID) == nil {
			s.Stopped = "node " + hostname(p.v, source.volume, o.NodeID) + " was removed"
			return
		}
		if next == nil || next.To == next.From && s.To != next.To {
			s.Stopped = cmp.Or(p.reasons[source], "volume "+source.volume+" can no longer be copied")
			return
		}
		own := reportOf(p.v, next)
		newer = newer && own.Time.After(r.Time) && !orchestrate.Down(p.v.Node(next.To)) &&
			(s.Round == 0 || s.NextRound > s.Round && (o.Moved || own.Round > s.Round))
		if !counted[next.ID] {
			counted[next.ID], size = true, size+own.Size
		}
	}
	// A first round cannot tell that its source was emptied.
	if r.Failure == api.StandbySourceReplaced || newer && size < r.Size/2 {
		s.Origins, s.Stopped = nil, "the volume has lost most of its data since this copy"
		return
	}
	s.Stopped, s.Discard = StoppedSuperseded, newer
}
