package trace

import (
	"fmt"
	"net/netip"
	"slices"
)

// crossLink follows a point-to-point link to another namespace of the node.
func (t *tracer) crossLink(w walk, link Interface) {
	far := t.namespace(w.at.Node, link.Peer)
	if far == nil {
		t.end(w, Unknown, fmt.Sprintf("the peer of interface %s is in an unknown namespace", link.Name))
		return
	}
	w.at, w.in = far, far.linkToPeer(w.at.Path)
	t.arrive(w)
}

// forwardOutside follows a link that is not part of an overlay network: to another namespace of the node, or to another
// node, that has the next address, or else out of the cluster.
func (t *tracer) forwardOutside(w walk, route Route, next netip.Addr) {
	for i := range t.world.Namespaces {
		n := &t.world.Namespaces[i]
		in, beside := n.externalLink(next)
		if n.Node == w.at.Node && n != w.at && n.Path != w.at.Path && beside {
			w = w.addHop(routes, route.String(), "to "+n.where())
			if f := w.at.Policy.Egress; f != nil && f.Interface == route.Link && n.Path == "" {
				w.egress = f
			}
			w.at, w.in = n, in
			t.arrive(w)
			return
		}
	}
	if w.at.Path == "" && (t.forwardToNode(w, route, next) || t.forwardLAN(w, route.Link, route)) {
		return
	}
	t.end(w.addHop(routes, route.String(), "next hop "+next.String()), LeftCluster,
		next.String()+" is outside the cluster")
}

// forwardToNode follows a packet to the other node that has the next address. It returns false if there is none.
func (t *tracer) forwardToNode(w walk, route Route, next netip.Addr) bool {
	for i := range t.world.Namespaces {
		n := &t.world.Namespaces[i]
		in, beside := n.externalLink(next)
		if n.Path == "" && n.Node != w.at.Node && beside {
			w = w.addHop(routes, route.String(), "to node "+n.Node)
			w.at, w.in = n, in
			t.arrive(w)
			return true
		}
	}
	return false
}

// forwardOverlay follows the network's bridge to a local endpoint, or the forwarding entry of a remote one.
func (t *tracer) forwardOverlay(w walk, link Interface, next netip.Addr) {
	node := w.at.Node
	if n := t.endpoint(node, link.Network, next); n != nil {
		w = w.addHop("bridge br0", "network "+t.networkName(node, link.Network), "local endpoint "+next.String())
		w.at, w.in = n, ""
		t.arrive(w)
		return
	}
	network, ok := t.network(node, link.Network)
	if !ok {
		t.end(w, Unknown, fmt.Sprintf("network %s is not set up on node %s", link.Network, node))
		return
	}
	at := slices.IndexFunc(network.Peers, func(p Peer) bool { return p.Addr == next })
	if at < 0 {
		t.end(w.addHop(fmt.Sprintf("fdb vx%d", network.VNI), "network "+t.networkName(node, link.Network),
			"no entry for "+next.String()), NoRoute,
			fmt.Sprintf("node %s has no endpoint %s on network %s", node, next, t.networkName(node, link.Network)))
		return
	}
	peer := network.Peers[at]
	w = w.addHop(fmt.Sprintf("fdb vx%d", network.VNI),
		fmt.Sprintf("neighbour %s lladdr %s, fdb dst %s", peer.Addr, peer.MAC, peer.VTEP),
		fmt.Sprintf("VXLAN %d to %s%s", network.VNI, peer.VTEP, named(peer.VTEPNode)))
	via := t.tunnel(node, func(via Tunnel) bool { return via.Peer == peer.VTEPNode })
	w, up := t.crossTunnel(w, via)
	if !up || t.tunnelFiltered(&w, peer, network.Port, via) {
		return
	}
	far := t.endpoint(peer.VTEPNode, link.Network, next)
	if far == nil {
		t.end(w, Unknown, fmt.Sprintf("the rest of the path on node %s is unknown", peer.VTEP))
		return
	}
	w.at, w.in = far, ""
	t.arrive(w)
}
