package leader

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/store"
)

const (
	// settleTime is how long a node must stay available before tasks move to it: one that is restarted twice, or
	// whose link comes and goes, gets none.
	settleTime = time.Minute
	// movePace is the time between two moves to one node. The scheduler has counted the first by then.
	movePace = time.Second
	// servicesPerStep bounds the work of one round for one node.
	servicesPerStep = 200
)

// arrival is a node that has come back, joined or become active, while it gets its share of the running tasks. Only the
// leader's memory has it.
type arrival struct {
	since time.Time
	// next is the earliest time for the next step.
	next time.Time
	// steps are the services still to look at; nil before the first step.
	steps []rebalanceStep
}

// rebalanceStep has the arguments of one call of Scheduler.Surplus.
type rebalanceStep struct {
	serviceID string
	inAll     bool
}

// noteArrival begins or ends the rebalancing to a node that has changed.
func (s *reconciler) noteArrival(c store.Change) {
	before, _ := c.Old.(*api.Node)
	after, _ := c.New.(*api.Node)
	switch was, is := takesShare(before), takesShare(after); {
	case is && !was:
		s.arrive(after)
	case was && !is:
		delete(s.arrivals, before.ID)
	}
}

func takesShare(n *api.Node) bool {
	return orchestrate.Available(n) && labels.Rebalances(n.Spec.Labels)
}

func (s *reconciler) arrive(n *api.Node) {
	s.arrivals[n.ID] = &arrival{since: n.UpdatedAt, next: n.UpdatedAt.Add(settleTime)}
}

// findArrivals is called once by a new leader, which does not know the arrivals of the previous leader. The state does
// not record when a node became available, only when the node last changed. A node counts as arrived if it changed
// less than settleTime ago and has no task of a replicated service. Any other empty node has already been considered,
// or became empty for a reason that does not start rebalancing, and an election must not restart tasks for it.
func (s *reconciler) findArrivals(now time.Time) {
	replica := func(t *api.Task) bool { return t.Slot != 0 && t.ShouldRun() }
	for _, n := range s.view.Nodes() {
		if takesShare(n) && now.Sub(n.UpdatedAt) < settleTime &&
			!slices.ContainsFunc(s.view.TasksByNode(n.ID), replica) {
			s.arrive(n)
		}
	}
}

// keepArrivals is called when the same leader reads the whole state again, for example after a rejected proposal. It
// continues the arrivals of the previous reconciler, and adds the nodes that became available after its last view.
func (s *reconciler) keepArrivals(previous *reconciler) {
	for _, n := range s.view.Nodes() {
		switch a := previous.arrivals[n.ID]; {
		case !takesShare(n):
		case a != nil:
			s.arrivals[n.ID] = a
		case !takesShare(previous.view.Node(n.ID)):
			s.arrive(n)
		}
	}
}

// planRebalance moves at most one task to the node. It first evens out each service, and then the numbers of all tasks.
func (s *reconciler) planRebalance(d *plannedView, nodeID string) (p orchestrate.Plan) {
	a := s.arrivals[nodeID]
	if a == nil {
		return p
	}
	if !s.now.Before(a.next) {
		a.next = s.now.Add(movePace)
		if a.steps == nil {
			a.steps = rebalanceSteps(d.Services(), a.since)
		}
		if arriving(d.TasksByNode(nodeID)) < orchestrate.MovesAtOnce {
			p.Add(s.nextMove(d, a, d.Node(nodeID))...)
		}
		if len(a.steps) == 0 {
			delete(s.arrivals, nodeID)
			return p
		}
	}
	p.WakeAt(a.next)
	return p
}

func rebalanceSteps(services []*api.Service, since time.Time) (steps []rebalanceStep) {
	for _, inAll := range []bool{false, true} {
		for _, service := range services {
			if service.Spec.Mode.Replicated != nil && service.CreatedAt.Before(since) {
				steps = append(steps, rebalanceStep{service.ID, inAll})
			}
		}
	}
	return steps
}

// arriving counts the successors that do not run yet.
func arriving(tasks []*api.Task) (count int) {
	for _, t := range tasks {
		if t.Move.Replaces != "" && t.ShouldRun() && api.Rank(t.Status.State) < api.Rank(swarm.TaskStateRunning) {
			count++
		}
	}
	return count
}

// nextMove drops steps until one has a task for the node, and returns the operation that creates its successor there.
func (s *reconciler) nextMove(d *plannedView, a *arrival, to *api.Node) []api.Op {
	for i := 0; i < servicesPerStep && len(a.steps) > 0; i, a.steps = i+1, a.steps[1:] {
		service := d.Service(a.steps[0].serviceID)
		if service == nil {
			continue
		}
		movable := orchestrate.Movable(d, service, a.since)
		if old := s.sched.Surplus(s.now, movable, to.ID, a.steps[0].inAll); old != nil {
			t := orchestrate.NewSuccessor(s.now, d, s.NewID(), service, old, "rebalancing to "+to.Description.Hostname)
			t.NodeID = to.ID
			return []api.Op{api.Create(t)}
		}
	}
	return nil
}
