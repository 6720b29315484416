package localvolumes

import (
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
)

// stopWithdrawn returns the operations that stop a task whose copy of a volume is released or being moved.
func stopWithdrawn(now time.Time, v View, s *api.Service, t *api.Task, newID func() string) []api.Op {
	if t.StandsBy() { // a standby task that is shut down would become a slot
		return []api.Op{orchestrate.SetDesiredState(now, t, swarm.TaskStateRemove)}
	}
	if m := awaitedMove(v, s, t); m != nil && m.Phase == api.MoveStopping {
		return orchestrate.HandOver(now, v, s, t, fmt.Sprintf("volume %s is being moved", m.Volumes[0]), newID)
	}
	return []api.Op{orchestrate.SetDesiredState(now, t, swarm.TaskStateShutdown)}
}

// awaitedMove returns the move that suspends all bound volumes of the task's slot, or nil.
func awaitedMove(v View, s *api.Service, t *api.Task) *api.VolumeMove {
	volumes := orchestrate.BoundVolumes(v, s, t)
	for _, volume := range volumes {
		b := claimedBy(v, volume, claimOf(s, t))
		for _, m := range v.Moves(volume) {
			if b != nil && (b.NodeID == m.From || b.NodeID == m.To) && suspendsTasks(v, m, volume) &&
				len(intersect(volumes, m.Volumes)) == len(volumes) {
				return m
			}
		}
	}
	return nil
}

// planTakeOver decides on a replacement task that was prepared on the target of a move. The task starts only after its
// slot is bound to that node's copies. It is shut down if the move ends in any other way.
func planTakeOver(now time.Time, v View, s *api.Service, t *api.Task) []api.Op {
	if m := awaitedMove(v, s, t); m != nil && m.To == t.NodeID {
		return nil
	}
	bound := orchestrate.BoundVolumes(v, s, t)
	locked := func(volume string) bool { return lockingMove(v, volume, t.NodeID) != nil }
	elsewhere := func(volume string) bool {
		b := claimedBy(v, volume, claimOf(s, t))
		return b == nil || b.NodeID != t.NodeID
	}
	switch {
	case slices.ContainsFunc(mounts(s, t), locked), slices.ContainsFunc(bound, elsewhere):
		return []api.Op{orchestrate.SetDesiredState(now, t, swarm.TaskStateShutdown)}
	case len(bound) > 0 && orchestrate.AloneInSlot(v, t):
		return []api.Op{orchestrate.SetDesiredState(now, t, swarm.TaskStateRunning)}
	}
	return nil
}
