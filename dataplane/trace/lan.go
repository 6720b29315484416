package trace

import (
	"fmt"
	"net/netip"
	"slices"

	"shoal/dataplane/ruleset"
)

func (i Interface) has(a netip.Addr) bool {
	return slices.ContainsFunc(i.Addrs, func(p netip.Prefix) bool { return p.Addr() == a })
}

// lanTask returns the task that has an address on a macvlan or ipvlan network of the cluster, or nil. A replacement
// task has the same address while it waits, so an interface that is up takes precedence.
func (t *tracer) lanTask(a netip.Addr) (task *Namespace, link Interface) {
	for i := range t.world.Namespaces {
		for _, l := range t.world.Namespaces[i].Interfaces {
			if l.LAN != "" && l.has(a) && (task == nil || link.Down) {
				task, link = &t.world.Namespaces[i], l
			}
		}
	}
	return task, link
}

func downReason(task *Namespace, link Interface) string {
	return fmt.Sprintf("the interface %s of %s on network %s is down (see netctl status)", link.Name, task.where(),
		link.LAN)
}

// passParent moves a packet to a task's subinterface. The parent's tc filters and ingress chains see the frame first,
// also if it comes from another subinterface.
func (t *tracer) passParent(w walk, task *Namespace, link Interface) walk {
	if host := t.namespace(task.Node, ""); host != nil {
		w.at, w.by = host, link.Parent
		w.noteUnmodeled(host)
		received := w
		received.sent = false
		t.filtered(&received, host.Rules, ruleset.Ingress, "") // this hook never ends a path
		w.hops = received.hops
	}
	w.at, w.in = task, link.Name
	return w
}

// enterLAN follows a packet from outside the cluster to a task on a LAN, which it reaches without passing a host. It
// returns false for other destinations.
func (t *tracer) enterLAN(w walk) bool {
	task, link := t.lanTask(w.dst.Addr())
	if task == nil {
		return false
	}
	w = t.passParent(w, task, link)
	if link.Down {
		t.end(w.addHop("network "+link.LAN, link.Name, "interface is down"), Dropped, downReason(task, link))
	} else {
		t.arrive(w.addHop("network "+link.LAN, link.Name+" on "+link.Parent, "bypasses the node's firewall"))
	}
	return true
}

// forwardLAN follows a packet that leaves its node by the interface parent, to a task on a LAN. It returns false for
// other destinations.
func (t *tracer) forwardLAN(w walk, parent string, route Route) bool {
	task, link := t.lanTask(w.dst.Addr())
	if task == nil {
		return false
	}
	leaving := w.addHop(routes, route.String(), "to the network segment of "+parent)
	leaving.onLAN = true
	switch {
	case link.Down:
		t.end(leaving, LeftCluster, downReason(task, link)+", so only another machine can respond")
	case route.Via.IsValid():
		t.end(leaving, LeftCluster, fmt.Sprintf("the packet reaches %s only if the router %s forwards it to network %s",
			task.where(), route.Via, link.LAN))
	case task.Node == w.at.Node && link.Parent == parent:
		t.end(leaving, Dropped, fmt.Sprintf("%s does not pass frames from this node to %s", parent, task.where()))
	default:
		t.arrive(t.passParent(w.addHop(routes, route.String(), "to "+task.where()+" on network "+link.LAN), task, link))
	}
	return true
}
