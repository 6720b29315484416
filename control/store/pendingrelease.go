package store

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// addPendingRelease is called when old changes to next, or is deleted (next is nil). It stores the addresses and
// identifiers that old gives up as a PendingRelease, so that they are not assigned again before the release. Those
// that no node can have learned of are free at once.
func (t *txn) addPendingRelease(old, next api.Object) error {
	switch old := old.(type) {
	case *api.Service:
		after, _ := next.(*api.Service)
		return t.addPendingAddresses(old.ID, givenUp(serviceAddresses(old), serviceAddresses(after)))
	case *api.Task:
		after, _ := next.(*api.Task)
		if err := t.addPendingAddresses(
			old.ID, givenUp(taskNetworkAddresses(old), taskNetworkAddresses(after))); err != nil {
			return err
		}
		return t.renewRemovedNetworks(old, after)
	case *api.Network:
		if next != nil || old.VNI == 0 {
			return nil
		}
		gone := *old
		gone.Removed, gone.Version.Index = true, t.index
		return t.putPendingRelease(&api.PendingRelease{ID: t.pendingReleaseID(old.ID), Network: &gone})
	case *api.Node:
		if next != nil || old.Number == 0 {
			return nil
		}
		return t.putPendingRelease(&api.PendingRelease{ID: t.pendingReleaseID(old.ID), Number: old.Number})
	}
	return nil
}

// pendingReleaseID returns the owner's id with the version, since one owner may give things up several times.
func (t *txn) pendingReleaseID(owner string) string { return fmt.Sprintf("%s.%d", owner, t.index) }

func (t *txn) addPendingAddresses(owner string, addrs []api.PendingAddress) error {
	// A service and its task can have the same address. The last of them releases it.
	addrs = slices.DeleteFunc(addrs, func(a api.PendingAddress) bool {
		key := addressKey(a.NetworkID, a.Addr)
		return t.addressOwner(api.KindService, key) != nil || t.addressOwner(api.KindTask, key) != nil
	})
	if len(addrs) == 0 {
		return nil
	}
	r := &api.PendingRelease{ID: t.pendingReleaseID(owner)}
	// The owner may have given up other addresses earlier in this transaction.
	if old, ok := t.get(api.KeyOf(r)).(*api.PendingRelease); ok {
		r.Addresses = slices.Clone(old.Addresses)
	}
	r.Addresses = append(r.Addresses, addrs...)
	return t.putPendingRelease(r)
}

// putPendingRelease stores r with the version and time of this transaction.
func (t *txn) putPendingRelease(r *api.PendingRelease) error {
	old := t.get(api.KeyOf(r))
	created := t.now
	if old != nil {
		created = old.ObjectMeta().CreatedAt
	}
	t.wrotePendingRelease = true
	r.Meta = swarm.Meta{Version: swarm.Version{Index: t.index}, CreatedAt: created, UpdatedAt: t.now}
	return t.put(old, r)
}

// renewRemovedNetworks is called when a task changes or ends. If the task leaves a network that was removed before, it
// renews the version of the network's PendingRelease: the network must not be released before the nodes have applied
// this change too.
func (t *txn) renewRemovedNetworks(old, next *api.Task) error {
	after := []string{}
	if next != nil {
		after = taskNetworks(next)
	}
	for _, id := range taskNetworks(old) {
		if slices.Contains(after, id) || t.get(api.Key{Kind: api.KindNetwork, ID: id}) != nil {
			continue
		}
		if r, ok := t.first(api.KindPendingRelease, byNetwork, id).(*api.PendingRelease); ok {
			again := *r
			if err := t.putPendingRelease(&again); err != nil {
				return err
			}
		}
	}
	return nil
}

// release deletes every PendingRelease up to the version in upTo, except those of networks that a live task is
// attached to.
func (t *txn) release(upTo api.Object) error {
	r, ok := upTo.(*api.PendingRelease)
	if !ok {
		return api.Errorf(api.Invalid, "expected a pending address release, got a %s", upTo.ObjectKind())
	}
	t.wrotePendingRelease = true
	for _, gone := range list[*api.PendingRelease](t.Txn, byIDPrefix, "") {
		if gone.Version.Index > r.Version.Index ||
			gone.Network != nil && t.first(api.KindTask, byUse(api.KindNetwork), gone.Network.ID) != nil {
			continue
		}
		if err := t.delete(gone); err != nil {
			return err
		}
	}
	return nil
}

// checkReleased refuses an address that is pending release, unless next is a PendingRelease itself.
func (t *txn) checkReleased(next api.Object, network string, addr netip.Addr, key string) error {
	if t.before == nil || next.ObjectKind() == api.KindPendingRelease {
		return nil
	}
	look := t.before
	if t.wrotePendingRelease {
		look = t.Txn
	}
	if r := first(look, api.KindPendingRelease, byAddress, key); r != nil {
		return api.Errorf(api.Internal, "address %s of %s %s in network %s is not free yet: %s", addr,
			next.ObjectKind(),
			next.ObjectID(), network, r.ObjectID())
	}
	return nil
}

// givenUp returns the addresses of before that are not in after. It reuses the memory of before.
func givenUp(before, after []api.PendingAddress) []api.PendingAddress {
	return slices.DeleteFunc(before, func(a api.PendingAddress) bool { return slices.Contains(after, a) })
}

func serviceAddresses(s *api.Service) (addrs []api.PendingAddress) {
	if s == nil {
		return nil
	}
	for _, v := range s.Endpoint.VirtualIPs {
		if v.Addr.IsValid() {
			addrs = append(addrs, api.PendingAddress{NetworkID: v.NetworkID, Addr: v.Addr.Addr()})
		}
	}
	return addrs
}

// taskNetworkAddresses returns the addresses of a task that a node may have configured: none before the task was
// assigned to a node, and none after its end.
func taskNetworkAddresses(task *api.Task) (addrs []api.PendingAddress) {
	if task == nil || !task.Alive() || api.Rank(task.Status.State) < api.Rank(swarm.TaskStateAssigned) {
		return nil
	}
	for i := range task.NetworksAttachments {
		a := &task.NetworksAttachments[i]
		for _, p := range a.Addresses {
			if p.IsValid() && !task.Withholds(a.Network.ID) {
				addrs = append(addrs, api.PendingAddress{NetworkID: a.Network.ID, Addr: p.Addr()})
			}
		}
	}
	return addrs
}

func pendingAddresses(r *api.PendingRelease) (keys []string) {
	for _, a := range r.Addresses {
		keys = append(keys, addressKey(a.NetworkID, a.Addr))
	}
	return distinct(keys)
}

func removedNetwork(r *api.PendingRelease) []string {
	if r.Network == nil {
		return nil
	}
	return optionalKey(r.Network.ID)
}

func removedVNI(r *api.PendingRelease) []string {
	if r.Network == nil {
		return nil
	}
	return optionalNumberKey(r.Network.VNI)
}
