package orchestrate

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// StrandedPeer returns a survivor of the node that shares a network with t and cannot run elsewhere, or nil. Without
// shoald, the node does not learn the addresses of new tasks, so only older tasks can reach that survivor.
func StrandedPeer(v View, n *api.Node, t *api.Task) *api.Task {
	for _, peer := range v.TasksByNode(n.ID) {
		if peer.ID != t.ID && n.HasSurvivor(peer.ID) && sharesNetwork(t, peer) && isTiedToNode(v, peer) {
			return peer
		}
	}
	return nil
}

func isTiedToNode(v View, t *api.Task) bool {
	s := v.Service(t.ServiceID)
	if s == nil {
		return t.Standalone()
	}
	return AwaitsVolumeNode(v, s, t) || hasNoOtherNode(v, s)
}

// sharesNetwork reports whether two tasks can address each other on an overlay network.
func sharesNetwork(a, b *api.Task) bool {
	return slices.ContainsFunc(a.NetworksAttachments, func(own swarm.NetworkAttachment) bool {
		return !own.Network.Spec.Ingress && len(own.Addresses) > 0 && slices.ContainsFunc(b.NetworksAttachments,
			func(other swarm.NetworkAttachment) bool { return other.Network.ID == own.Network.ID })
	})
}

// keptFor returns the task because of which a survivor is not replaced, or nil. A replacement could not reach it.
func keptFor(v View, s *api.Service, t *api.Task) *api.Task {
	n := v.Node(t.NodeID)
	if !n.HasSurvivor(t.ID) || Drained(n) || s.PerNode() || !t.ShouldRun() {
		return nil
	}
	return StrandedPeer(v, n, t)
}

// PeerName returns the name under which users know a task's service, or a standalone container.
func PeerName(t *api.Task) string {
	if t.Standalone() {
		return "a standalone container"
	}
	return t.ServiceName
}
