package orchestrate

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

const (
	// MovesAtOnce is how many tasks of a service leave drained nodes at a time, unless its updates take more. It is
	// also how many tasks are on their way to one node for rebalancing.
	MovesAtOnce = 3
	// RoomTimeout is how long a task stays on a drained node while no node has room for its successor. Then it stops,
	// as in Docker: a drain of the only node that fits must end too.
	RoomTimeout = 30 * time.Second
	// moveTimeout is how long a successor may take to run if the task that it replaces may as well stay.
	moveTimeout = 10 * time.Minute
	// moveMonitorMax bounds how long a task waits for the monitoring of its successor.
	moveMonitorMax = time.Minute
	// movePause is the least time between a successor's failure and the next one.
	movePause = api.DefaultRestartDelay
)

// PlanMoves gives successors to the tasks that wait on drained nodes, a few at a time. StopSurplus stops such a task
// once its successor has run for the monitoring period. PlanMoves also gives up moves that get nowhere. newID returns
// the ids of new tasks.
func PlanMoves(now time.Time, v View, s *api.Service, newID func() string) Plan {
	var p Plan
	if s.Spec.Mode.Replicated == nil {
		return p
	}
	var waiting []*Slot
	free := movesAtOnce(s)
	for _, slot := range Slots(s, v.TasksByService(s.ID)) {
		old, next := slot.moving()
		switch {
		case old == nil || p.Full():
		case next != nil && TakesOver(next):
			finishHandover(&p, now, old, next)
		case !Leaves(v, s, old):
			cancelMove(&p, now, old, next)
		case next == nil:
			waiting = append(waiting, slot)
		case assigned(next):
			free--
		case now.Before(api.Deadline(now, next.CreatedAt, RoomTimeout)):
			p.WakeAt(next.CreatedAt.Add(RoomTimeout))
			if next.Status.Err == "" { // the scheduler has not seen it yet
				free--
			}
		default:
			p.Add(SetDesiredState(now, old, swarm.TaskStateShutdown))
		}
	}
	for _, slot := range waiting {
		old, last := slot.Running(), slot.Newest()
		if due := api.Deadline(now, last.Status.Timestamp, movePause); ended(last) && now.Before(due) {
			p.WakeAt(due)
		} else if free--; free >= 0 && !p.Full() {
			reason := v.Node(old.NodeID).Description.Hostname + " is drained"
			p.Add(api.Create(NewSuccessor(now, v, newID(), s, old, reason)))
		}
	}
	return p
}

// monitoredUntil returns the end of a successor's monitoring period, or the zero time if it has not started. If the
// successor fails before then, the task that it replaces keeps running.
func monitoredUntil(now time.Time, s *api.Service, next *api.Task) time.Time {
	if next.StartedAt.IsZero() {
		return time.Time{}
	}
	return api.Deadline(now, next.StartedAt, min(api.WithUpdateDefaults(s.Spec.UpdateConfig).Monitor, moveMonitorMax))
}

func movesAtOnce(s *api.Service) int {
	parallelism := api.WithUpdateDefaults(s.Spec.UpdateConfig).Parallelism
	return int(min(max(cmp.Or(parallelism, MaxPlanOps), MovesAtOnce), MaxPlanOps))
}

// cancelMove stops the successor of a task that may stay, if the scheduler has refused it or it does not get to run.
func cancelMove(p *Plan, now time.Time, old, next *api.Task) {
	if next == nil || next.Move.Replaces != old.ID || next.Status.State == swarm.TaskStateRunning {
		return
	}
	due := api.Deadline(now, next.CreatedAt, moveTimeout)
	if now.Before(due) && (assigned(next) || next.Status.Err == "") {
		p.WakeAt(due)
	} else {
		p.Add(SetDesiredState(now, next, swarm.TaskStateShutdown))
	}
}

// NewSuccessor returns a task that starts beside old, and takes its place once it runs. reason is for users.
func NewSuccessor(now time.Time, v View, id string, s *api.Service, old *api.Task, reason string) *api.Task {
	t := NewReplacement(now, v, id, s, old)
	t.Move = api.Move{Replaces: old.ID, Reason: reason}
	return t
}

// moving returns the slot's running task, and the one that is to take its place by a move or an update. Either may be
// nil.
func (s *Slot) moving() (old, next *api.Task) {
	if old = s.Running(); old == nil {
		return nil, nil
	}
	for _, t := range s.Live() {
		if t.ID == old.Move.Replaces { // the successor runs, and is being monitored
			return t, old
		}
		if t != old {
			return old, t
		}
	}
	return old, nil
}

func assigned(t *api.Task) bool { return api.Rank(t.Status.State) >= api.Rank(swarm.TaskStateAssigned) }

// Leaves reports whether the task is on a drained node, and runs there until its successor does.
func Leaves(v View, s *api.Service, t *api.Task) bool {
	n := v.Node(t.NodeID)
	return !Down(n) && Drained(n) && !n.DrainsNow() && mayMove(v, s, t)
}

// mayMove reports whether a successor may start beside the task. The task may be of an earlier version of the service,
// with mounts and ports that the service no longer has.
func mayMove(v View, s *api.Service, t *api.Task) bool {
	was := &api.Service{}
	was.Spec.Labels, was.Spec.TaskTemplate = s.Spec.Labels, t.Spec
	was.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: t.Ports}
	return t.Status.State == swarm.TaskStateRunning && t.ShouldRun() && s.Spec.Mode.Replicated != nil &&
		s.StartsFirst() && was.StartsFirst() && !neverRestarts(t) && !t.UsesServiceAddrs() &&
		v.Cluster().AgreedVersion().Managers >= api.MoveVersion
}

// Movable returns the tasks that rebalancing may move to a node that has been available since the given time: those
// that were made before, so that no task goes back and forth, and have nothing on their node. There are none while the
// service has an update under way, or a slot that is neither running nor moving.
func Movable(v View, s *api.Service, since time.Time) (tasks []*api.Task) {
	if !labels.Rebalances(s.Spec.Labels) || s.Updating() || s.AwaitsUpdate() || Paused(s) {
		return nil
	}
	compared := Compare(s)
	for _, slot := range Slots(s, v.TasksByService(s.ID)) {
		old, next := slot.moving()
		if old == nil {
			return nil
		}
		if last := slot.Newest(); next == nil && last != old && last.CreatedAt.After(since) {
			return nil // a successor has failed, and those of other slots would
		}
		n := v.Node(old.NodeID)
		if next == nil && old.CreatedAt.Before(since) && Available(n) && mayMove(v, s, old) && !hasData(old) &&
			!compared.IsDirty(old, n) {
			tasks = append(tasks, old)
		}
	}
	return tasks
}

// hasData reports whether the task may have files on its node that it would miss on another.
func hasData(t *api.Task) bool {
	return !t.Observed.ImageHasNoVolume || api.WritesMounts(&t.Spec) ||
		slices.ContainsFunc(t.Spec.ContainerSpec.Mounts, func(m mount.Mount) bool { return m.Type == mount.TypeVolume })
}

// LeavesAfter says, for users, what a task waits for before it leaves its drained node; "" if it does not wait.
// slots are those of its service.
func LeavesAfter(v View, s *api.Service, t *api.Task, slots []*Slot) string {
	i, found := slices.BinarySearchFunc(slots, t.Slot, func(s *Slot, number int) int { return s.Number - number })
	if !found || !Leaves(v, s, t) {
		return ""
	}
	_, next := slots[i].moving()
	switch last := slots[i].Newest(); {
	case next == nil && ended(last):
		return "stays running until its replacement starts, and the last replacement failed: " + cmp.Or(last.Status.Err,
			"it exited")
	case next == nil:
		return "stays running until its replacement is created: only a few tasks of a service move at a time"
	case !assigned(next):
		return fmt.Sprintf("stays running for up to %s until its replacement is scheduled: %s",
			RoomTimeout, cmp.Or(next.Status.Err, "the replacement was just created"))
	}
	text := "stays running until its replacement starts"
	if next.Status.State == swarm.TaskStateRunning {
		text = "stays running while its replacement is monitored"
	}
	if n := v.Node(next.NodeID); n != nil {
		text += " on " + n.Description.Hostname
	}
	return text + ": " + cmp.Or(next.Status.Err, string(next.Status.State))
}
