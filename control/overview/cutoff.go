package overview

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/orchestrate"
)

// cutOff reports tasks that share a network with a bound task whose daemon was already down when they started. That
// task is not replaced, and its node cannot send responses to them.
func (c *serviceCheck) cutOff() {
	if len(c.s.Spec.TaskTemplate.Networks) == 0 {
		return
	}
	for _, n := range c.view.Nodes() {
		if !orchestrate.Down(n) {
			continue
		}
		c.ReadsNodes = true
		for _, id := range n.Survivors {
			peer := c.view.Task(id)
			if count := c.countCutOff(n, peer); count > 0 {
				args := c.some(count)
				args["peer"] = peer.ServiceName
				c.add("/peer", Problem{Code: problem.PeerUnreachable, Since: n.DownSince, NodeID: n.ID,
					Reason: "node " + n.Description.Hostname + " was already down when the tasks started"}, args)
				return
			}
		}
	}
}

// countCutOff counts the service's tasks that cannot reach a survivor of the node. peer may be nil.
func (c *serviceCheck) countCutOff(n *api.Node, peer *api.Task) (count int) {
	if peer == nil {
		return 0
	}
	if s := c.view.Service(peer.ServiceID); s == nil || !orchestrate.AwaitsVolumeNode(c.view, s, peer) {
		return 0
	}
	for _, t := range c.tasks {
		if runs(t) && t.StartedAt.After(n.DownSince) && sharesNetwork(t, peer) {
			count++
		}
	}
	return count
}

// sharesNetwork reports whether two tasks can address each other on an overlay network.
func sharesNetwork(a, b *api.Task) bool {
	return slices.ContainsFunc(a.NetworksAttachments, func(own swarm.NetworkAttachment) bool {
		return !own.Network.Spec.Ingress && len(own.Addresses) > 0 && slices.ContainsFunc(b.NetworksAttachments,
			func(other swarm.NetworkAttachment) bool { return other.Network.ID == own.Network.ID })
	})
}
