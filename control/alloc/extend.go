package alloc

import (
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

// AddSubnet returns a copy of an allocated network with one more subnet. If subnet is not valid, it takes an IPv4
// subnet from the cluster's pools. Existing addresses stay valid, because all subnets share one Ethernet segment.
func AddSubnet(v *store.View, n *api.Network, subnet netip.Prefix) (*api.Network, error) {
	if !allocated(n) {
		return nil, api.Errorf(api.Unavailable, "network %s has no subnet yet: try again shortly", n.Spec.Name)
	}
	if !subnet.IsValid() {
		var err error
		if subnet, err = subnetPools(v.Cluster())[0].next(netip.Prefix{}, newAllocator(v).takenPrefixes()); err != nil {
			return nil, api.Errorf(api.Invalid, "%w: specify a subnet", err)
		}
	}
	sameFamily := func(p netip.Prefix) bool { return p.Addr().Is4() == subnet.Addr().Is4() }
	if !slices.ContainsFunc(api.Subnets(&n.Network), sameFamily) {
		return nil, api.Errorf(api.Invalid, "network %s has no subnet in the IP family of %s, and running tasks "+
			"cannot get one: specify a subnet in the network's family", n.Spec.Name, subnet)
	}
	next := n.Copy()
	next.IPAMOptions.Configs = append(next.IPAMOptions.Configs, complete(swarm.IPAMConfig{Subnet: subnet}))
	if next.Spec.IPAMOptions == nil {
		next.Spec.IPAMOptions = &swarm.IPAMOptions{Driver: next.IPAMOptions.Driver}
	}
	next.Spec.IPAMOptions.Configs = next.IPAMOptions.Configs
	if err := checkRequested(v, next); api.KindOf(err) == api.Forbidden {
		return nil, api.Errorf(api.Invalid, "subnet %s overlaps a subnet of an existing network: choose an unused "+
			"subnet, or omit it", subnet)
	} else if err != nil {
		return nil, err
	}
	return next, nil
}
