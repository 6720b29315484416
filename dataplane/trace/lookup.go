package trace

import (
	"net/netip"

	"shoal/dataplane/hostfirewall"
)

// The tables that decide, as nft(8) and other tools name them.
const (
	// natTable translates.
	natTable = "inet " + hostfirewall.NATTable
	routes   = "routes"
)

// family returns the suffix of the maps for addresses of this family.
func family(a netip.Addr) string {
	if a.Is4() {
		return "4"
	}
	return "6"
}

// loopback returns the address to which the kernel redirects a namespace's own packets.
func loopback(a netip.Addr) netip.Addr {
	if a.Is4() {
		return netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	return netip.IPv6Loopback()
}

// natMap returns the name of a map in the translation table.
func natMap(name string, a netip.Addr) string { return natTable + " " + name + family(a) }

// String returns the route for display.
func (r Route) String() string {
	if r.Via.IsValid() {
		return r.Dest.String() + " via " + r.Via.String() + " dev " + r.Link
	}
	return r.Dest.String() + " dev " + r.Link
}

// owns reports whether the address is one of the namespace's own.
func (n *Namespace) owns(a netip.Addr) bool {
	if a.IsLoopback() {
		return true
	}
	for _, i := range n.Interfaces {
		for _, p := range i.Addrs {
			if p.Addr() == a {
				return true
			}
		}
	}
	return false
}

// route returns the most specific route to an address, including the routes that come with the links' addresses.
func (n *Namespace) route(to netip.Addr) (link Interface, best Route, ok bool) {
	for _, i := range n.Interfaces {
		for _, p := range i.Addrs {
			if p.Contains(to) && !i.Down && (!ok || p.Bits() > best.Dest.Bits()) {
				link, best, ok = i, Route{Dest: p.Masked(), Link: i.Name}, true
			}
		}
	}
	for _, r := range n.Routes {
		if !r.Dest.Contains(to) || ok && r.Dest.Bits() <= best.Dest.Bits() {
			continue
		}
		for _, i := range n.Interfaces {
			if i.Name == r.Link && !i.Down {
				link, best, ok = i, r, true
			}
		}
	}
	return link, best, ok
}

// source returns the source address that the kernel gives to a packet which leaves by the link: the one in the subnet
// of the next hop, or else the link's first address of the family.
func (n *Namespace) source(link Interface, r Route, to netip.Addr) netip.Addr {
	next := to
	if r.Via.IsValid() {
		next = r.Via
	}
	var first netip.Addr
	for _, p := range link.Addrs {
		if p.Addr().Is4() != to.Is4() {
			continue
		}
		if p.Contains(next) {
			return p.Addr()
		}
		if !first.IsValid() {
			first = p.Addr()
		}
	}
	return first
}

// network returns a network as a node forwards in it.
func (t *tracer) network(node, id string) (Network, bool) {
	for _, n := range t.world.Networks {
		if n.Node == node && n.ID == id {
			return n, true
		}
	}
	return Network{}, false
}

func (t *tracer) networkName(node, id string) string {
	if n, ok := t.network(node, id); ok && n.Name != "" {
		return n.Name
	}
	return id
}

// endpoint returns the namespace of a node that has the address in the network.
func (t *tracer) endpoint(node, network string, a netip.Addr) *Namespace {
	for i := range t.world.Namespaces {
		n := &t.world.Namespaces[i]
		if n.Node != node {
			continue
		}
		for _, link := range n.Interfaces {
			for _, p := range link.Addrs {
				if link.Network == network && p.Addr() == a {
					return n
				}
			}
		}
	}
	return nil
}
