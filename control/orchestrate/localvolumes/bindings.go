package localvolumes

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/template"
)

// Bind passes the operations to apply that bind a task's slot to the volumes on the task's node. The view must show
// each operation after apply has returned.
func Bind(v View, t *api.Task, apply func(...api.Op)) {
	s := v.Service(t.ServiceID)
	if s == nil || orchestrate.TakesOver(t) { // such a task is assigned before its node has the data
		return
	}
	for _, volume := range orchestrate.BoundVolumes(v, s, t) {
		apply(claim(v, volume, s, t)...)
	}
}

// claim returns the operations that make the copy on the task's node the only copy that the task's slot claims. A job
// claims nothing, so that it follows the services that use the volume.
func claim(v View, volume string, s *api.Service, t *api.Task) (ops []api.Op) {
	n, own := v.Node(t.NodeID), claimOf(s, t)
	if n == nil {
		return nil
	}
	b, previous := bindingOn(v, volume, n.ID), claimedBy(v, volume, own)
	if b != nil && !b.Released && (s.IsJob() || b == previous) {
		return nil
	}
	if s.IsJob() {
		return []api.Op{activate(v, volume, n)}
	}
	op := activate(v, volume, n, own)
	// The slot takes the copy over from a former slot, which must not return to a copy that is now in use.
	next, slots := op.Object.(*api.VolumeBinding), newSlotIndex(v)
	if i := slices.IndexFunc(next.Claims, func(c api.VolumeClaim) bool {
		return c != own && c.Service == own.Service && !slots.exists(c)
	}); i >= 0 {
		next.Claims = slices.Delete(next.Claims, i, i+1)
	}
	ops = append(ops, op)
	if previous != nil && previous != b {
		ops = append(ops, withoutClaims(previous, func(c api.VolumeClaim) bool { return c == own }))
	}
	return ops
}

// activate returns the operation that creates the binding of a node's copy or ends its release, and adds the claims.
func activate(v View, volume string, n *api.Node, claims ...api.VolumeClaim) api.Op {
	next, write := api.NewVolumeBinding(volume, n), api.Create
	if b := bindingOn(v, volume, n.ID); b != nil {
		next.Meta, next.Claims, write = b.Meta, slices.Clone(b.Claims), api.Update
		next.Removed, next.Live = b.Removed, b.Live
		next.Confirmed = next.Confirmed || b.Confirmed && !b.Released
	}
	for _, c := range claims {
		if !slices.Contains(next.Claims, c) {
			next.Claims = append(next.Claims, c)
		}
	}
	return write(next)
}

func withoutClaims(b *api.VolumeBinding, remove func(api.VolumeClaim) bool) api.Op {
	next := *b
	next.Claims = slices.DeleteFunc(slices.Clone(b.Claims), remove)
	return api.Update(&next)
}

// release returns the operation that releases a copy. The copy must have a binding or an existing node.
func release(v View, volume, nodeID string) api.Op {
	if b := bindingOn(v, volume, nodeID); b != nil {
		next := *b
		next.Released, next.Claims = true, nil
		return api.Update(&next)
	}
	b := api.NewVolumeBinding(volume, v.Node(nodeID))
	b.Released = true
	return api.Create(b)
}

// rebind returns the operations that transfer the claims of a copy to the copy on another node, and add more claims.
// They can be committed one after the other, and computed again after the first.
func rebind(v View, volume, from string, to *api.Node, claims ...api.VolumeClaim) []api.Op {
	if b := bindingOn(v, volume, from); b != nil {
		claims = slices.Concat(b.Claims, claims)
	}
	op := activate(v, volume, to, claims...)
	op.Object.(*api.VolumeBinding).Confirmed = true // the node had the data, so it must never create the volume
	return []api.Op{op, release(v, volume, from)}
}

// EndBindings returns the operations that delete a service's claims if an operator's request sets the policy move. old
// is nil for a new service. Only the request shows the operator's intent: the same spec can also result from a rollback
// or a restored backup, so no planner deletes claims because of a label.
func EndBindings(v View, old, next *api.Service) (ops []api.Op) {
	rollback := next.UpdateStatus != nil && next.UpdateStatus.State == swarm.UpdateStateRollbackStarted
	if next.VolumePolicy() != labels.VolumeMove || rollback || old != nil && old.VolumePolicy() == labels.VolumeMove {
		return nil
	}
	for _, b := range v.BindingsByService(next.Spec.Name) {
		op := withoutClaims(b, ofService(next.Spec.Name))
		if len(op.Object.(*api.VolumeBinding).Claims) == 0 && !isMoving(v, b.Volume) {
			op = api.Delete(b)
		}
		ops = append(ops, op)
	}
	return ops
}

// PlanService binds the slots of a service to the volumes that they use, and stops the tasks whose volumes are released
// or being moved. The view must show each operation after apply has returned.
func PlanService(now time.Time, v View, s *api.Service, newID func() string, apply func(...api.Op)) {
	bindUnknownCopies(v, s, apply)
	// A service that has just lost its bindings can still have a task on the target of a move.
	stays := orchestrate.Stays(v, s)
	if stays || s.Replicas() == 1 {
		for _, t := range v.TasksByService(s.ID) {
			if isLive(t) && orchestrate.TakesOver(t) {
				apply(planTakeOver(now, v, s, t)...)
			}
		}
	}
	if !stays {
		return
	}
	hasVolumes := false
	for _, t := range v.TasksByService(s.ID) {
		volumes := orchestrate.BoundVolumes(v, s, t)
		hasVolumes = hasVolumes || len(volumes) > 0
		withdrawn := func(name string) bool { return isWithdrawn(v, name, t.NodeID) }
		if isLive(t) && !orchestrate.TakesOver(t) && slices.ContainsFunc(volumes, withdrawn) {
			apply(stopWithdrawn(now, v, s, t, newID)...)
		}
	}
	if !hasVolumes {
		return
	}
	// Binding a slot reads all bindings of its volumes, which is too slow to repeat for every replica.
	claimed := claimedNodes(v, s.Spec.Name)
	for _, slot := range orchestrate.Slots(s, v.TasksByService(s.ID)) {
		t := slot.Running()
		if t == nil || slices.ContainsFunc(orchestrate.BoundVolumes(v, s, t), func(volume string) bool {
			return claimed[slotVolume{t.Slot, volume}] != t.NodeID
		}) {
			bindSlot(v, s, slot, apply)
		}
	}
}

type slotVolume struct {
	slot   int
	volume string
}

// claimedNodes returns the node of each copy that a service has claimed.
func claimedNodes(v View, service string) map[slotVolume]string {
	nodes := map[slotVolume]string{}
	for _, b := range v.BindingsByService(service) {
		for _, c := range b.Claims {
			if c.Service == service {
				nodes[slotVolume{c.Slot, b.Volume}] = b.NodeID
			}
		}
	}
	return nodes
}

// isWithdrawn reports whether tasks must stop using a node's copy.
func isWithdrawn(v View, volume, nodeID string) bool {
	b, m := bindingOn(v, volume, nodeID), lockingMove(v, volume, nodeID)
	return b != nil && b.Released || m != nil && m.From == nodeID || forgottenFailover(v, volume, nodeID) != "" ||
		IsOutdated(v, volume, nodeID)
}

// bindSlot binds a slot that the scheduler did not bind, because the label or the default was set later.
func bindSlot(v View, s *api.Service, slot *orchestrate.Slot, apply func(...api.Op)) {
	if t := slot.Running(); t != nil {
		Bind(v, t, apply)
		return
	}
	if i := slices.IndexFunc(slot.Tasks, isLive); i >= 0 {
		Bind(v, slot.Tasks[i], apply)
		return
	}
	i := slices.IndexFunc(slot.Tasks, func(t *api.Task) bool { return !t.StartedAt.IsZero() })
	if i < 0 || s.IsJob() {
		return
	}
	last := slot.Tasks[i]
	for _, volume := range template.LocalVolumes(&s.Spec, &s.Spec.TaskTemplate, slot.Number) {
		if claimedBy(v, volume, claimOf(s, last)) == nil && v.Node(last.NodeID).HasLocalVolume(volume) &&
			!isWithdrawn(v, volume, last.NodeID) && slices.Contains(mounts(s, last), volume) {
			apply(claim(v, volume, s, last)...)
		}
	}
}

func isMoving(v View, volume string) bool {
	return slices.ContainsFunc(v.Moves(volume), func(m *api.VolumeMove) bool { return !m.Finished })
}

// maxClaims is the number of claims above which a binding forgets the claims of removed services.
const maxClaims = 1000

// PlanBinding confirms a binding when its node reports the volume, and deletes a binding that protects no data. It also
// records whether the backup job uploads the volume live.
func PlanBinding(v View, b *api.VolumeBinding) (p orchestrate.Plan) {
	n := v.Node(b.NodeID)
	removed := func(c api.VolumeClaim) bool { return v.ServiceByName(c.Service) == nil }
	// A service whose volume has disappeared must wait for an operator instead of starting with an empty volume.
	needed := b.Confirmed && !b.Released && slices.ContainsFunc(b.Claims, func(c api.VolumeClaim) bool {
		return !removed(c)
	})
	needed = needed && (!api.IsHostPath(b.Volume) || isPathMounted(v, b))
	moving := isMoving(v, b.Volume)
	// A service that does not stay has continued on another node, so this copy may be outdated.
	overtaken := len(b.Claims) == 0 && !b.Released && !moving && len(tasksUsing(v, b.Volume, b.NodeID)) == 0 &&
		len(unboundInUse(v, b.Volume)) > 0
	// A service that does not stay has returned to a released copy, which therefore contains its current data.
	revived := b.Released && !moving && !orchestrate.Down(n) && usedWithoutBinding(v, b.Volume, b.NodeID)
	live := ExcludedBy(v, b) == labels.BackupLive // the label requires the version that stores the field
	switch {
	case overtaken, revived, n == nil && b.Released, n.HasSharedVolume(b.Volume),
		n.LacksLocalVolume(b.Volume) && !needed && !moving && len(tasksUsing(v, b.Volume, b.NodeID)) == 0:
		p.Add(api.Delete(b))
	case !b.Confirmed && n.HasLocalVolume(b.Volume):
		next := *b
		next.Confirmed = true
		p.Add(api.Update(&next))
	case b.Live != live:
		next := *b
		next.Live = live
		p.Add(api.Update(&next))
	case len(b.Claims) > maxClaims && slices.ContainsFunc(b.Claims, removed):
		p.Add(withoutClaims(b, removed))
	}
	return p
}
