package trace

import (
	"fmt"
	"net/netip"
	"slices"
)

// forwardMacvlan follows a macvlan or ipvlan link: to another one of the same parent, or else onto the parent's
// segment. The host receives the frame only at Interface.HostAddrs.
func (t *tracer) forwardMacvlan(w walk, link Interface, route Route, next netip.Addr) {
	if n, in := t.macvlanNeighbor(w.at.Node, link, next); n != nil {
		w = w.addHop(routes, route.String(), "to "+n.where())
		if task, own := t.lanTask(next); task == n {
			w = t.passParent(w, task, own)
		}
		w.at, w.in = n, in
		t.arrive(w)
		return
	}
	leaving := w.addHop(routes, route.String(), "next hop "+next.String())
	isParent := func(i Interface) bool { return i.Name == link.Parent && i.has(next) }
	if host := t.namespace(w.at.Node, ""); host != nil && slices.ContainsFunc(host.Interfaces, isParent) {
		t.end(leaving, Dropped, fmt.Sprintf(
			"a macvlan interface cannot reach its parent interface (%s on %s, %s): also use a bridge network",
			link.Parent, host.Node, next))
		return
	}
	if link.LAN != "" && t.forwardToNode(w, route, next) || t.forwardLAN(w, link.Parent, route) {
		return
	}
	t.end(leaving, LeftCluster, "sent to the network segment of "+link.Parent)
}

// macvlanNeighbor returns the namespace of the node that receives the frames for an address, and its interface.
func (t *tracer) macvlanNeighbor(node string, link Interface, next netip.Addr) (*Namespace, string) {
	toHost := slices.Contains(link.HostAddrs, next)
	for i := range t.world.Namespaces {
		n := &t.world.Namespaces[i]
		if n.Node != node || toHost != (n.Path == "") {
			continue
		}
		for _, other := range n.Interfaces {
			if other.has(next) && other.Parent == link.Parent && other.Bridged && link.Bridged && !other.Down {
				return n, other.Name
			}
		}
		if toHost { // ipvlan passes the frames for the parent's MAC address to the parent
			return n, link.Parent
		}
	}
	return nil, ""
}
