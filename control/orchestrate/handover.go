package orchestrate

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

const (
	// handoverVersion is the protocol version since which a prepared replacement task holds connections.
	handoverVersion = 5
	// handoverTimeout is how long a task that must stop waits until its replacement is prepared.
	handoverTimeout = 10 * time.Second
)

// TakesOver reports whether HandOver has created the task, and the task has not been told to start.
func TakesOver(t *api.Task) bool {
	return t.Move.Replaces != "" && t.DesiredState == swarm.TaskStateReady
}

// HandOver returns the operations that stop a task for a planned move. For the only replica of a service, it first
// creates a replacement task, at which new connections wait. PlanMoves then stops the old task. reason is for users.
func HandOver(now time.Time, v View, s *api.Service, old *api.Task, reason string, newID func() string) []api.Op {
	stop := []api.Op{SetDesiredState(now, old, swarm.TaskStateShutdown)}
	if s.Spec.Mode.Replicated == nil || s.Replicas() != 1 || len(s.Endpoint.VirtualIPs) == 0 || neverRestarts(old) ||
		Down(v.Node(old.NodeID)) || v.Cluster().AgreedVersion().Nodes < handoverVersion {
		return stop
	}
	slots := Slots(s, v.TasksByService(s.ID))
	if len(slots) != 1 {
		return stop
	}
	running, next := slots[0].moving()
	switch {
	case running == nil || running.ID != old.ID:
		return stop
	case next != nil && TakesOver(next):
		return nil
	case next != nil, slices.ContainsFunc(slots[0].Tasks, func(t *api.Task) bool { return t.Move.Replaces == old.ID }):
		return stop // an update is in progress, or the replacement has failed
	}
	next = NewSuccessor(now, v, newID(), s, old, reason)
	next.DesiredState = swarm.TaskStateReady
	return []api.Op{api.Create(next)}
}

// finishHandover stops the old task when its replacement is prepared, fits no node, or takes too long.
func finishHandover(p *Plan, now time.Time, old, next *api.Task) {
	due := api.Deadline(now, next.CreatedAt, handoverTimeout)
	preparing := api.Rank(next.Status.State) < api.Rank(swarm.TaskStateReady)
	if preparing && now.Before(due) && (assigned(next) || next.Status.Err == "") {
		p.WakeAt(due)
		return
	}
	p.Add(SetDesiredState(now, old, swarm.TaskStateShutdown))
}

// AloneInSlot reports whether no other task of a replicated task's slot may be running.
func AloneInSlot(v View, t *api.Task) bool {
	return !slices.ContainsFunc(v.TasksByService(t.ServiceID), func(other *api.Task) bool {
		return other.Slot == t.Slot && other.ID != t.ID && mayRun(v, other)
	})
}
