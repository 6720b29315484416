package alloc

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

const overlayDriver = "overlay"

// managed reports whether this package assigns the network's addresses.
func managed(n *api.Network) bool {
	if n.Predefined || n.Spec.Scope == "local" {
		return false
	}
	d := n.Spec.DriverConfiguration
	return d == nil || d.Name == "" || d.Name == overlayDriver || api.IsLAN(&n.Network)
}

// allocated reports whether the network has everything that it needs to be used.
func allocated(n *api.Network) bool {
	return !managed(n) || n.IPAMOptions != nil && len(n.IPAMOptions.Configs) > 0
}

// resumeNetwork continues after the subnets and the identifier of a network.
func (a *Allocator) resumeNetwork(n *api.Network) {
	if n.VNI != 0 {
		a.lastVNI = n.VNI
	}
	if n.IPAMOptions == nil {
		return
	}
	a.poolsOf(n)
	for i, s := range subnetPools(a.view.Cluster()) {
		for _, c := range n.IPAMOptions.Configs {
			if s.provides(c.Subnet) {
				a.lastSubnets[i] = c.Subnet.Masked()
			}
		}
	}
}

// Networks assigns subnets and identifiers. Networks that name their subnet come first, so that no other network gets
// it.
func (a *Allocator) Networks() []api.Op {
	networks := take[*api.Network](a)
	slices.SortStableFunc(networks, func(x, y *api.Network) int { return networkPriority(y) - networkPriority(x) })
	var ops []api.Op
	for _, n := range networks {
		if !managed(n) || (n.VNI != 0 || api.IsLAN(&n.Network)) && allocated(n) {
			continue
		}
		next, err := a.allocateNetwork(n)
		if err != nil {
			a.errors[api.KeyOf(n)] = err
			continue
		}
		ops = append(ops, api.Update(next))
	}
	return ops
}

// networkPriority returns a network's priority in Networks: networks that name a subnet come first, then the
// ingress network, then all others.
func networkPriority(n *api.Network) int {
	switch {
	case n.Spec.IPAMOptions != nil && len(n.Spec.IPAMOptions.Configs) > 0:
		return 2
	case n.Spec.Ingress:
		return 1
	}
	return 0
}

// allocateNetwork returns a copy of the network with subnets and identifier.
func (a *Allocator) allocateNetwork(n *api.Network) (*api.Network, error) {
	named, err := a.namedConfigs(n)
	if err != nil {
		return nil, err
	}
	given, err := a.poolConfigs(n)
	if err != nil {
		return nil, err
	}
	var vni uint32
	if !api.IsLAN(&n.Network) {
		if vni, err = a.vni(n); err != nil {
			return nil, err
		}
	}
	for _, c := range given {
		a.given.prefixes = a.given.prefixes.with(c.Subnet)
	}
	configs := append(given, named...)
	slices.SortStableFunc(configs, func(x, y swarm.IPAMConfig) int { // IPv4 first
		return cmp.Compare(x.Subnet.Addr().BitLen(), y.Subnet.Addr().BitLen())
	})
	c := *n
	c.VNI = vni
	c.IPAMOptions = &swarm.IPAMOptions{Driver: swarm.Driver{Name: "default"}, Configs: configs}
	c.DriverState = swarm.Driver{Name: overlayDriver, Options: map[string]string{}}
	if d := n.Spec.DriverConfiguration; d != nil {
		for k, v := range d.Options {
			c.DriverState.Options[k] = v
		}
	}
	if api.IsLAN(&n.Network) {
		c.DriverState.Name = n.Spec.DriverConfiguration.Name
	} else {
		c.DriverState.Options[api.VNIOption] = strconv.FormatUint(uint64(vni), 10)
		put(&a.given.byVNI, vni, &c)
	}
	a.given.networks = append(a.given.networks, &c)
	return &c, nil
}

// namedConfigs returns the subnets that the network's spec names.
func (a *Allocator) namedConfigs(n *api.Network) (configs []swarm.IPAMConfig, err error) {
	if n.Spec.IPAMOptions == nil {
		return nil, nil
	}
	if err := cmp.Or(checkConfigs(n, unusable), checkOverlap(n, a.allocatedSubnets(n))); err != nil {
		return nil, err
	}
	for _, c := range n.Spec.IPAMOptions.Configs {
		configs = append(configs, complete(c))
	}
	return configs, nil
}

// poolConfigs returns a subnet from the cluster's pools for each family that the network has but names no subnet of.
// They are free until the caller puts them into a.given.
func (a *Allocator) poolConfigs(n *api.Network) (configs []swarm.IPAMConfig, err error) {
	wanted := [2]bool{!n.NoIPv4, n.Spec.IPv6Enabled}
	if n.Spec.IPAMOptions != nil {
		for _, c := range n.Spec.IPAMOptions.Configs {
			wanted[0], wanted[1] = wanted[0] && !c.Subnet.Addr().Is4(), wanted[1] && !c.Subnet.Addr().Is6()
		}
	}
	for i, pools := range subnetPools(a.view.Cluster()) {
		if !wanted[i] {
			continue
		}
		subnet, err := pools.next(a.lastSubnets[i], a.takenPrefixes())
		if err != nil {
			return nil, err
		}
		a.lastSubnets[i] = subnet
		configs = append(configs, complete(swarm.IPAMConfig{Subnet: subnet}))
	}
	return configs, nil
}

// complete fills in the gateway: by default the first address of the range, or of
// the subnet.
func complete(c swarm.IPAMConfig) swarm.IPAMConfig {
	c.Subnet = c.Subnet.Masked()
	if !c.Gateway.IsValid() {
		c.Gateway = c.Subnet.Addr().Next()
		if c.Range.IsValid() && c.Gateway.Less(c.Range.Masked().Addr()) {
			c.Gateway = c.Range.Masked().Addr()
		}
	}
	return c
}

// vni returns the identifier that the network asks for, or the next free one.
func (a *Allocator) vni(n *api.Network) (uint32, error) {
	if text := requestedVNI(n); text != "" {
		return a.reserveVNI(n, text)
	}
	if n.VNI != 0 {
		return n.VNI, nil
	}
	for range LastVNI - FirstVNI + 1 {
		if a.lastVNI++; a.lastVNI > LastVNI {
			a.lastVNI = FirstVNI
		}
		if a.networkByVNI(a.lastVNI) == nil {
			return a.lastVNI, nil
		}
	}
	return 0, api.Errorf(api.Unavailable, "no VXLAN identifier left for network %s", n.Spec.Name)
}

// requestedVNI returns what the network's spec says about its identifier, "" for nothing.
func requestedVNI(n *api.Network) string {
	if d := n.Spec.DriverConfiguration; d != nil {
		return d.Options[api.VNIOption]
	}
	return ""
}

// reserveVNI returns the identifier that the network's spec names. The error is of kind Conflict if another network
// has it, Unavailable if a removed one had it and its release is pending.
func (a *Allocator) reserveVNI(n *api.Network, text string) (uint32, error) {
	vni, err := readVNI(n, text)
	if err != nil {
		return 0, err
	}
	switch owner := a.networkByVNI(vni); {
	case owner == nil || owner.ID == n.ID:
		return vni, nil
	case owner.Removed:
		return 0, api.Errorf(api.Unavailable, "network %s: VXLAN identifier %d is not available until every node has "+
			"confirmed the removal of network %s", n.Spec.Name, vni, owner.Spec.Name)
	default:
		return 0, api.Errorf(api.Conflict, "network %s: VXLAN identifier %d is already used by network %s",
			n.Spec.Name, vni, owner.Spec.Name)
	}
}

// networkByVNI returns the network that has the identifier, nil if it is free.
func (a *Allocator) networkByVNI(vni uint32) *api.Network {
	if n := a.given.byVNI[vni]; n != nil {
		return n
	}
	return a.view.NetworkByVNI(vni)
}

// readVNI parses the first identifier of a list. Docker has one for each subnet, but here a network is one segment.
func readVNI(n *api.Network, text string) (uint32, error) {
	first, _, _ := strings.Cut(text, ",")
	vni, err := strconv.ParseUint(first, 10, 24)
	if err != nil || vni == 0 || vni == api.ProbeVNI {
		return 0, api.Errorf(api.Invalid, "network %s: invalid VXLAN identifier %q", n.Spec.Name, text)
	}
	return uint32(vni), nil
}
