package orchestrate

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// PlanStandby keeps one standby task for a service that has scaled to zero, and starts it when a client has called or
// the service has replicas again. A standby task is in no slot until then, so the other planners leave it alone. They
// must see this plan's changes. newID returns the ids of new tasks.
func PlanStandby(now time.Time, v View, s *api.Service, newID func() string) Plan {
	var p Plan
	tasks := v.TasksByService(s.ID)
	var standbys []*api.Task
	for _, t := range tasks {
		if t.StandsBy() {
			standbys = append(standbys, t)
		}
	}
	if len(standbys) == 0 && !s.Asleep() {
		return p
	}
	slots := Slots(s, tasks)
	called := slices.IndexFunc(standbys, func(t *api.Task) bool { return t.Observed.Called && mayRun(v, t) })
	ready := slices.IndexFunc(standbys, func(t *api.Task) bool { return standsReady(v, t) })
	switch {
	case called >= 0 && (s.Asleep() || s.Replicas() > 0):
		startStandby(&p, now, s, standbys, standbys[called], slots)
	case s.Asleep() && Paused(s):
		keepPausedStandby(&p, now, v, s, standbys, slots, newID)
	case s.Asleep():
		keepStandby(&p, now, v, s, standbys, slots, newID)
	case ready >= 0 && s.Replicas() > 0: // a client may be on its way to it
		startStandby(&p, now, s, standbys, standbys[ready], slots)
	default:
		removeOthers(&p, now, standbys, nil)
	}
	return p
}

// standsReady reports whether all nodes send the clients of the service to the task, where they wait.
func standsReady(v View, t *api.Task) bool {
	return t.StandsBy() && t.Status.State == swarm.TaskStateReady && mayRun(v, t)
}

// startStandby starts the task. If the service has no room for it, another slot goes: clients may wait at this one.
func startStandby(p *Plan, now time.Time, s *api.Service, standbys []*api.Task, t *api.Task, slots []*Slot) {
	if s.Asleep() {
		woken := *s
		woken.Scaled = &api.Scaled{Replicas: 1, At: now, Reason: "scaled from 0 to 1: a client connected"}
		p.Add(api.Update(&woken))
		s = &woken
	}
	removeOthers(p, now, standbys, t)
	for i, slot := range slots {
		if slot.Number == t.Slot || uint64(i+1) >= s.Replicas() {
			p.Add(removeSlot(now, slot)...)
		}
	}
	p.Add(SetDesiredState(now, t, swarm.TaskStateRunning))
}

// keepStandby replaces a standby task that has failed, cannot stay on its node, or is of another version. One that
// stands ready stays until the next one does.
func keepStandby(p *Plan, now time.Time, v View, s *api.Service, standbys []*api.Task, slots []*Slot,
	newID func() string) {
	var stays *api.Task
	for _, t := range standbys {
		n := v.Node(t.NodeID)
		current, due := !IsDirty(s, t, n), api.Deadline(now, t.Status.Timestamp, movePause)
		switch {
		case current && t.Alive() && !mustLeave(s, t, n, &t.Spec):
			if standsReady(v, t) {
				removeOthers(p, now, standbys, t)
			}
			return
		case current && ended(t) && now.Before(due):
			p.WakeAt(due)
			return
		case standsReady(v, t):
			stays = t
		}
	}
	removeOthers(p, now, standbys, stays)
	t := NewTask(now, newID(), s, FreeNumbers(slots, 1)[0], "")
	t.Standby, t.DesiredState = true, swarm.TaskStateReady
	p.Add(api.Create(t))
}

// keepPausedStandby keeps a standby task of the version that worked while an update is paused. The standby task that
// paused the update stays too, so that users see its error.
func keepPausedStandby(p *Plan, now time.Time, v View, s *api.Service, standbys []*api.Task, slots []*Slot,
	newID func() string) {
	older := slices.DeleteFunc(slices.Clone(standbys), func(t *api.Task) bool { return t.SpecVersion == s.SpecVersion })
	var model, stays *api.Task
	for _, slot := range slots {
		model = cmp.Or(slot.Running(), model)
	}
	for _, t := range older {
		switch due := api.Deadline(now, t.Status.Timestamp, movePause); {
		case t.Alive() && !mustLeave(s, t, v.Node(t.NodeID), &t.Spec):
			if standsReady(v, t) {
				removeOthers(p, now, older, t)
			}
			return
		case ended(t) && now.Before(due):
			p.WakeAt(due)
			return
		case standsReady(v, t):
			stays = t
		}
		model = t
	}
	if model == nil || !IsDirty(s, model, v.Node(model.NodeID)) {
		keepStandby(p, now, v, s, standbys, slots, newID) // no earlier version is left
		return
	}
	removeOthers(p, now, older, stays)
	t := NewReplacement(now, v, newID(), s, model)
	t.Slot, t.Standby, t.DesiredState = FreeNumbers(slots, 1)[0], true, swarm.TaskStateReady
	p.Add(api.Create(t))
}

// removeOthers removes the tasks except one, which may be nil.
func removeOthers(p *Plan, now time.Time, tasks []*api.Task, except *api.Task) {
	for _, t := range tasks {
		if t != except {
			p.Add(SetDesiredState(now, t, swarm.TaskStateRemove))
		}
	}
}

// wantedSlots returns how many slots a replicated service is to have. One that scales to zero keeps its last task until
// a standby task takes its clients.
func wantedSlots(v View, s *api.Service, tasks []*api.Task, have int) int {
	if s.Asleep() && !slices.ContainsFunc(tasks, func(t *api.Task) bool { return standsReady(v, t) }) {
		return min(have, 1)
	}
	return int(s.Replicas())
}
