package alloc

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// pools provide the addresses of one network.
type pools struct {
	list []*pool
	// families are those of the subnets, true stands for IPv6.
	families []bool
	// full says that no address was left, until one is freed.
	full error
}

// pool provides the addresses of one subnet.
type pool struct {
	subnet netip.Prefix
	// first and last are the first and the last address that may be assigned.
	first, last netip.Addr
	gateway     netip.Addr
	// reserved are addresses that the network's owner uses for something else.
	reserved map[netip.Addr]bool
	// cursor is the address that was assigned last.
	cursor netip.Addr
	// cursorTime is when the owner of the address in cursor was created, if resume set the cursor.
	cursorTime time.Time
}

// newPool returns the pool of an allocated IPAM configuration. It never provides the reserved addresses.
func newPool(c swarm.IPAMConfig, reserved map[string]netip.Addr) *pool {
	p := &pool{subnet: c.Subnet.Masked(), gateway: c.Gateway, reserved: map[netip.Addr]bool{}}
	for _, addr := range reserved {
		if p.subnet.Contains(addr) {
			p.reserved[addr] = true
		}
	}
	// The first address is the subnet's own, and the last one of IPv4 is the broadcast address.
	p.first, p.last = p.subnet.Addr().Next(), lastAddress(p.subnet)
	if p.subnet.Addr().Is4() {
		p.last = p.last.Prev()
	}
	if c.Range.IsValid() {
		r := c.Range.Masked()
		if p.first.Less(r.Addr()) {
			p.first = r.Addr()
		}
		if lastAddress(r).Less(p.last) {
			p.last = lastAddress(r)
		}
	}
	return p
}

// isIPv6 reports whether the pool has IPv6 addresses.
func (p *pool) isIPv6() bool { return p.subnet.Addr().Is6() }

// lastAddress returns the highest address of a prefix.
func lastAddress(p netip.Prefix) netip.Addr {
	b := p.Masked().Addr().AsSlice()
	for bit := p.Bits(); bit < len(b)*8; bit++ {
		b[bit/8] |= 1 << (7 - bit%8)
	}
	addr, _ := netip.AddrFromSlice(b)
	return addr
}

func (p *pool) contains(a netip.Addr) bool {
	return p.first.IsValid() && p.last.IsValid() && !a.Less(p.first) && !p.last.Less(a)
}

// poolsOf returns the pools of an allocated network.
func (a *Allocator) poolsOf(n *api.Network) *pools {
	p := a.pools[n.ID]
	if n.IPAMOptions != nil && (p == nil || len(p.list) < len(n.IPAMOptions.Configs)) { // see AddSubnet
		p = cmp.Or(p, &pools{})
		p.freed()
		for _, c := range n.IPAMOptions.Configs[len(p.list):] {
			subnet := newPool(c, n.Reserved)
			p.list = append(p.list, subnet)
			if !slices.Contains(p.families, subnet.isIPv6()) {
				p.families = append(p.families, subnet.isIPv6())
			}
		}
		a.pools[n.ID] = p
	}
	return p
}

// freed notes that there may be a free address again. p may be nil.
func (p *pools) freed() {
	if p != nil {
		p.full = nil
	}
}

// resume moves the cursor to addr if its owner was created later than that of the cursor; among owners of the same
// age the highest address counts. p may be nil.
func (p *pools) resume(addr netip.Addr, age time.Time) {
	if p == nil {
		return
	}
	for _, p := range p.list {
		same := age.Equal(p.cursorTime) && p.cursor.Less(addr)
		if p.contains(addr) && (same || age.After(p.cursorTime)) {
			p.cursor, p.cursorTime = addr, age
		}
	}
}

// has reports whether one of the network's subnets contains the address.
func (p *pools) has(addr netip.Addr) bool {
	return slices.ContainsFunc(p.list, func(p *pool) bool { return p.subnet.Contains(addr) })
}

// freeAddress returns a free address of one family, with the length of its subnet. It is free until the caller puts it
// into a.given.
func (a *Allocator) freeAddress(n *api.Network, six bool) (netip.Prefix, error) {
	all := a.poolsOf(n)
	if all.full != nil {
		return netip.Prefix{}, all.full
	}
	for _, p := range all.list {
		if p.isIPv6() != six || !p.contains(p.first) {
			continue
		}
		if !p.contains(p.cursor) {
			p.cursor = p.last
		}
		addr := a.search(n, p, p.cursor.Next(), p.last)
		if !addr.IsValid() {
			addr = a.search(n, p, p.first, p.cursor)
		}
		if addr.IsValid() {
			p.cursor = addr
			return netip.PrefixFrom(addr, p.subnet.Bits()), nil
		}
	}
	all.full = a.exhausted(n, all)
	return netip.Prefix{}, all.full
}

// search returns the first free address of a pool from the one to the other, invalid if there is none.
func (a *Allocator) search(n *api.Network, p *pool, from, to netip.Addr) netip.Addr {
	for from.IsValid() {
		addr := a.view.FreeAddress(n.ID, from, to)
		given := a.given.addresses[address{n.ID, addr}] || a.given.static[address{n.ID, addr}]
		if !addr.IsValid() || addr != p.gateway && !p.reserved[addr] && !given && !a.belongsToMachine(n, addr) {
			return addr
		}
		from = addr.Next()
	}
	return netip.Addr{}
}

func (a *Allocator) exhausted(n *api.Network, all *pools) error {
	var subnets []string
	for _, p := range all.list {
		subnets = append(subnets, p.subnet.String())
	}
	used, pending := usedIn(a.view, n)
	for given := range a.given.addresses {
		if given.networkID == n.ID {
			used[given.addr] = true
		}
	}
	waiting := ""
	if len(pending) > 0 {
		waiting = fmt.Sprintf(", of which %d will be freed when every node has confirmed their release", len(pending))
	}
	if n.Spec.Ingress {
		waiting += ": add a subnet with `netctl network extend-ingress`"
	}
	return api.Errorf(api.Unavailable, "no address left in network %s (%s): %d of its addresses are in use%s",
		n.Spec.Name, strings.Join(subnets, ", "), len(used), waiting)
}
