package trace

import (
	"fmt"
	"net/netip"
	"slices"
)

// forwardMacvlan follows a macvlan link: to another one of the same parent, or else onto the parent's segment. The
// parent itself never gets the frame.
func (t *tracer) forwardMacvlan(w walk, link Interface, route Route, next netip.Addr) {
	for i := range t.world.Namespaces {
		n := &t.world.Namespaces[i]
		for _, other := range n.Interfaces {
			has := slices.ContainsFunc(other.Addrs, func(p netip.Prefix) bool { return p.Addr() == next })
			switch {
			case !has || n.Node != w.at.Node:
			case other.Parent == link.Parent && other.Bridged && link.Bridged:
				w = w.addHop(routes, route.String(), "to "+n.where())
				w.at, w.in = n, other.Name
				t.arrive(w)
				return
			case n.Path == "" && other.Name == link.Parent:
				t.end(w.addHop(routes, route.String(), "next hop "+next.String()), Dropped, fmt.Sprintf(
					"a macvlan interface cannot reach its parent interface (%s on %s, %s): also use a bridge network",
					link.Parent, n.Node, next))
				return
			}
		}
	}
	t.end(w.addHop(routes, route.String(), "next hop "+next.String()), LeftCluster,
		"sent to the network segment of "+link.Parent)
}
