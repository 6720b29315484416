package leader

import (
	"cmp"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/localvolumes"
	"shoal/control/store"
)

// allStandbys is the only key of the planner of standby copies, because they compete for their targets.
var allStandbys = api.Key{Kind: api.KindVolumeStandby}

// pausePerStandby spaces the plans, so that their share of the leader's time does not grow with the cluster.
const pausePerStandby = 2 * time.Millisecond

func (s *reconciler) planVolumeStandbys(d *plannedView, k api.Key) {
	if k != allStandbys {
		return
	}
	stored := store.All[*api.VolumeStandby](d.View)
	if pause := time.Duration(len(stored)) * pausePerStandby; s.now.Sub(s.standbysPlanned).Abs() < pause {
		s.apply(d, k, orchestrate.Plan{Wake: s.standbysPlanned.Add(pause)})
		return
	}
	s.standbysPlanned = s.now
	s.apply(d, k, localvolumes.PlanStandbys(s.now, d.View, s.sched, stored, s.NewID))
}

// wakeVolumeStandbys ignores tasks, and the report of a round that changed no data and ends like the previous round.
func (s *reconciler) wakeVolumeStandbys(c store.Change) {
	switch o := cmp.Or(c.New, c.Old).(type) {
	case *api.Cluster, *api.VolumeBinding, *api.VolumeMove:
		s.queue.add(allStandbys)
	case *api.VolumeStandby:
		s.queue.add(allStandbys)
		if from := s.Store.View().Node(o.From); from != nil && len(from.OutdatedVolumes) > 0 {
			s.wakeServicesWithVolumes(o.From)
		}
	case *api.Service:
		if api.UsesNodeStorage(&o.Spec.TaskTemplate) || s.Store.View().HasVolumeClaims(o.Spec.Name) ||
			o.Spec.Labels[labels.Backup] != "" {
			s.queue.add(allStandbys)
		}
	case *api.Node:
		before, _ := c.Old.(*api.Node)
		if volumesChanged(c) || !sameForOrchestrators(before, o) ||
			!slices.EqualFunc(before.Standbys, o.Standbys, func(a, b api.StandbyReport) bool {
				return a.ID == b.ID && a.Failure == b.Failure && a.Round == b.Round &&
					a.Time.IsZero() == b.Time.IsZero()
			}) {
			s.queue.add(allStandbys)
		}
	}
}
