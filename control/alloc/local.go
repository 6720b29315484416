package alloc

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// The networks of one node are not in the store. The node gives their subnets and addresses by these functions.

// localPools are Docker's: a /16 of 172.16.0.0/12 while there is one, and then a /20 of 192.168.0.0/16. For IPv6 they
// are a part of the prefix that nodes use themselves.
var localPools = []struct {
	first  netip.Prefix
	within netip.Prefix
}{
	{netip.MustParsePrefix("172.17.0.0/16"), netip.MustParsePrefix("172.16.0.0/12")},
	{netip.MustParsePrefix("192.168.0.0/20"), netip.MustParsePrefix("192.168.0.0/16")},
	{netip.MustParsePrefix("fd53:686f:616c:100::/64"), netip.MustParsePrefix("fd53:686f:616c:100::/56")},
}

// LocalSubnets returns the subnets of a new network of one node, IPv4 first, each with its gateway. taken are those of
// the node's other networks, which none may overlap. routed are the host's routes, which only a subnet may overlap that
// the network names.
func LocalSubnets(n *api.Network, taken, routed []netip.Prefix) (configs []swarm.IPAMConfig, err error) {
	if n.Spec.IPAMOptions != nil {
		if err := cmp.Or(checkConfigs(n), checkReserved(n), checkOverlap(n, taken)); err != nil {
			return nil, err
		}
		for _, c := range n.Spec.IPAMOptions.Configs {
			configs = append(configs, complete(c))
		}
	}
	used := slices.Concat(taken, routed, []netip.Prefix{gatewaySubnet})
	for six, wanted := range map[bool]bool{false: !n.NoIPv4, true: n.Spec.IPv6Enabled} {
		named := func(c swarm.IPAMConfig) bool { return c.Subnet.Addr().Is6() == six }
		if !wanted || slices.ContainsFunc(configs, named) {
			continue
		}
		subnet, found := freeLocalSubnet(six, used)
		if !found {
			return nil, api.Errorf(api.Invalid, "all predefined address pools have been fully subnetted: name a "+
				"subnet for network %s with --subnet, or remove networks with docker network prune", n.Spec.Name)
		}
		configs = append(configs, complete(swarm.IPAMConfig{Subnet: subnet}))
	}
	slices.SortStableFunc(configs, func(x, y swarm.IPAMConfig) int {
		return cmp.Compare(x.Subnet.Addr().BitLen(), y.Subnet.Addr().BitLen())
	})
	return configs, nil
}

func freeLocalSubnet(six bool, used []netip.Prefix) (subnet netip.Prefix, found bool) {
	for _, pool := range localPools {
		for p := pool.first; p.Addr().Is6() == six && pool.within.Contains(p.Addr()); {
			if !slices.ContainsFunc(used, p.Overlaps) {
				return p, true
			}
			p = netip.PrefixFrom(lastAddress(p).Next(), p.Bits())
		}
	}
	return subnet, false
}

// LocalAddresses returns one address of each family of a node's network, IPv4 first: the one among chosen, or else the
// lowest for which taken is false. The caller checks whether a chosen one is taken.
func LocalAddresses(n *api.Network, chosen []netip.Addr, taken func(netip.Addr) bool) (out []netip.Prefix, err error) {
	var have [2]netip.Prefix // by family
	family := func(a netip.Addr) *netip.Prefix { return &have[a.BitLen()/128] }
	for _, a := range chosen {
		if *family(a), err = chosenAddress(n, a); err != nil {
			return nil, err
		}
	}
	for _, c := range n.IPAMOptions.Configs {
		p, found := newPool(c, n.Reserved), family(c.Subnet.Addr())
		for a := p.first; !found.IsValid() && p.contains(a); a = a.Next() {
			if a != p.gateway && !p.reserved[a] && !taken(a) {
				*found = netip.PrefixFrom(a, c.Subnet.Bits())
			}
		}
	}
	for _, c := range n.IPAMOptions.Configs {
		if !family(c.Subnet.Addr()).IsValid() {
			return nil, api.Errorf(api.Unavailable, "no address left in network %s (%s): remove containers, or make "+
				"a network with a larger --subnet", n.Spec.Name, c.Subnet)
		}
	}
	return slices.DeleteFunc(have[:], func(p netip.Prefix) bool { return !p.IsValid() }), nil
}

// chosenAddress returns an address that a user has chosen, with the length of its subnet. It may be outside the range.
func chosenAddress(n *api.Network, a netip.Addr) (netip.Prefix, error) {
	for _, c := range n.IPAMOptions.Configs {
		c.Range = netip.Prefix{}
		switch p := newPool(c, n.Reserved); {
		case !c.Subnet.Contains(a):
		case !p.contains(a) || a == p.gateway || p.reserved[a]:
			return netip.Prefix{}, api.Errorf(api.Invalid, "address %s is one that network %s keeps for itself: "+
				"choose another one", a, n.Spec.Name)
		default:
			return netip.PrefixFrom(a, c.Subnet.Bits()), nil
		}
	}
	return netip.Prefix{}, api.Errorf(api.Invalid, "no configured subnet of network %s contains the address %s: "+
		"docker network inspect shows its subnets", n.Spec.Name, a)
}
