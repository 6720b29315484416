package store

import (
	"fmt"
	"net/netip"

	"shoal/control/api"
)

// IngressNetwork returns the network of the routing mesh, nil if there is none.
func (v *View) IngressNetwork() *api.Network { return one[*api.Network](v, byIngress, ingressKey) }

// ScaledServices returns the services that scale by their load.
func (v *View) ScaledServices() []*api.Service { return list[*api.Service](v.txn, byScaled, byScaled) }

// OutboundServices returns the services that have an outbound gateway.
func (v *View) OutboundServices() []*api.Service {
	return list[*api.Service](v.txn, byOutbound, byOutbound)
}

// ServicesClaimingPorts returns the services for which api.ClaimsPorts holds.
func (v *View) ServicesClaimingPorts() []*api.Service {
	return list[*api.Service](v.txn, byIngress, ingressKey)
}

// NetworkByVNI returns the network that has the VXLAN identifier. It may be a removed one that is pending release.
func (v *View) NetworkByVNI(vni uint32) *api.Network {
	for _, key := range optionalNumberKey(vni) {
		if n := one[*api.Network](v, byVNI, key); n != nil {
			return n
		}
		if r := one[*api.PendingRelease](v, byVNI, key); r != nil {
			return r.Network
		}
	}
	return nil
}

// PortTaken reports whether some service has or asks for the published port, whatever the publish mode.
func (v *View) PortTaken(p api.PortKey) bool {
	key := p.String()
	return first(v.txn, api.KindService, byIngressPort, key) != nil ||
		first(v.txn, api.KindService, byHostPort, key) != nil
}

// FreeAddress returns the first address from the one to the other that nobody has in the network and that is not
// pending release, invalid if there is none.
func (v *View) FreeAddress(networkID string, from, to netip.Addr) netip.Addr {
	// Most addresses belong to tasks. The index has them in order, so each step takes the next task from it.
	tasks, err := v.txn.LowerBound(string(api.KindTask), byAddress, addressKey(networkID, from))
	if err != nil {
		panic(fmt.Sprintf("store: list tasks by %s: %v", byAddress, err))
	}
	next, _ := tasks.Next().(*api.Task)
	for addr := from; addr.IsValid() && !to.Less(addr); addr = addr.Next() {
		if next != nil && hasAddress(next, networkID, addr) {
			next, _ = tasks.Next().(*api.Task)
			continue
		}
		key := addressKey(networkID, addr)
		if first(v.txn, api.KindService, byAddress, key) == nil &&
			first(v.txn, api.KindPendingRelease, byAddress, key) == nil {
			return addr
		}
	}
	return netip.Addr{}
}

// AddressHolders returns the service and the live task that have an address, and whether its release is pending.
func (v *View) AddressHolders(networkID string, addr netip.Addr) (s *api.Service, t *api.Task, pending bool) {
	key := addressKey(networkID, addr)
	s, _ = first(v.txn, api.KindService, byAddress, key).(*api.Service)
	t, _ = first(v.txn, api.KindTask, byAddress, key).(*api.Task)
	return s, t, first(v.txn, api.KindPendingRelease, byAddress, key) != nil
}

func hasAddress(t *api.Task, networkID string, addr netip.Addr) bool {
	for i := range t.NetworksAttachments {
		if a := &t.NetworksAttachments[i]; a.Network.ID == networkID && !t.Withholds(networkID) {
			for _, p := range a.Addresses {
				if p.Addr().Unmap() == addr {
					return true
				}
			}
		}
	}
	return false
}

// NumberNode gives a new node the lowest number that no node has ever had or, once every number was given out, the
// lowest that is free. The cluster object that it returns must be written in the transaction that creates the node: its
// version then makes a concurrent request for a number fail.
func NumberNode(v *View, n *api.Node) (*api.Cluster, error) {
	cluster := v.Cluster().Copy()
	if n.Number = max(cluster.NextNodeNumber, 1); n.Number <= api.NodeNumberMax {
		cluster.NextNodeNumber = n.Number + 1
		return cluster, nil
	}
	taken := map[uint32]bool{}
	for _, other := range v.Nodes() {
		taken[other.Number] = true
	}
	for _, r := range All[*api.PendingRelease](v) {
		taken[r.Number] = true
	}
	for n.Number = 1; n.Number <= api.NodeNumberMax; n.Number++ {
		if !taken[n.Number] {
			return cluster, nil
		}
	}
	return nil, api.Errorf(api.Unavailable, "all %d node numbers of the cluster are in use or not released yet",
		api.NodeNumberMax)
}
