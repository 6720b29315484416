package localvolumes

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/orchestrate"
)

// newestWhere returns the newest complete standby copy of a volume that meets a condition, or nil.
func newestWhere(v View, volume string, condition func(*api.VolumeStandby) bool) (newest *api.VolumeStandby) {
	var at time.Time
	for _, s := range v.Standbys(volume) {
		if reportOf(v, s).Time.After(at) && !s.Discard && condition(s) {
			newest, at = s, reportOf(v, s).Time
		}
	}
	return newest
}

// seedOn returns the ID of the standby copy from which a move to the node can start, or "".
func seedOn(v View, m *api.VolumeMove, nodeID string) string {
	s := newestWhere(v, m.Volumes[0], func(s *api.VolumeStandby) bool {
		return s.From == m.From && s.To == nodeID && !isKept(v, s)
	})
	if s == nil {
		return ""
	}
	return s.ID
}

func isActive(v View, volume, nodeID string) bool {
	b := bindingOn(v, volume, nodeID)
	return b != nil && !b.Released
}

// FindFailover returns the standby copy that an operator means, and the node whose copy it replaces. That node is not
// the source of the standby copy if the tasks have left the source since. from is as in FindCopy. id may be empty.
func FindFailover(v View, volume, from, id string) (s *api.VolumeStandby, fromID string, err error) {
	bound := len(activeBindings(v, volume)) > 0
	s = newestWhere(v, volume, func(s *api.VolumeStandby) bool {
		return s.ID == id || id == "" && (bound || slices.Contains([]string{"", s.From, Ref(v, volume, s.From)}, from))
	})
	if s == nil {
		return nil, "", api.Errorf(api.NotFound, "no complete standby copy of volume %.255s was found: run `netctl "+
			"volume ls --all-nodes` to list the copies", volume)
	}
	if fromID = s.From; bound && (id == "" || !isActive(v, volume, s.From)) {
		if fromID, err = FindCopy(v, volume, from); err != nil {
			return nil, "", err
		}
	}
	if id == "" {
		if s = NewestStandby(v, volume, fromID); s == nil {
			return nil, "", api.Errorf(api.NotFound, "volume %s on node %s has no complete standby copy%s", volume,
				hostname(v, volume, fromID), stoppedAdvice(v, volume))
		}
		if !isLost(v, s, fromID) {
			s = cmp.Or(newestWhere(v, volume, func(kept *api.VolumeStandby) bool {
				return kept.From == fromID && lacksDataOf(v, kept)
			}), s)
		}
	}
	// Only its ID selects a stopped copy in place of intact data, so that a repeated command discards no writes.
	if !isLost(v, s, fromID) && (id == "" || s.Stopped == "") {
		return nil, "", api.Errorf(api.Conflict, "node %s is up and has volume %s, so a failover would lose the "+
			"latest writes: use `netctl volume move %s NODE`%s", hostname(v, volume, fromID), volume,
			copyArgs(v, volume, fromID), stoppedAdvice(v, volume))
	}
	return s, fromID, nil
}

// isLost reports whether the node cannot provide the data of the standby copy's volumes.
func isLost(v View, s *api.VolumeStandby, nodeID string) bool {
	n := v.Node(nodeID)
	recreated := func(volume string) bool {
		created, empty := n.VolumeOrigin(volume)
		return s.Stopped != "" && empty && created >= reportOf(v, s).Time.Unix()
	}
	return orchestrate.Down(n) || slices.ContainsFunc(s.Volumes, n.LacksLocalVolume) ||
		s.From == nodeID && (lacksDataOf(v, s) || slices.ContainsFunc(s.Volumes, recreated))
}

// lacksDataOf reports whether the source's volumes are older than a copy, or were emptied or replaced after it. A
// volume that arrived later with its data, as in a failover, is the operator's choice.
func lacksDataOf(v View, s *api.VolumeStandby) bool {
	r := reportOf(v, s)
	arrivedLater := func(volume string) bool {
		created, empty := v.Node(s.From).VolumeOrigin(volume)
		return !empty && created > r.Time.Unix()
	}
	replaced := r.Failure == api.StandbySourceReplaced || IsReplaced(v, s)
	return IsNewer(v, s) || replaced && !slices.ContainsFunc(s.Volumes, arrivedLater)
}

func describeStandby(v View, s *api.VolumeStandby) string {
	return fmt.Sprintf("the standby copy of %s UTC on node %s", reportOf(v, s).Time.UTC().Format(time.DateTime),
		hostname(v, s.Volumes[0], s.To))
}

// stoppedAdvice returns a further sentence that names the newest stopped copy, or "".
func stoppedAdvice(v View, volume string) string {
	s := newestWhere(v, volume, func(s *api.VolumeStandby) bool { return s.Stopped != "" })
	if s == nil {
		return ""
	}
	return fmt.Sprintf(". To return to %s, run `netctl volume failover --standby %s %s`", describeStandby(v, s), s.ID,
		volume)
}

// reachableStandby returns the result of NewestStandby if its node is up, and otherwise nil.
func reachableStandby(v View, volume, nodeID string) *api.VolumeStandby {
	if s := NewestStandby(v, volume, nodeID); s != nil && !orchestrate.Down(v.Node(s.To)) {
		return s
	}
	return nil
}

// failoverAdvice returns the instruction that replaces a lost copy with its standby copy, or "" if that is impossible.
func failoverAdvice(v View, volume, nodeID string) string {
	s := reachableStandby(v, volume, nodeID)
	if s == nil {
		return ""
	}
	return fmt.Sprintf("use %s with `netctl volume failover %s`", describeStandby(v, s), copyArgs(v, volume, nodeID))
}

// NewFailover validates a result of FindFailover, and returns the move that activates the standby copy.
func NewFailover(v View, id string, s *api.VolumeStandby, fromID string) (*api.VolumeMove, error) {
	m := &api.VolumeMove{
		ID: id, Volumes: s.Volumes, From: fromID, To: s.To, Standby: s.ID, Failover: true, Phase: api.MoveCopying,
	}
	for _, volume := range m.Volumes {
		if err := cmp.Or(checkIdle(v, volume, m.From), checkIdle(v, volume, m.To)); err != nil {
			return nil, err
		}
	}
	return m, checkFailover(v, m)
}

func checkFailover(v View, m *api.VolumeMove) error {
	host := hostname(v, m.Volumes[0], m.To)
	if orchestrate.Down(v.Node(m.To)) {
		return api.Errorf(api.Conflict, "the standby copy is on node %s, which %s", host, absence(v, m.To))
	}
	for _, volume := range m.Volumes {
		if m.To != m.From && (isClaimed(v, volume, m.To) || isInUse(v, volume, m.To)) {
			return api.Errorf(api.Conflict, "tasks use another volume named %s on node %s: first move it away with "+
				"`netctl volume move --from %[2]s %[1]s NODE`", volume, host)
		}
		if bound := nodesOf(activeBindings(v, volume)); len(bound) > 0 && !slices.Contains(bound, m.From) {
			return api.Errorf(api.Conflict, "the standby copy includes volume %s, which is now bound to node %s: "+
				"first run `netctl volume release %[1]s`", volume, hostnames(v, volume, bound))
		}
	}
	if orchestrate.Down(v.Node(m.From)) {
		return nil
	}
	return checkTasks(v, m)
}

// FailoverWarning returns why the tasks could not start after a failover, or "". That does not prevent the failover,
// because the data has no other place, and the operator can change the service or the node afterwards.
func FailoverWarning(v View, sched Scheduler, m *api.VolumeMove) string {
	if to := v.Node(m.To); !orchestrate.Available(to) {
		return fmt.Sprintf("node %s does not accept tasks: run `netctl node update --availability active %[1]s`",
			hostname(v, m.Volumes[0], m.To))
	}
	if m.From == m.To {
		return ""
	}
	users := usersOf(v, m)
	for _, u := range users {
		for _, volume := range u.volumes {
			if !slices.Contains(m.Volumes, volume) && isClaimed(v, volume, m.From) {
				advice := replace(v, volume, m.From)
				if from := v.Node(m.From); !orchestrate.Down(from) && from.HasLocalVolume(volume) {
					advice = moveAdvice(v, volume, m.From, hostname(v, volume, m.To))
				}
				return fmt.Sprintf("service %s also uses %s, which is not part of the standby copy: %s",
					u.service.Spec.Name, noun(volume), advice)
			}
		}
	}
	if err := checkUsersFit(v, sched, m, users); err != nil {
		return err.Error()
	}
	return ""
}

// planFailover advances a failover that is neither aborted nor finished. The target changes nothing before the commit,
// and afterwards repeats its work until it succeeds. An interruption therefore cannot lose the standby copy.
func planFailover(v View, m *api.VolumeMove) (ops []api.Op) {
	next, result := *m, resultOf(v, m, m.To)
	done := func(nodeID string) bool {
		r := resultOf(v, m, nodeID)
		return v.Node(nodeID) == nil || r != nil && r.Error == ""
	}
	if !m.Undecided() {
		if m.From != m.To && (done(m.To) || orchestrate.Down(v.Node(m.To))) {
			ops = transferClaims(v, m)
		}
		if next.Finished = len(ops) == 0 && done(m.To) && done(m.From); next.Finished {
			ops = append(ops, api.Update(&next))
		}
		return ops
	}
	switch err := checkFailover(v, m); {
	case err != nil:
		return []api.Op{api.Update(m.Aborted(err.Error()))}
	case result == nil:
		return nil
	case result.Error != "":
		return []api.Op{api.Update(m.Aborted(result.Error))}
	}
	for _, volume := range m.Volumes {
		if !isActive(v, volume, m.From) {
			ops = append(ops, activate(v, volume, nodeOrStub(v, m.From))) // for transferClaims
		}
	}
	next.Phase = api.MoveCommitted
	return append(ops, api.Update(&next))
}

// forgottenFailover returns the node to which a bound copy was failed over without the managers' knowledge, or "". That
// happens after a restore of an older snapshot. With several bound copies, the replaced copy is unknown.
func forgottenFailover(v View, volume, nodeID string) string {
	if bound := activeBindings(v, volume); len(bound) != 1 || bound[0].NodeID != nodeID {
		return ""
	}
	own, _ := v.Node(nodeID).VolumeOrigin(volume)
	for _, n := range v.NodesWithVolume(volume) {
		if created, _ := n.VolumeOrigin(volume); created > own && slices.Contains(n.Volumes.FailedOver, volume) &&
			bindingOn(v, volume, n.ID) == nil && checkIdle(v, volume, n.ID) == nil {
			return n.ID
		}
	}
	return ""
}
