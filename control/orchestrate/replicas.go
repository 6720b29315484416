package orchestrate

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/scheduler/constraint"
)

// PlanReplicated keeps a replicated service at its number of slots: it adds missing slots, removes surplus ones, and
// stops tasks that may not stay on their nodes. For a service of another mode the plan is empty. newID returns the ids
// of new tasks.
func PlanReplicated(now time.Time, v View, s *api.Service, newID func() string) Plan {
	var p Plan
	if s.Spec.Mode.Replicated == nil {
		return p
	}
	tasks := v.TasksByService(s.ID)
	slots := Slots(s, tasks)
	keep, replicas := slots, wantedSlots(v, s, tasks, len(slots))
	if extra := len(slots) - replicas; extra > 0 {
		var drop []*Slot
		if count := min(extra, MaxPlanOps); len(BoundVolumes(v, s, slots[0].Newest())) > 0 {
			// Scaling up uses the lowest free numbers, so each slot later returns to its own volumes.
			drop, keep = slots[len(slots)-count:], slots[:len(slots)-count]
		} else {
			drop, keep = slotsToRemove(v, slots, count)
		}
		for _, slot := range drop {
			p.Add(removeSlot(now, slot)...)
		}
	}
	compared, guard := Compare(s), drainGuard(v, s)
	for _, slot := range keep {
		if p.Full() {
			return p
		}
		slot.StopSurplus(&p, now, v, s, compared)
		stopMisplaced(&p, now, v, s, slot, compared, guard, newID)
	}
	missing, room := replicas-len(slots), newSlotsLimit(len(slots))-len(p.Ops)
	for _, number := range FreeNumbers(slots, min(missing, room)) {
		p.Add(api.Create(NewTask(now, newID(), s, number, "")))
	}
	p.More = missing > max(room, 0)
	return p
}

// MaxNewSlots is the limit of slots that one plan adds to a large service.
const MaxNewSlots = 4 * MaxPlanOps

// newSlotsLimit returns how many slots one plan may add. Every plan reads all tasks of the service, so a large service
// grows in larger steps. With steps of MaxPlanOps, reading would take longer than committing the new tasks.
func newSlotsLimit(slots int) int { return min(max(slots/2, MaxPlanOps), MaxNewSlots) }

// PlanGlobal keeps one task of a global service on every eligible node. A node that is only down keeps its task, which
// continues when the node comes back. A node that is drained, removed or does not satisfy the constraints any more
// loses it. For a service of another mode the plan is empty. newID returns the ids of new tasks.
func PlanGlobal(now time.Time, v View, s *api.Service, newID func() string) Plan {
	var p Plan
	if s.Spec.Mode.Global == nil {
		return p
	}
	slots, compared, guard := Slots(s, v.TasksByService(s.ID)), Compare(s), drainGuard(v, s)
	for _, slot := range slots {
		switch {
		case p.Full():
		case v.Node(slot.NodeID) == nil:
			p.Add(removeSlot(now, slot)...)
		default:
			slot.StopSurplus(&p, now, v, s, compared)
			stopMisplaced(&p, now, v, s, slot, compared, guard, newID)
		}
	}
	for _, n := range nodesWithout(v, s, slots) {
		if !p.Full() {
			p.Add(api.Create(NewTask(now, newID(), s, 0, n.ID)))
		}
	}
	return p
}

// nodesWithout returns the nodes that are to have a task of a service with one on each node, and have no slot.
func nodesWithout(v View, s *api.Service, slots []*Slot) []*api.Node {
	have := make(map[string]bool, len(slots))
	for _, slot := range slots {
		have[slot.NodeID] = true
	}
	return slices.DeleteFunc(v.Nodes(), func(n *api.Node) bool {
		return have[n.ID] || !Eligible(s, n) || lacksParent(v, s, n)
	})
}

// lacksParent reports whether a node has no interface for one of the service's macvlan or ipvlan networks.
func lacksParent(v View, s *api.Service, node *api.Node) bool {
	return slices.ContainsFunc(s.Spec.TaskTemplate.Networks, func(a swarm.NetworkAttachmentConfig) bool {
		n := v.Network(a.Target)
		return n != nil && api.IsLAN(&n.Network) && node.LAN.CheckParent(&n.Network) != nil
	})
}

func removeSlot(now time.Time, slot *Slot) (ops []api.Op) {
	for _, t := range slot.Tasks {
		ops = append(ops, SetDesiredState(now, t, swarm.TaskStateRemove))
	}
	return ops
}

// stopMisplaced stops the slot's tasks that may not stay on their nodes, except those that PlanMoves sees to and those
// that wait for their node or for another member. An update moves the tasks of a replicated service: until it has
// reached one, that task's own constraints apply.
func stopMisplaced(p *Plan, now time.Time, v View, s *api.Service, slot *Slot, compared *Comparison,
	guard *stopGuard, newID func() string) {
	for _, t := range slot.Live() {
		n, spec := v.Node(t.NodeID), &s.Spec.TaskTemplate
		if !s.PerNode() && compared.IsDirty(t, n) {
			spec = &t.Spec
		}
		if !compared.mustLeave(t, n, spec) || Leaves(v, s, t) || p.awaitsNode(now, v, s, t) {
			continue
		}
		if drainsGracefully(n) {
			if awaited := guard.request(t); awaited != "" {
				continue
			}
		}
		if drainsGracefully(n) && len(BoundVolumes(v, s, t)) == 0 {
			p.Add(HandOver(now, v, s, t, n.Description.Hostname+" is drained", newID)...)
		} else {
			p.Add(SetDesiredState(now, t, swarm.TaskStateShutdown))
		}
	}
}

// mustLeave reports whether the task may not stay on its node n: because that was removed or drained, does not satisfy
// the constraints in spec, or is down. A service with a task on each node keeps those on nodes that are down.
func mustLeave(s *api.Service, t *api.Task, n *api.Node, spec *swarm.TaskSpec) bool {
	return t.NodeID != "" && (n == nil || Drained(n) || !constraint.MatchExpressions(Constraints(spec), n) ||
		Down(n) && !s.PerNode())
}

// slotsToRemove selects as many slots as count of a service that is scaled down: first those without a running task,
// then those on drained nodes, then always one from the node that has the most, and among equals the one with the
// highest number.
func slotsToRemove(v View, slots []*Slot, count int) (drop, keep []*Slot) {
	byNode := map[string][]*Slot{}
	var idle, drained []*Slot
	for _, s := range slots {
		switch t := s.Running(); {
		case t == nil:
			idle = append(idle, s)
		case v.Node(t.NodeID) != nil && Drained(v.Node(t.NodeID)):
			drained = append(drained, s)
		default:
			byNode[t.NodeID] = append(byNode[t.NodeID], s)
		}
	}
	idle = append(drained, idle...)
	for ; count > 0 && len(idle) > 0; count-- {
		drop = append(drop, idle[len(idle)-1])
		idle = idle[:len(idle)-1]
	}
	for ; count > 0; count-- {
		node := fullest(byNode)
		s := byNode[node]
		drop = append(drop, s[len(s)-1])
		byNode[node] = s[:len(s)-1]
	}
	dropped := make(map[*Slot]bool, len(drop))
	for _, s := range drop {
		dropped[s] = true
	}
	for _, s := range slots {
		if !dropped[s] {
			keep = append(keep, s)
		}
	}
	return drop, keep
}

func fullest(byNode map[string][]*Slot) string {
	best := ""
	for node, slots := range byNode {
		if len(slots) == 0 {
			continue
		}
		if best == "" || compareLoad(byNode[best], slots) < 0 {
			best = node
		}
	}
	return best
}

func compareLoad(a, b []*Slot) int {
	if c := cmp.Compare(len(a), len(b)); c != 0 {
		return c
	}
	return cmp.Compare(a[len(a)-1].Number, b[len(b)-1].Number)
}
