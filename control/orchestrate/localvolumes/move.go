package localvolumes

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/template"
)

// moveRetention is how long a finished move stays, so that users can read its result.
const moveRetention = time.Hour

// PlanMove advances a move by one step. m must be the stored move. A phase therefore has effects only after it was
// committed, and a new leader continues where the old leader stopped.
func PlanMove(now time.Time, v View, sched Scheduler, m *api.VolumeMove) (p orchestrate.Plan) {
	next := *m
	switch {
	case m.Finished:
		if due := m.UpdatedAt.Add(moveRetention); now.Before(due) {
			p.WakeAt(due)
		} else {
			p.Add(api.Delete(m))
		}
		return p
	case m.Failover && m.Phase != api.MoveAborted:
		p.Add(planFailover(v, m)...)
	case m.Undecided():
		result := resultOf(v, m, m.To)
		if why := abortReason(v, sched, m, result); why != "" {
			next = *m.Aborted(why)
		} else if result != nil && m.Phase == api.MoveCopying {
			next.Phase = api.MoveStopping
		} else if result != nil {
			next.Phase = api.MoveCommitted
		}
	case m.Phase == api.MoveAborted:
		next.Finished = m.Failover || v.Node(m.To) == nil || resultOf(v, m, m.To) != nil
	default:
		p.Add(transferClaims(v, m)...)
		next.Finished = len(p.Ops) == 0 && (v.Node(m.From) == nil || resultOf(v, m, m.From) != nil)
	}
	if next.Phase != m.Phase || next.Finished {
		p.Add(api.Update(&next))
	}
	return p
}

// resultOf returns what a node has reported for the current phase, or nil.
func resultOf(v View, m *api.VolumeMove, nodeID string) *api.VolumeMoveResult {
	if n := v.Node(nodeID); n != nil {
		for i, r := range n.VolumeMoveResults {
			if r.MoveID == m.ID && r.Phase == m.Phase {
				return &n.VolumeMoveResults[i]
			}
		}
	}
	return nil
}

// abortReason returns why an undecided move cannot continue, or "". result is the target's result, and may be nil.
func abortReason(v View, sched Scheduler, m *api.VolumeMove, result *api.VolumeMoveResult) string {
	first := m.Volumes[0]
	switch {
	case orchestrate.Down(v.Node(m.To)):
		return fmt.Sprintf("node %s %s", hostname(v, first, m.To), absence(v, m.To))
	case !orchestrate.Available(v.Node(m.To)):
		return fmt.Sprintf("node %s no longer accepts tasks", hostname(v, first, m.To))
	case result != nil && result.Error != "":
		return result.Error
	case orchestrate.Down(v.Node(m.From)) && result != nil && m.Phase == api.MoveStopping:
		return "" // the target has all data, and the tasks could not run on the source either
	case orchestrate.Down(v.Node(m.From)):
		return fmt.Sprintf("node %s %s", hostname(v, first, m.From), absence(v, m.From))
	}
	if result != nil && m.Phase == api.MoveCopying { // the tasks are about to stop
		if err := checkMembers(v, m); err != nil {
			return err.Error()
		}
	}
	if err := cmp.Or(checkNotOlder(v, m.From, m.Volumes...), checkTasks(v, m), checkUsers(v, sched, m)); err != nil {
		return err.Error()
	}
	return ""
}

// checkUsers repeats the checks of NewMove that a deployment or a change of the target can invalidate. It returns an
// error if a task could not start on the target after the move.
func checkUsers(v View, sched Scheduler, m *api.VolumeMove) error {
	from, users := v.Node(m.From), usersOf(v, m)
	for _, u := range users {
		for _, volume := range u.volumes {
			b := bindingOn(v, volume, m.From)
			creating := b != nil && !b.Confirmed && !b.Released
			if !slices.Contains(m.Volumes, volume) && !api.IsHostPath(volume) &&
				(creating || from.HasLocalVolume(volume)) {
				return api.Errorf(api.Conflict, "service %s now also uses volume %s, which is not part of the move: "+
					"start the move again", u.service.Spec.Name, volume)
			}
		}
	}
	return checkUsersFit(v, sched, m, users)
}

// usersOf returns the users of the move's volumes on its source.
func usersOf(v View, m *api.VolumeMove) []user {
	return slices.DeleteFunc(usersOn(v, nodeOrStub(v, m.From)), func(u user) bool {
		return len(intersect(u.volumes, m.Volumes)) == 0
	})
}

// nodeOrStub returns a node. For a removed node, the result has only the ID.
func nodeOrStub(v View, id string) *api.Node {
	stub := &api.Node{}
	stub.ID = id
	return cmp.Or(v.Node(id), stub)
}

// checkUsersFit returns an error unless the target can run the users' tasks.
func checkUsersFit(v View, sched Scheduler, m *api.VolumeMove, users []user) error {
	// The stored move must not change.
	tasks, err := describeUsers(v, &api.VolumeMove{Volumes: m.Volumes, From: m.From}, users)
	if err != nil {
		return err
	}
	for _, next := range v.TasksByNode(m.To) {
		if next.Alive() && next.Move.Replaces != "" { // the target has already reserved this slot's resources
			tasks = slices.DeleteFunc(tasks, func(t *api.Task) bool { return t.ID == next.Move.Replaces })
		}
	}
	return cmp.Or(checkHasPaths(v, tasks, v.Node(m.To)), checkFits(sched, tasks, v.Node(m.To)))
}

// checkTasks returns an error if a task on the source uses one of the volumes, and would not stop for the move.
func checkTasks(v View, m *api.VolumeMove) error {
	n := v.Node(m.From)
	for _, t := range v.TasksByNode(m.From) {
		s := v.Service(t.ServiceID)
		if s == nil || !isLive(t) {
			continue
		}
		for _, mount := range api.LocalVolumeMounts(&t.Spec) {
			volume := template.VolumeNameOn(n, s, t, mount.Source)
			if !slices.Contains(m.Volumes, volume) {
				continue
			}
			if template.VolumeName(&s.Spec, mount.Source, t.Slot) == "" {
				return api.Errorf(api.Conflict, "service %s uses volume %s through the template %s, which gives "+
					"another name on another node: use `netctl volume export` and `netctl volume import` to copy "+
					"the data", s.Spec.Name, volume, mount.Source)
			}
			if err := checkFollows(v, s, volume); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkFollows returns an error unless the tasks of a service would follow the volume to another node.
func checkFollows(v View, s *api.Service, volume string) error {
	name := s.Spec.Name
	switch {
	case s.PerNode():
		return api.Errorf(api.Conflict, "the global service %s uses volume %s, and its tasks cannot move: use "+
			"`netctl volume export` and `netctl volume import` to copy the data", name, volume)
	case !orchestrate.Stays(v, s) && s.Spec.Labels[api.LabelStack] != "":
		// The next deployment would remove a label that the stack file does not have.
		return api.Errorf(api.Conflict, "service %s uses volume %s but is not bound to it: first add `%s: %s` to its "+
			"deploy.labels in the stack file and deploy the stack, which restarts no task",
			name, volume, labels.Volume, labels.VolumeStay)
	case !orchestrate.Stays(v, s):
		return api.Errorf(api.Conflict, "service %s uses volume %s but is not bound to it: first run "+
			"`netctl service update --label-add %s=%s %[1]s`, which restarts no task",
			name, volume, labels.Volume, labels.VolumeStay)
	}
	return nil
}

// transferClaims returns the operations that bind the tasks of a committed move to the target.
func transferClaims(v View, m *api.VolumeMove) (ops []api.Op) {
	to := nodeOrStub(v, m.To) // tasks must wait for a removed node, because the source may have renamed its copy
	for _, volume := range slices.DeleteFunc(slices.Clone(m.Volumes), func(name string) bool {
		return !suspendsTasks(v, m, name)
	}) {
		ops = append(ops, rebind(v, volume, m.From, to)...)
	}
	return ops
}
