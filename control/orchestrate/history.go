package orchestrate

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

const (
	// pastTasks is the most ended tasks that a service keeps, whatever its limit is, since every manager holds them
	// in memory.
	pastTasks = 20_000
	// orphanAfter is how long a node must be down before its tasks are considered lost.
	orphanAfter = 24 * time.Hour
)

// PlanHistory deletes the tasks of a service that are no longer needed: those whose desired state is remove, once they
// have stopped, and the ended tasks of each slot except the newest few. It also marks tasks as orphaned if their node
// was removed or has been down for a day, which frees what they hold. If the service was deleted, it removes all its
// tasks.
func PlanHistory(now time.Time, v View, serviceID string) Plan {
	var p Plan
	s := v.Service(serviceID)
	tasks := v.TasksByService(serviceID)
	var kept []*api.Task
	for _, t := range tasks {
		if p.Full() {
			return p
		}
		if s == nil || t.DesiredState == swarm.TaskStateRemove {
			deleteTask(&p, now, v, t)
		} else {
			if !AwaitsVolumeNode(v, s, t) {
				orphanTask(&p, now, v, t)
			}
			kept = append(kept, t)
		}
	}
	if s == nil {
		return p
	}
	slots := Slots(s, kept)
	keep, compared := historyLimit(v.Cluster(), s, len(slots)), Compare(s)
	for _, slot := range slots {
		if p.Full() {
			return p
		}
		trimSlot(&p, s, slot, keep, slot.Current(v, compared)[0])
	}
	return p
}

// deleteTask deletes a task that has stopped or was never assigned, or whose node cannot report any more. For any other
// task it sets the desired state to remove.
func deleteTask(p *Plan, now time.Time, v View, t *api.Task) {
	unassigned := api.Rank(t.Status.State) < api.Rank(swarm.TaskStateAssigned)
	switch {
	case unassigned || !mayRun(v, t):
		p.Add(api.Delete(t))
	case t.DesiredState != swarm.TaskStateRemove:
		p.Add(SetDesiredState(now, t, swarm.TaskStateRemove))
	}
}

// orphanTask marks a task as orphaned if no node will ever report its end.
func orphanTask(p *Plan, now time.Time, v View, t *api.Task) {
	if !t.Alive() || t.NodeID == "" {
		return
	}
	n := v.Node(t.NodeID)
	if n != nil {
		if n.Status.State != swarm.NodeStateDown || n.DownSince.IsZero() || n.HasSurvivor(t.ID) {
			return
		}
		if due := n.DownSince.Add(orphanAfter); now.Before(due) {
			p.WakeAt(due)
			return
		}
	}
	c := Clone(t)
	c.Status.State = swarm.TaskStateOrphaned
	c.Status.Timestamp = now
	c.Status.Message = "the task's node is down or was removed"
	p.Add(api.Update(c)) // not if the node has reported the task's end meanwhile
}

// historyLimit returns how many tasks each slot of the service keeps. Together they keep at most pastTasks, unless the
// restart policy limits the attempts: those are counted from the kept tasks.
func historyLimit(c *api.Cluster, s *api.Service, slots int) int {
	keep := api.DefaultTaskHistory
	if c != nil && c.Spec.Orchestration.TaskHistoryRetentionLimit != nil {
		keep = int(*c.Spec.Orchestration.TaskHistoryRetentionLimit)
	}
	if most := 1 + pastTasks/max(slots, 1); keep < 0 || keep > most {
		keep = most
	}
	if policy := s.Spec.TaskTemplate.RestartPolicy; policy != nil && policy.MaxAttempts != nil &&
		*policy.MaxAttempts > 0 {
		keep = max(keep, int(*policy.MaxAttempts)+1)
	}
	return keep
}

// trimSlot deletes the slot's oldest ended tasks beyond keep. The newest task always stays, since a slot exists only
// through its tasks; but of a job, only tasks of the newest runs stay, as many runs as keep. current, the task that
// occupied the slot last, stays too, because it determines whether the slot is restarted.
func trimSlot(p *Plan, s *api.Service, slot *Slot, keep int, current *api.Task) {
	keep = max(keep, 1)
	for i, t := range slot.Tasks {
		if t.Alive() {
			continue
		}
		if t.JobIteration == nil {
			if i >= keep && !t.ShouldRun() && t != current {
				p.Add(api.Delete(t))
			}
			continue
		}
		old := s.JobStatus != nil && t.JobIteration.Index+uint64(keep) <= s.JobStatus.JobIteration.Index
		if (old || i >= keep) && s.RunOver(t.JobIteration.Index) {
			p.Add(api.Delete(t))
		}
	}
}

// PlanStandalone deletes the tasks of containers that belong to no service: somebody started them on a node, on an
// attachable network. They are never restarted or moved. Their task is deleted when it has ended, which frees its
// addresses, and when its node is down or removed, unless the container survives there. It leaves out tasks of
// services.
func PlanStandalone(v View, tasks []*api.Task) Plan {
	var p Plan
	for _, t := range tasks {
		if t.Standalone() && !mayRun(v, t) && !v.Node(t.NodeID).HasSurvivor(t.ID) {
			p.Add(api.Delete(t))
		}
	}
	return p
}
