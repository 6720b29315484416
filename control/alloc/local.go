package alloc

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// The networks of one node are not in the store. The node gives their subnets and addresses by these functions.

// LocalPool is a range of addresses that a node cuts into subnets of Bits bits.
type LocalPool struct {
	Within netip.Prefix
	Bits   int
	// FromEnd gives the last subnet away first. The managers take those of overlay networks from the beginning of the
	// same pool, and do not know of a node's own.
	FromEnd bool
}

// localPools are Docker's: a /16 of 172.16.0.0/12, but for the first, and then a /20 of 192.168.0.0/16. For IPv6 they
// are a part of the prefix that nodes use themselves.
var localPools = []LocalPool{
	{Within: netip.MustParsePrefix("172.17.0.0/16"), Bits: 16},
	{Within: netip.MustParsePrefix("172.18.0.0/15"), Bits: 16},
	{Within: netip.MustParsePrefix("172.20.0.0/14"), Bits: 16},
	{Within: netip.MustParsePrefix("172.24.0.0/13"), Bits: 16},
	{Within: netip.MustParsePrefix("192.168.0.0/16"), Bits: 20},
	{Within: netip.MustParsePrefix("fd53:686f:616c:100::/56"), Bits: 64},
}

// LocalSubnets returns the subnets of a new network of one node, IPv4 first, each with its gateway. taken are those of
// the node's other networks, which none may overlap. routed are the host's routes, which only a subnet may overlap that
// the network names. Docker's pools serve a family of which pools has none.
func LocalSubnets(n *api.Network, pools []LocalPool, taken, routed []netip.Prefix) (
	configs []swarm.IPAMConfig, err error) {
	if n.Spec.IPAMOptions != nil {
		if err := cmp.Or(checkConfigs(n, unusableOnNode), checkReserved(n), checkOverlap(n, taken)); err != nil {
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
		subnet, found := freeLocalSubnet(pools, six, used)
		if !found {
			return nil, api.Errorf(api.Invalid, "all predefined address pools have been fully subnetted: specify a "+
				"subnet for network %s with --subnet, or remove unused networks with docker network prune", n.Spec.Name)
		}
		configs = append(configs, complete(swarm.IPAMConfig{Subnet: subnet}))
	}
	slices.SortStableFunc(configs, func(x, y swarm.IPAMConfig) int {
		return cmp.Compare(x.Subnet.Addr().BitLen(), y.Subnet.Addr().BitLen())
	})
	return configs, nil
}

func freeLocalSubnet(pools []LocalPool, six bool, used []netip.Prefix) (subnet netip.Prefix, found bool) {
	ofFamily := func(p LocalPool) bool { return p.Within.Addr().Is6() == six }
	if !slices.ContainsFunc(pools, ofFamily) {
		pools = localPools
	}
	for _, pool := range pools {
		if ofFamily(pool) && !found {
			subnet, found = pool.free(used)
		}
	}
	return subnet, found
}

// free returns a subnet that overlaps none of used. It takes a step for each of those at most.
func (pool LocalPool) free(used []netip.Prefix) (subnet netip.Prefix, found bool) {
	at := pool.Within.Masked().Addr()
	if pool.FromEnd {
		at = lastAddress(pool.Within)
	}
	for pool.Within.Contains(at) {
		subnet = netip.PrefixFrom(at, max(pool.Bits, pool.Within.Bits())).Masked()
		i := slices.IndexFunc(used, subnet.Overlaps)
		if i < 0 {
			return subnet, true
		}
		skipped := netip.PrefixFrom(at, min(subnet.Bits(), used[i].Bits())).Masked()
		if at = lastAddress(skipped).Next(); pool.FromEnd {
			at = skipped.Addr().Prev()
		}
	}
	return netip.Prefix{}, false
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
			return nil, api.Errorf(api.Unavailable, "no address left in network %s (%s): remove containers, or "+
				"create a network with a larger --subnet", n.Spec.Name, c.Subnet)
		}
	}
	return slices.DeleteFunc(have[:], func(p netip.Prefix) bool { return !p.IsValid() }), nil
}

// chosenAddress returns an address that a user has chosen, with the length of its subnet. It may be outside the range.
func chosenAddress(n *api.Network, a netip.Addr) (netip.Prefix, error) {
	reserved := maps.Clone(n.Reserved)
	maps.DeleteFunc(reserved, func(name string, _ netip.Addr) bool { return api.IsStaticAux(name) })
	for _, c := range n.IPAMOptions.Configs {
		c.Range = netip.Prefix{}
		switch p := newPool(c, reserved); {
		case !c.Subnet.Contains(a):
		case !p.contains(a) || a == p.gateway || p.reserved[a]:
			return netip.Prefix{}, api.Errorf(api.Invalid,
				"address %s is reserved in network %s: choose another address", a, n.Spec.Name)
		default:
			return netip.PrefixFrom(a, c.Subnet.Bits()), nil
		}
	}
	return netip.Prefix{}, api.Errorf(api.Invalid, "no configured subnet of network %s contains the address %s: list "+
		"the subnets with docker network inspect", n.Spec.Name, a)
}
