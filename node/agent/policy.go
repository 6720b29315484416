package agent

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// sharesNetworkWithPolicy reports whether a service on one of the task's networks can have inbound rules.
func (a *Agent) sharesNetworkWithPolicy(t *api.Task) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, at := range t.NetworksAttachments {
		n := a.assigned.Networks[at.Network.ID]
		if n == nil || n.Spec.Ingress {
			continue
		}
		if labels.HasAllow(n.Spec.Labels) {
			return true
		}
		onNetwork := func(c swarm.NetworkAttachmentConfig) bool { return c.Target == n.ID || c.Target == n.Spec.Name }
		for _, s := range a.assigned.Services {
			if labels.HasAllow(s.Spec.Labels) && slices.ContainsFunc(s.Spec.TaskTemplate.Networks, onNetwork) &&
				labels.InboundPolicy(s.Spec.Labels, nil) != nil {
				return true
			}
		}
	}
	return false
}

// awaitAllowed waits until the other nodes have added a new task to their inbound rules, so that the task's first
// connection succeeds. The nodes do that while the image is pulled and the network is connected.
func (w *taskRunner) awaitAllowed(ctx context.Context, t *api.Task) error {
	if !w.a.sharesNetworkWithPolicy(t) {
		return nil
	}
	if w.a.cfg.Self.NoBridgeFilter {
		return api.Errorf(api.Unavailable, "this node cannot run tasks on a network with a network policy, because "+
			"they could spoof an allowed address: use a kernel with CONFIG_NF_TABLES_BRIDGE")
	}
	if missing := w.awaitApplied(ctx); len(missing) > 0 && ctx.Err() == nil {
		w.a.cfg.Logger.Warn("failed to confirm that all nodes have added a new task to their network policy, "+
			"starting it anyway", "task", w.id, "silent", missing)
	}
	return nil
}
