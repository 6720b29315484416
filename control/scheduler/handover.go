package scheduler

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// slot is a position in a service that has one running task: a number, or a node in a global service. Each run of a job
// has slots of its own.
type slot struct {
	serviceID string
	number    int
	nodeID    string
	run       uint64
}

func slotOf(t *api.Task) slot {
	k := slot{serviceID: t.ServiceID, number: t.Slot}
	if t.Slot == 0 {
		k.nodeID = t.NodeID
	}
	if t.JobIteration != nil {
		k.run = t.JobIteration.Index
	}
	return k
}

// slots holds the live tasks of every slot. A running task whose slot has a task with the desired state ready is
// outgoing: it stops once that one, its successor, is prepared. So is one that moves. Any other running task
// whose slot has a newer task is superseded: it stops after the newer task has started.
type slots struct {
	tasks      map[slot][]*api.Task
	outgoing   map[string]bool
	superseded map[string]bool
}

func newSlots() slots { return slots{map[slot][]*api.Task{}, map[string]bool{}, map[string]bool{}} }

// addToSlot adds a live task of a service.
func (s *Scheduler) addToSlot(t *api.Task) {
	if t.ServiceID == "" || !t.Alive() {
		return
	}
	k := slotOf(t)
	s.slots.tasks[k] = append(s.slots.tasks[k], t)
	s.markOutgoing(k)
}

func (s *Scheduler) dropFromSlot(t *api.Task) {
	if s.slots.outgoing[t.ID] {
		s.setOutgoing(t, false)
	}
	s.setSuperseded(t, false)
	k := slotOf(t)
	left := slices.DeleteFunc(s.slots.tasks[k], func(o *api.Task) bool { return o.ID == t.ID })
	if s.slots.tasks[k] = left; len(left) == 0 {
		delete(s.slots.tasks, k)
		return
	}
	s.markOutgoing(k)
}

// markOutgoing finds out which tasks of the slot are outgoing. They do not count when tasks are spread over the nodes,
// just like tasks that are stopping.
func (s *Scheduler) markOutgoing(k slot) {
	tasks := s.slots.tasks[k]
	for _, t := range tasks {
		replaced := slices.ContainsFunc(tasks, func(next *api.Task) bool {
			return next.DesiredState == swarm.TaskStateReady || next.Move.Replaces == t.ID && next.ShouldRun()
		})
		running := t.DesiredState == swarm.TaskStateRunning && t.Status.State == swarm.TaskStateRunning
		if is := replaced && running; is != s.slots.outgoing[t.ID] {
			s.setOutgoing(t, is)
		}
		s.setSuperseded(t, running && !replaced && slices.ContainsFunc(tasks, func(next *api.Task) bool {
			return next.ShouldRun() && next.CreatedAt.After(t.CreatedAt)
		}))
	}
}

// setSuperseded changes only how nodes are ranked. Filters still count a superseded task, because it runs at the same
// time as its replacement.
func (s *Scheduler) setSuperseded(t *api.Task, is bool) {
	if is == s.slots.superseded[t.ID] {
		return
	}
	n := s.node(t.NodeID)
	if n.superseded == nil {
		n.superseded = map[string]int{}
	}
	counts := n.superseded
	if is {
		s.slots.superseded[t.ID] = true
		counts[t.ServiceID]++
		return
	}
	delete(s.slots.superseded, t.ID)
	counts[t.ServiceID]--
	if counts[t.ServiceID] == 0 {
		delete(counts, t.ServiceID)
	}
}

func (s *Scheduler) setOutgoing(t *api.Task, is bool) {
	if is {
		s.slots.outgoing[t.ID] = true
		s.node(t.NodeID).spread(t, -1)
		return
	}
	delete(s.slots.outgoing, t.ID)
	s.node(t.NodeID).spread(t, 1)
}

// takeOverNode assigns t to the node of the task that it replaces, if it fits there once that task has stopped. It
// starts only then, so it may be prepared while the other one still has the resources and host ports. Otherwise
// takeOverNode returns nil.
func (s *Scheduler) takeOverNode(now time.Time, g *group, t *api.Task) (assigned *api.Task) {
	for _, old := range s.slots.tasks[slotOf(t)] {
		n := s.nodes[old.NodeID]
		if !s.slots.outgoing[old.ID] || n.Node == nil {
			continue
		}
		n.occupy(old, -1)
		s.volumes.remove(old)
		if g.admit(n, make(refusals, len(filters))) {
			assigned = s.assign(now, t, n)
		}
		n.occupy(old, 1)
		s.volumes.add(old)
		if assigned != nil {
			return assigned
		}
	}
	return nil
}

// takeOverVolumes assigns t to another node than that of the task that it replaces, if only the cluster volumes of that
// one keep t back. The node mounts them once that one has ended and its node has given them back. Otherwise
// takeOverVolumes returns nil. Without it, a service with a volume could never move by an update of its constraints.
func (s *Scheduler) takeOverVolumes(now time.Time, g *group, t *api.Task) (assigned *api.Task) {
	if len(g.clusterMounts) == 0 {
		return nil
	}
	for _, old := range s.slots.tasks[slotOf(t)] {
		if !s.slots.outgoing[old.ID] {
			continue
		}
		s.volumes.remove(old)
		if n := g.tree(now, s, make(refusals, len(filters))).best(); n != nil {
			assigned = s.assign(now, t, n)
		}
		s.volumes.add(old)
		if assigned != nil {
			return assigned
		}
	}
	return nil
}
