package dockerapi

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

const (
	// roleTimeout bounds how long a request waits for a change of role. roleLook is how often it checks whether this
	// node is still a manager: if this node was demoted, its store gets no more changes.
	roleTimeout = 15 * time.Second
	roleLook    = 50 * time.Millisecond
)

// roleOps returns the operations that update the node. A demotion also writes the cluster object, so that of two
// demotions at the same time one fails by the cluster's version. Otherwise two managers could both be demoted, each
// because the other one stays.
func roleOps(v *store.View, old, next *api.Node) []api.Op {
	ops := []api.Op{api.Update(next)}
	if cluster := v.Cluster(); cluster != nil && old.Spec.Role == swarm.NodeRoleManager &&
		next.Spec.Role == swarm.NodeRoleWorker {
		ops = append(ops, api.Update(cluster.Copy()))
	}
	return ops
}

// checkDemotion refuses to demote the last manager, and one without which the others would have no quorum.
func checkDemotion(v *store.View, n *api.Node) error {
	rest, answer := 0, 0
	for _, other := range v.Nodes() {
		if other.ID == n.ID || other.Spec.Role != swarm.NodeRoleManager || other.ManagerStatus == nil {
			continue
		}
		rest++
		if !unreachable(other) {
			answer++
		}
	}
	if rest == 0 {
		return api.Errorf(api.Invalid, "attempting to demote the last manager of the swarm")
	}
	if answer <= rest/2 {
		return api.Errorf(api.Invalid, "can't remove member from the raft: this would result in a loss of quorum, "+
			"because only %d of the other %d managers are reachable. Promote another node first, or start the "+
			"managers that are down", answer, rest)
	}
	return nil
}

// awaitRole waits until the node has the role in its spec. If it gives up, the error says what is still missing.
func (a *API) awaitRole(ctx context.Context, id string) error {
	late := time.NewTimer(roleTimeout)
	defer late.Stop()
	look := time.NewTicker(roleLook)
	defer look.Stop()
	for {
		st := a.cfg.Store()
		if st == nil {
			return nil // this manager was the one that was demoted
		}
		changed := st.Changed(api.KindNode)
		n := st.View().Node(id)
		if n == nil || hasRole(n) {
			return nil
		}
		if n.Status.State != swarm.NodeStateReady && n.Spec.Role == swarm.NodeRoleManager {
			return rolePending(n)
		}
		select {
		case <-changed:
		case <-look.C:
		case <-late.C:
			return rolePending(n)
		case <-ctx.Done():
			return rolePending(n)
		}
	}
}

// hasRole reports whether the node is a member of the Raft group if it should be a manager, and is none otherwise.
func hasRole(n *api.Node) bool {
	return (n.Spec.Role == swarm.NodeRoleManager) == (n.ManagerStatus != nil)
}

func rolePending(n *api.Node) error {
	if n.Spec.Role == swarm.NodeRoleManager {
		return api.Errorf(api.Unavailable, "node %s is not a manager yet because it is unreachable: the promotion "+
			"completes when the node is reachable again", n.Description.Hostname)
	}
	return api.Errorf(api.Unavailable, "node %s is still a manager because too few other managers are reachable. The "+
		"demotion completes when they are reachable again. To cancel it, run `docker node promote`",
		n.Description.Hostname)
}
