package trace

import (
	"fmt"
	"net/netip"
	"slices"
)

// Tunnel is a host's WireGuard path to another node. At least one of the two nodes is a tunnel node.
type Tunnel struct {
	Link string
	Port uint16 // UDP
	// Peer is the name of the other node, and Addr its address in the tunnel subnet.
	Peer string
	Addr netip.Addr
	Up   bool
	// Summary describes the path for display.
	Summary string
}

// tunnel returns the first matching tunnel of a node, or nil.
func (t *tracer) tunnel(node string, matches func(Tunnel) bool) *Tunnel {
	if host := t.namespace(node, ""); host != nil {
		if i := slices.IndexFunc(host.Tunnels, matches); i >= 0 {
			return &host.Tunnels[i]
		}
	}
	return nil
}

// crossTunnel adds the hop of a tunnel, which may be nil. If the tunnel is down, it ends the path and returns false.
func (t *tracer) crossTunnel(w walk, via *Tunnel) (walk, bool) {
	if via == nil {
		return w, true
	}
	w = w.addHop("wg "+via.Link, "peer "+via.Peer, via.Summary)
	if !via.Up {
		t.end(w, Dropped, fmt.Sprintf("the tunnel from %s to %s is down: check that %[2]s is online, and allow %d/udp "+
			"on one of the two nodes or on a node that both reach", w.at.Node, via.Peer, via.Port))
	}
	return w, via.Up
}

// forwardTunnel follows a host's route to the tunnel address of another node.
func (t *tracer) forwardTunnel(w walk, via *Tunnel) {
	w, up := t.crossTunnel(w, via)
	if !up {
		return
	}
	far := t.namespace(via.Peer, "")
	if far == nil {
		t.end(w, Unknown, fmt.Sprintf("the rest of the path on node %s is unknown", via.Peer))
		return
	}
	w.at, w.in = far, via.Link
	t.arrive(w)
}
