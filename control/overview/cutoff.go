package overview

import (
	"cmp"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/orchestrate"
)

// silentHeartbeats is the least number of heartbeats that a node with survivors has missed when it is marked down.
const silentHeartbeats = 9

// cutOff reports tasks that share a network with a survivor whose daemon was already down when they started. That
// survivor is not replaced, and its node cannot send responses to them.
func (c *serviceCheck) cutOff() {
	if len(c.s.Spec.TaskTemplate.Networks) == 0 {
		return
	}
	for _, n := range c.view.Nodes() {
		if !orchestrate.Down(n) {
			continue
		}
		c.ReadsNodes = true
		if peer, count := c.countCutOff(n); count > 0 {
			args := c.some(count)
			args["peer"] = orchestrate.PeerName(peer)
			c.add("/peer", Problem{Code: problem.PeerUnreachable, Since: n.DownSince, NodeID: n.ID,
				Reason: "node " + n.Description.Hostname + " was already down when the tasks started"}, args)
			return
		}
	}
}

// countCutOff counts the service's tasks that cannot reach a survivor of the node, and returns such a survivor.
func (c *serviceCheck) countCutOff(n *api.Node) (peer *api.Task, count int) {
	period := api.DefaultHeartbeat
	if cluster := c.view.Cluster(); cluster != nil {
		period = cmp.Or(cluster.Spec.Dispatcher.HeartbeatPeriod, period)
	}
	silentSince := n.DownSince.Add(-silentHeartbeats * period)
	for _, t := range c.tasks {
		// A client that exits without its peer is seldom running, but its next task already has an address.
		if !t.ShouldRun() || !t.Alive() || t.NodeID == n.ID || !cmp.Or(t.StartedAt, t.CreatedAt).After(silentSince) {
			continue
		}
		if found := orchestrate.StrandedPeer(c.view, n, t); found != nil && t.NodeID != "" {
			peer, count = found, count+1
		}
	}
	return peer, count
}
