package alloc

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// awaitsGrant reports whether a task is due to start, but may not use its service's addresses yet.
func awaitsGrant(t *api.Task) bool {
	return t.UsesServiceAddrs() && !t.ServiceAddrs.Granted && t.Alive() && t.DesiredState == swarm.TaskStateRunning &&
		api.Rank(t.Status.State) >= api.Rank(swarm.TaskStateAssigned)
}

// grant returns the next change that gives a task its service's addresses, or nil if the task must wait. The previous
// task keeps them until it has ended, or until the orchestrator has given it up on a node that is down. That task then
// loses them in a transaction of its own, so the store never has two tasks with one address.
func (a *Allocator) grant(t *api.Task) *api.Task {
	s := a.service(t.ServiceID)
	if s == nil {
		return nil
	}
	var wanted []address
	for _, at := range t.NetworksAttachments {
		if !t.Withholds(at.Network.ID) {
			continue
		}
		if !slices.Equal(at.Addresses, s.VirtualIPs(at.Network.ID)) {
			return nil // the service has other addresses now, and the updater replaces the task
		}
		for _, p := range at.Addresses {
			wanted = append(wanted, address{at.Network.ID, p.Addr()})
		}
	}
	for _, at := range wanted {
		if _, holder, _ := a.view.AddressHolders(at.networkID, at.addr); holder != nil {
			return a.revoke(holder.ID, at.networkID)
		}
		if a.given.granted[at] {
			return nil
		}
	}
	for _, at := range wanted {
		put(&a.given.granted, at, true)
	}
	next := *t
	next.ServiceAddrs.Granted = true
	next.ServiceAddrs.Takeover = slices.ContainsFunc(a.view.TasksByService(s.ID), a.mayRunUnreachable)
	return &next
}

// revoke returns a task without its addresses on a network, or nil if the task still needs them.
func (a *Allocator) revoke(taskID, networkID string) *api.Task {
	t, _ := a.planned.Object(api.Key{Kind: api.KindTask, ID: taskID}).(*api.Task)
	if t == nil || t.ShouldRun() || t.Withholds(networkID) {
		return nil
	}
	if n := a.view.Node(t.NodeID); n != nil && n.Status.State != swarm.NodeStateDown {
		return nil
	}
	next := *t
	next.ServiceAddrs = api.ServiceAddrs{Networks: t.ServiceAddrs.Networks}
	if !next.Withholds(networkID) {
		next.ServiceAddrs.Networks = append(slices.Clip(t.ServiceAddrs.Networks), networkID)
	}
	return &next
}

// mayRunUnreachable reports whether a task may still use its addresses on a node that is down. Draining such a node
// declares its tasks stopped.
func (a *Allocator) mayRunUnreachable(t *api.Task) bool {
	n := a.view.Node(t.NodeID)
	return t.Alive() && t.UsesServiceAddrs() && n.MayRunTasks() && n.Spec.Availability != swarm.NodeAvailabilityDrain
}
