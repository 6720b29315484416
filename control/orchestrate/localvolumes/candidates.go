package localvolumes

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/scheduler/constraint"
	"shoal/control/template"
)

// slotIndex finds the claims whose slots exist. It reads the tasks of each service once.
type slotIndex struct {
	view  View
	slots map[string]map[int]bool
}

func newSlotIndex(v View) slotIndex { return slotIndex{v, map[string]map[int]bool{}} }

// exists reports whether the claim's slot exists. It does not after the service was scaled down or removed.
func (x slotIndex) exists(c api.VolumeClaim) bool {
	slots, known := x.slots[c.Service]
	if s := x.view.ServiceByName(c.Service); !known && s != nil {
		slots = map[int]bool{}
		for _, t := range x.view.TasksByService(s.ID) {
			slots[t.Slot] = slots[t.Slot] || t.DesiredState != swarm.TaskStateRemove
		}
		x.slots[c.Service] = slots
	}
	return slots[c.Slot]
}

// candidates returns the nodes whose copy of the volume a task may use. Without any, the task gets a new volume.
func candidates(v View, s *api.Service, t *api.Task, volume string) (nodes []string, wait string) {
	if claimed := claimedBy(v, volume, claimOf(s, t)); claimed != nil {
		return []string{claimed.NodeID}, ""
	}
	if nodes := boundCandidates(v, s, t, volume); len(nodes) > 0 {
		return nodes, ""
	}
	return adoptable(v, s, t, volume)
}

// boundCandidates returns the copies with a binding for a slot that has no claim. The first rule that finds a copy
// applies:
//
//  1. Copies of the service's former slots, because a slot can return with another number. A standby task also takes
//     the copy of the task that it will replace.
//  2. Copies that slots of other services use. Services that share a volume therefore share a node. A service that has
//     a copy for itself keeps one copy for each replica.
//  3. Copies of former slots of other services.
//  4. Copies without a claim, which an operator or a job has selected.
func boundCandidates(v View, s *api.Service, t *api.Task, volume string) []string {
	var former, shared, sharedWithReplica, abandoned, unclaimed []string
	slots, isOwn, hasOwnCopy := newSlotIndex(v), ofService(s.Spec.Name), false
	for _, b := range activeBindings(v, volume) {
		replica := slices.ContainsFunc(b.Claims, func(c api.VolumeClaim) bool { return isOwn(c) && slots.exists(c) })
		other := slices.ContainsFunc(b.Claims, func(c api.VolumeClaim) bool { return !isOwn(c) && slots.exists(c) })
		switch {
		case slices.ContainsFunc(b.Claims, isOwn) && (!replica || t.Standby):
			former = append(former, b.NodeID)
		case replica && other:
			sharedWithReplica = append(sharedWithReplica, b.NodeID)
		case replica:
			hasOwnCopy = true
		case other:
			shared = append(shared, b.NodeID)
		case len(b.Claims) > 0:
			abandoned = append(abandoned, b.NodeID)
		default:
			unclaimed = append(unclaimed, b.NodeID)
		}
	}
	if !hasOwnCopy {
		shared = append(shared, sharedWithReplica...)
	}
	for _, nodes := range [][]string{former, shared, abandoned} {
		if len(nodes) > 0 {
			return nodes
		}
	}
	return unclaimed
}

// unboundCopies returns the nodes that have a copy without a binding.
func unboundCopies(v View, volume string) (nodes []string) {
	bound := map[string]bool{}
	for _, b := range v.Bindings(volume) {
		bound[b.NodeID] = true
	}
	for _, n := range v.NodesWithVolume(volume) {
		if !bound[n.ID] && lockingMove(v, volume, n.ID) == nil {
			nodes = append(nodes, n.ID)
		}
	}
	return nodes
}

// unboundInUse returns the nodes on which a task of a replicated service uses a copy without a binding.
func unboundInUse(v View, volume string) []string {
	return slices.DeleteFunc(unboundCopies(v, volume), func(nodeID string) bool {
		return !slices.ContainsFunc(tasksUsing(v, volume, nodeID), func(t *api.Task) bool {
			s := v.Service(t.ServiceID)
			return t.ShouldRun() && s.Spec.Mode.Replicated != nil && !s.StaysWithVolumes(v.Cluster())
		})
	})
}

// adoptable returns the copies without a binding, such as those of a Compose project. If there are more of them than
// slots that need a copy, and no task uses them, some are outdated, and only an operator knows which.
func adoptable(v View, s *api.Service, t *api.Task, volume string) (nodes []string, wait string) {
	if nodes = unboundInUse(v, volume); len(nodes) > 0 {
		return nodes, ""
	}
	nodes = unboundCopies(v, volume)
	eligible := slices.DeleteFunc(slices.Clone(nodes), func(id string) bool {
		return !constraint.MatchExpressions(orchestrate.Constraints(&t.Spec), v.Node(id))
	})
	if len(eligible) == 0 {
		return nodes, ""
	}
	slots := 1
	if !s.IsJob() && slices.Contains(template.LocalVolumes(&s.Spec, &t.Spec, t.Slot+1), volume) {
		slots = int(s.Replicas())
		for _, b := range v.Bindings(volume) {
			slots -= len(slices.DeleteFunc(slices.Clone(b.Claims), func(c api.VolumeClaim) bool {
				return c.Service != s.Spec.Name
			}))
		}
	}
	if len(eligible) > max(slots, 1) {
		return nil, fmt.Sprintf("volume %s exists on several nodes (%s): select the current copy with "+
			"`netctl volume move --no-copy %[1]s NODE`", volume, hostnames(v, volume, eligible))
	}
	return eligible, ""
}
