package alloc

import (
	"cmp"
	"crypto/sha256"
	"net/netip"
	"slices"
	"sort"

	"shoal/control/api"
	"shoal/control/store"
)

// pool6 returns the prefix from which a cluster's IPv6 subnets are taken unless a user has configured another: a
// unique local /48 (RFC 4193). Its global ID is derived from the cluster's id, so every manager computes the same
// prefix, and two clusters have different ones.
func pool6(clusterID string) netip.Prefix {
	sum := sha256.Sum256([]byte("ipv6 pool of " + clusterID))
	addr := [16]byte{0: 0xfd}
	copy(addr[1:6], sum[:])
	return netip.PrefixFrom(netip.AddrFrom16(addr), 48)
}

// subnets are the address pools from which networks get subnets of one family and size, one after the other.
type subnets struct {
	pools []netip.Prefix
	bits  int
}

// subnetPools returns the cluster's pools of IPv4 and of IPv6. c may be nil.
func subnetPools(c *api.Cluster) [2]subnets {
	pools := [2]subnets{{nil, api.DefaultSubnetSize}, {nil, api.SubnetSizeIPv6}}
	clusterID := ""
	if c != nil {
		clusterID, pools[0].bits = c.ID, cmp.Or(int(c.SubnetSize), pools[0].bits)
		for _, p := range c.DefaultAddrPool {
			switch {
			case p.IsValid() && p.Addr().Is4():
				pools[0].pools = append(pools[0].pools, p.Masked())
			case p.IsValid():
				pools[1].pools = append(pools[1].pools, p.Masked())
			}
		}
	}
	if pools[0].pools == nil {
		pools[0].pools = []netip.Prefix{api.DefaultAddrPool}
	}
	if pools[1].pools == nil {
		pools[1].pools = []netip.Prefix{pool6(clusterID)}
	}
	return pools
}

// provides reports whether the subnet is one from the pools.
func (s subnets) provides(subnet netip.Prefix) bool {
	return subnet.Bits() == s.bits && slices.ContainsFunc(s.pools, subnet.Overlaps)
}

// next returns the first subnet after the last one that overlaps no prefix in taken. It skips a taken prefix as a
// whole, so the search takes at most one step per taken prefix and pool.
func (s subnets) next(last netip.Prefix, taken prefixes) (netip.Prefix, error) {
	var at netip.Prefix
	start := 0
	for i, p := range s.pools {
		if last.IsValid() && p.Overlaps(last) {
			at, start = s.after(p, last), i
		}
	}
	if !at.IsValid() {
		at, start = s.head(s.pools[0]), 0
	}
	// The pool of the last subnet comes again at the end, for its part before that subnet.
	for i := range len(s.pools) + 1 {
		p := s.pools[(start+i)%len(s.pools)]
		if i > 0 || !at.IsValid() {
			at = s.head(p)
		}
		for at.IsValid() {
			hit := taken.overlapping(at)
			if !hit.IsValid() {
				return at, nil
			}
			at = s.after(p, hit)
		}
	}
	return netip.Prefix{}, api.Errorf(api.Unavailable,
		"could not find an available, non-overlapping %s address pool among the defaults to assign to the network",
		s.family())
}

func (s subnets) family() string {
	if s.pools[0].Addr().Is4() {
		return "IPv4"
	}
	return "IPv6"
}

// head returns the first subnet of a pool, invalid when the pool is too small.
func (s subnets) head(p netip.Prefix) netip.Prefix {
	if p.Bits() > s.bits {
		return netip.Prefix{}
	}
	return netip.PrefixFrom(p.Addr(), s.bits)
}

// after returns the first subnet of pool p behind the prefix beyond, invalid if there is none.
func (s subnets) after(p, beyond netip.Prefix) netip.Prefix {
	end := lastAddress(beyond)
	if !p.Contains(end) || !end.Next().IsValid() || !p.Contains(end.Next()) {
		return netip.Prefix{}
	}
	subnet := netip.PrefixFrom(end.Next(), s.bits).Masked()
	if subnet.Addr() != end.Next() {
		// beyond is smaller than a subnet and ends inside one: return the one after that.
		next := lastAddress(subnet).Next()
		if !next.IsValid() {
			return netip.Prefix{}
		}
		subnet = netip.PrefixFrom(next, s.bits)
	}
	if !p.Contains(subnet.Addr()) {
		return netip.Prefix{}
	}
	return subnet
}

// prefixes are sorted, and none overlaps another.
type prefixes []netip.Prefix

// newPrefixes returns the prefixes without those that lie in others. It reuses the memory of the list.
func newPrefixes(list []netip.Prefix) prefixes {
	slices.SortFunc(list, func(a, b netip.Prefix) int {
		return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
	})
	out := list[:0]
	for _, p := range list {
		if len(out) == 0 || !out[len(out)-1].Overlaps(p) {
			out = append(out, p)
		}
	}
	return out
}

// overlapping returns a prefix that overlaps p, invalid if there is none.
func (l prefixes) overlapping(p netip.Prefix) netip.Prefix {
	last := lastAddress(p)
	behind := sort.Search(len(l), func(i int) bool { return last.Less(l[i].Addr()) })
	if behind > 0 && l[behind-1].Overlaps(p) {
		return l[behind-1]
	}
	return netip.Prefix{}
}

// with returns the prefixes and p, which overlaps none of them.
func (l prefixes) with(p netip.Prefix) prefixes {
	at, _ := slices.BinarySearchFunc(l, p, netip.Prefix.Compare)
	return slices.Insert(l, at, p)
}

// takenPrefixes returns every prefix that a new subnet from the pools must not overlap: unusable ones, subnets of
// networks, also of removed ones that are pending release, and the addresses of nodes. A network that names its subnet
// may get that of a removed network at once, since the two differ in everything else.
func (a *Allocator) takenPrefixes() prefixes {
	if a.given.prefixes == nil {
		taken := fixedPrefixes(a.view)
		for _, r := range store.All[*api.PendingRelease](a.view) {
			if r.Network != nil {
				taken = append(taken, api.Subnets(&r.Network.Network)...)
			}
		}
		a.given.prefixes = newPrefixes(taken)
	}
	return a.given.prefixes
}

// fixedPrefixes returns the prefixes that stay taken: unusable ones, subnets that networks have or ask for, and the
// addresses of nodes.
func fixedPrefixes(v *store.View) []netip.Prefix {
	networks := v.Networks()
	taken := make([]netip.Prefix, 0, len(unusable)+2*len(networks))
	for _, u := range unusable {
		taken = append(taken, u.prefix)
	}
	for _, n := range networks {
		taken = append(taken, api.Subnets(&n.Network)...)
	}
	for _, n := range v.Nodes() {
		if addr, err := netip.ParseAddr(n.Status.Addr); err == nil {
			addr = addr.Unmap()
			taken = append(taken, netip.PrefixFrom(addr, addr.BitLen()))
		}
	}
	return taken
}

// allocatedSubnets returns the subnets of all other networks that have theirs.
func (a *Allocator) allocatedSubnets(n *api.Network) (taken []netip.Prefix) {
	for _, other := range append(a.view.Networks(), a.given.networks...) {
		if other.ID != n.ID && other.IPAMOptions != nil {
			taken = append(taken, api.Subnets(&other.Network)...)
		}
	}
	return taken
}
