package localvolumes

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
)

func reportOf(v View, s *api.VolumeStandby) api.StandbyReport {
	return v.Node(s.To).StandbyReport(s.ID)
}

// CurrentStandby returns the standby copy that rounds update from a node's volume, or nil. Its first round may not be
// complete. Any other copy can contain outdated or unrelated data.
func CurrentStandby(v View, volume, fromID string) *api.VolumeStandby {
	for _, s := range v.Standbys(volume) {
		if s.From == fromID && s.Stopped == "" && !s.Discard {
			return s
		}
	}
	return nil
}

// NewestStandby returns the best complete copy of a node's volume, which may be stopped, or nil. It prefers a copy of
// the present volume to a copy of an earlier volume with that name, and then another node that is up.
func NewestStandby(v View, volume, fromID string) *api.VolumeStandby {
	copies := slices.DeleteFunc(v.Standbys(volume), func(s *api.VolumeStandby) bool {
		return s.From != fromID || s.Discard || reportOf(v, s).Time.IsZero()
	})
	if len(copies) == 0 {
		return nil
	}
	score := func(s *api.VolumeStandby) (score int) {
		up, remote := !orchestrate.Down(v.Node(s.To)), s.To != s.From
		for _, preferred := range []bool{up || remote, len(s.Origins) > 0, up, remote} {
			score *= 2
			if preferred {
				score++
			}
		}
		return score
	}
	return slices.MaxFunc(copies, func(a, b *api.VolumeStandby) int {
		return cmp.Or(score(a)-score(b), reportOf(v, a).Time.Compare(reportOf(v, b).Time))
	})
}

// StandbyStatus returns a standby copy as users see it.
func StandbyStatus(now time.Time, v View, s *api.VolumeStandby) api.StandbyStatus {
	r := reportOf(v, s)
	status := api.StandbyStatus{
		ID: s.ID, Volumes: s.Volumes, From: hostname(v, s.Volumes[0], s.From), To: hostname(v, s.Volumes[0], s.To),
		Time: r.Time, Paused: r.Paused, Interval: s.Interval, SourceDown: orchestrate.Down(v.Node(s.From)),
		Stopped: s.Stopped, Error: r.Error, Syncing: s.Stopped == "" && s.Requested > r.Requested,
		Replaced: IsReplaced(v, s) && numbersRounds(v), FetchingImages: r.FetchingImages, ImageError: r.ImageError,
	}
	if !r.Time.IsZero() {
		status.Age = max(now.Sub(r.Time), 0)
	}
	if why := absentEnd(v, s); why != "" && s.Stopped == "" {
		status.Syncing, status.FetchingImages, status.Error = false, false, why
	}
	return status
}

// absentEnd names the source or the target if it is unreachable. Otherwise, it returns "".
func absentEnd(v View, s *api.VolumeStandby) string {
	for _, id := range []string{s.To, s.From} {
		if orchestrate.Down(v.Node(id)) {
			return "node " + hostname(v, s.Volumes[0], id) + " " + absence(v, id)
		}
	}
	return ""
}

// RoundRequest is an operator's request for an immediate round.
type RoundRequest struct {
	Volume, FromID string
	// AcceptOlder continues with a volume that is older than a standby copy. That copy is kept.
	AcceptOlder bool
}

// RequestRound returns the current standby copy of a volume with a request for a round, and the operations that store
// it. The copy can be new. The other arguments are those of PlanStandbys.
func RequestRound(now time.Time, v View, sched Scheduler, stored []*api.VolumeStandby, newID func() string,
	r RoundRequest,
) (*api.VolumeStandby, []api.Op, error) {
	if err := checkIdle(v, r.Volume, r.FromID); err != nil {
		return nil, nil, err
	}
	older := checkNotOlder(v, r.FromID, r.Volume)
	if older != nil && !r.AcceptOlder {
		return nil, nil, older
	}
	var ops []api.Op
	s, write := CurrentStandby(v, r.Volume, r.FromID), api.Update
	if s == nil || older != nil || IsReplaced(v, s) {
		p := newStandbyPlanner(now, v, sched, newID)
		p.requested, p.acceptOlder = volumeOnNode{r.Volume, r.FromID}, r.AcceptOlder
		ops, s = p.plan(stored).Ops, p.current[p.requested]
		ops = slices.DeleteFunc(ops, func(op api.Op) bool { // the leader plans the other volumes
			other := op.Object.(*api.VolumeStandby)
			return other == s || other.From != r.FromID || !slices.Contains(other.Volumes, r.Volume)
		})
		if slices.Contains(p.created, s) {
			write = api.Create
		}
	}
	if s == nil && older != nil { // the choice also applies to a volume that is no longer copied
		return nil, ops, nil
	}
	if s == nil {
		return nil, nil, api.Errorf(api.Conflict, "%s has no standby copy that is being updated: set the service "+
			"label %s, or run `netctl status` for the reason", noun(r.Volume), labels.Standby)
	}
	if why := absentEnd(v, s); why != "" {
		return nil, nil, api.Errorf(api.Conflict, "volume %s cannot be copied, because %s", r.Volume, why)
	}
	next := *s
	next.Requested = max(s.Requested, reportOf(v, s).Requested) + 1 // the report is ahead after a restore
	return &next, append(ops, write(&next)), nil
}

// DiscardStandby returns the operations that delete a copy at an operator's request.
func DiscardStandby(v View, s *api.VolumeStandby) ([]api.Op, error) {
	if isHeld(v, s) {
		return nil, api.Errorf(api.Conflict, "volume %s is being moved: wait for the move to end", s.Volumes[0])
	}
	next := *s
	next.Discard, next.Stopped = true, "an operator has removed it"
	return []api.Op{api.Update(&next)}, nil
}

// CopyArgs returns the command-line arguments that select a node's copy.
func CopyArgs(v View, volume, nodeID string) string { return copyArgs(v, volume, nodeID) }

// LostVolume returns the task's first volume that is unreachable or missing and has a standby copy on a node that is
// up, with that copy. Otherwise, the copy is nil.
func LostVolume(v View, s *api.Service, t *api.Task) (string, *api.VolumeStandby) {
	for _, volume := range orchestrate.BoundVolumes(v, s, t) {
		b := claimedBy(v, volume, claimOf(s, t))
		if b == nil || !orchestrate.Down(v.Node(b.NodeID)) && !v.Node(b.NodeID).LacksLocalVolume(volume) {
			continue
		}
		if standby := reachableStandby(v, volume, b.NodeID); standby != nil {
			return volume, standby
		}
	}
	return "", nil
}

// StandbyAge describes the age of a copy in whole minutes or larger units.
func StandbyAge(now time.Time, v View, s *api.VolumeStandby) string {
	status, age := StandbyStatus(now, v, s), "less than a minute"
	if status.Time.IsZero() {
		return "node " + status.To + " has no complete copy"
	}
	if status.Age >= time.Minute {
		age = strings.ToLower(units.HumanDuration(status.Age))
	}
	return "the standby copy on " + status.To + " is " + age + " old"
}
