package localvolumes

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/template"
)

// Bind passes the operations to apply that bind a task's slot to the volumes on the task's node. The view must show
// each operation after apply has returned.
func Bind(v View, t *api.Task, apply func(...api.Op)) {
	s := v.Service(t.ServiceID)
	if s == nil {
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
	ops = append(ops, activate(v, volume, n, own))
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

// rebind returns the operations that transfer the claims of a copy to the copy on another node. They can be committed
// one after the other, and computed again after the first.
func rebind(v View, volume, from string, to *api.Node) []api.Op {
	var claims []api.VolumeClaim
	if b := bindingOn(v, volume, from); b != nil {
		claims = b.Claims
	}
	return []api.Op{activate(v, volume, to, claims...), release(v, volume, from)}
}

// PlanService binds the slots of a service to the volumes that they use, and stops the tasks whose volumes are released
// or being moved. A service that does not stay with its volumes loses its claims. The view must show each operation
// after apply has returned.
func PlanService(now time.Time, v View, s *api.Service, apply func(...api.Op)) {
	if !s.StaysWithVolumes(v.Cluster()) {
		for _, b := range v.BindingsByService(s.Spec.Name) {
			apply(withoutClaims(b, ofService(s.Spec.Name)))
		}
		return
	}
	hasVolumes := false
	for _, t := range v.TasksByService(s.ID) {
		volumes := orchestrate.BoundVolumes(v, s, t)
		hasVolumes = hasVolumes || len(volumes) > 0
		if isLive(t) && slices.ContainsFunc(volumes, func(name string) bool { return isWithdrawn(v, name, t.NodeID) }) {
			state := swarm.TaskStateShutdown
			if t.StandsBy() { // a standby task that is shut down would become a slot
				state = swarm.TaskStateRemove
			}
			apply(orchestrate.SetDesiredState(now, t, state))
		}
	}
	if !hasVolumes {
		return
	}
	for _, slot := range orchestrate.Slots(s, v.TasksByService(s.ID)) {
		bindSlot(v, s, slot, apply)
	}
}

// isWithdrawn reports whether tasks must stop using a node's copy.
func isWithdrawn(v View, volume, nodeID string) bool {
	b, m := bindingOn(v, volume, nodeID), lockingMove(v, volume, nodeID)
	return b != nil && b.Released || m != nil && m.From == nodeID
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

// maxClaims is the number of claims above which a binding forgets the claims of removed services.
const maxClaims = 1000

// PlanBinding confirms a binding when its node reports the volume, and deletes a binding that protects no data.
func PlanBinding(v View, b *api.VolumeBinding) (p orchestrate.Plan) {
	n := v.Node(b.NodeID)
	removed := func(c api.VolumeClaim) bool { return v.ServiceByName(c.Service) == nil }
	// A service whose volume has disappeared must wait for an operator instead of starting with an empty volume.
	needed := b.Confirmed && !b.Released && slices.ContainsFunc(b.Claims, func(c api.VolumeClaim) bool {
		return !removed(c)
	})
	moving := slices.ContainsFunc(v.Moves(b.Volume), func(m *api.VolumeMove) bool { return !m.Finished })
	switch {
	case n == nil && b.Released, n.HasSharedVolume(b.Volume),
		n.LacksLocalVolume(b.Volume) && !needed && !moving && len(tasksUsing(v, b.Volume, b.NodeID)) == 0:
		p.Add(api.Delete(b))
	case !b.Confirmed && n.HasLocalVolume(b.Volume):
		next := *b
		next.Confirmed = true
		p.Add(api.Update(&next))
	case len(b.Claims) > maxClaims && slices.ContainsFunc(b.Claims, removed):
		p.Add(withoutClaims(b, removed))
	}
	return p
}
