package rotation

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
)

// rotateGossipKeys changes the gossip's key every keyPeriod, and as soon as a node was removed that had the current
// one. It loses no message: nodes first use a new key only to decrypt, send under it once every node has it, and drop
// the old key once no node sends under that.
//
// A change does not wait for nodes that are not ready. They get the current keys with their next assignment, before
// they take part in the gossip.
func rotateGossipKeys(newKey func() []byte) planner {
	return func(now time.Time, c *api.Cluster, nodes []*api.Node) (*api.Cluster, time.Time) {
		if len(c.GossipKeys) == 0 {
			return nil, time.Time{}
		}
		g, least := c.GossipKeyRotation, time.Duration(0)
		if g.Phase == api.GossipUse {
			least = grace
		}
		switch over, wake := phaseOver(now, g.Since, PendingGossipKeys(c, nodes), least); {
		case g.Step == 0:
			return withGossipKeys(c, now, api.GossipIdle, g.Removals, c.GossipKeys[0]), time.Time{}
		case g.Phase != api.GossipIdle && !over:
			return nil, wake
		case g.Phase == api.GossipInstall:
			return withGossipKeys(c, now, api.GossipUse, g.Removals, c.GossipKeys[1], c.GossipKeys[0]), time.Time{}
		case g.Phase == api.GossipUse:
			return withGossipKeys(c, now, api.GossipIdle, g.Removals, c.GossipKeys[0]), time.Time{}
		case g.Removals == c.Removals && now.Before(api.Deadline(now, g.Since, keyPeriod)):
			return nil, g.Since.Add(keyPeriod)
		}
		return withGossipKeys(c, now, api.GossipInstall, c.Removals, c.GossipKeys[0], newKey()), time.Time{}
	}
}

// PendingGossipKeys lists the names of the ready nodes that have not applied the current step of a change, sorted; nil
// if there is no change.
func PendingGossipKeys(c *api.Cluster, nodes []*api.Node) []string {
	if c == nil || c.GossipKeyRotation.Phase == api.GossipIdle {
		return nil
	}
	return orchestrate.Hostnames(nodes, func(n *api.Node) bool {
		return n.Status.State == swarm.NodeStateReady && n.GossipStep < c.GossipKeyRotation.Step
	})
}

// withGossipKeys returns the cluster with a new list of keys for the nodes.
func withGossipKeys(c *api.Cluster, now time.Time, phase api.GossipPhase, removals uint64,
	keys ...[]byte) *api.Cluster {
	next := c.Copy()
	next.GossipKeys = keys
	next.GossipKeyRotation = api.GossipKeyRotation{
		Step: c.GossipKeyRotation.Step + 1, Phase: phase, Since: now, Removals: removals,
	}
	return next
}
