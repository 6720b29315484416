package dispatch

import (
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/store"
)

// A node is down when its daemon stops, but its tasks keep running. The leader lists those tasks in Node.Survivors for
// as long as its overlay networks respond and nothing replaces the tasks. Other nodes keep sending traffic to them.

const (
	// survivorInterval is the time between two checks of the nodes that are down. It does not follow the heartbeat
	// period, because Config.Liveness remembers a response for only a few seconds.
	survivorInterval = time.Second
	// silentChecksMax is the number of consecutive checks without a response after which a machine counts as failed.
	// A new leader has no response at its first check, and a wrong verdict aborts open connections.
	silentChecksMax = 5
)

// messageNoHeartbeat is the status message of a node that is down without having stopped its tasks.
const messageNoHeartbeat = "heartbeat failure"

// watchSurvivors updates the survivors of the nodes that are down until ctx ends.
func (t *leadership) watchSurvivors(ctx context.Context) error {
	var silent map[string]int
	for {
		changed := t.cfg.Store.Changed(api.KindNode)
		var ops []api.Op
		ops, silent = planSurvivors(t.cfg.Store.View(), t.cfg.Liveness, silent)
		for batch := range slices.Chunk(ops, batchSize) {
			if err := t.cfg.Propose(ctx, batch); err != nil && ctx.Err() == nil { // the next check tries again
				t.cfg.Logger.Warn("failed to record the running tasks of nodes that are down", "error", err)
			}
		}
		var next <-chan time.Time
		if len(silent) > 0 {
			changed, next = nil, time.After(survivorInterval)
		}
		select {
		case <-ctx.Done():
			return context.Canceled
		case <-changed:
		case <-next:
		}
	}
}

// planSurvivors returns the operations that update the survivors. silent counts the consecutive checks without a
// response for each node that is down and has tasks. The caller passes it to the next call as before.
func planSurvivors(view *store.View, liveness func(nodeID string) Liveness, before map[string]int) (
	ops []api.Op, silent map[string]int,
) {
	silent = map[string]int{}
	for _, n := range view.Nodes() {
		if n.Status.State != swarm.NodeStateDown {
			continue
		}
		var survivors []string
		if n.Status.Message == messageNoHeartbeat && slices.ContainsFunc(view.TasksByNode(n.ID), hasStarted) {
			silent[n.ID] = before[n.ID] + 1
			if liveness(n.ID).MachineResponds() {
				silent[n.ID] = 0
			}
			if silent[n.ID] == 0 || len(n.Survivors) > 0 && silent[n.ID] < silentChecksMax {
				survivors = survivorsOn(view, n)
			}
		}
		if kept := keptOn(view, n); !slices.Equal(survivors, n.Survivors) || !slices.Equal(kept, n.Kept) {
			next := *n
			next.Survivors, next.Kept = survivors, kept
			ops = append(ops, api.NodeStatus(api.PartSurvivors, &next))
		}
	}
	return ops, silent
}

// MachineResponds reports whether the node's kernel still forwards its traffic, with or without its daemon.
func (l Liveness) MachineResponds() bool { return l == Restarting || l == Reachable || l == Overloaded }

// hasStarted reports whether a task may be running. A starting task can be ready before its node has reported that.
func hasStarted(t *api.Task) bool {
	return t.Alive() && api.Rank(t.Status.State) >= api.Rank(swarm.TaskStateStarting)
}

// survivorsOn returns the value of Node.Survivors for a node whose machine responds.
func survivorsOn(view *store.View, n *api.Node) (ids []string) {
	if view.Cluster().AgreedVersion().Managers < api.SurvivorVersion || isAddressTaken(view, n) {
		return nil
	}
	seen := map[string]bool{}
	for _, t := range view.TasksByNode(n.ID) {
		if t.Standalone() && t.Alive() {
			ids = append(ids, t.ID)
		}
		s := view.Service(t.ServiceID)
		if s == nil || seen[s.ID] || orchestrate.Drained(n) { // an operator has given up the tasks of a drained node
			continue
		}
		seen[s.ID] = true
		for _, slot := range orchestrate.Slots(s, view.TasksByService(s.ID)) {
			for _, t := range slot.Tasks {
				if t.NodeID == n.ID && hasStarted(t) && (t.ShouldRun() || !s.PerNode() && !isReplaced(t, slot)) {
					ids = append(ids, t.ID)
				}
			}
		}
	}
	slices.Sort(ids)
	return ids
}

// withNode is a view in which a node has a version that is not stored yet.
type withNode struct {
	*store.View
	node *api.Node
}

// Node implements orchestrate.View.
func (v withNode) Node(id string) *api.Node {
	if id == v.node.ID {
		return v.node
	}
	return v.View.Node(id)
}

// Nodes implements orchestrate.View.
func (v withNode) Nodes() (nodes []*api.Node) {
	for _, n := range v.View.Nodes() {
		nodes = append(nodes, v.Node(n.ID))
	}
	return nodes
}

// keptOn returns the value of Node.Kept for a node that is down, or that is about to be marked as down.
func keptOn(view *store.View, n *api.Node) (ids []string) {
	if view.Cluster().AgreedVersion().Managers < api.KeptVersion || n.Status.Message != messageNoHeartbeat {
		return nil
	}
	for _, t := range view.TasksByNode(n.ID) {
		s := view.Service(t.ServiceID)
		if s != nil && hasStarted(t) && orchestrate.AwaitsNode(time.Now(), withNode{view, n}, s, t) {
			ids = append(ids, t.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// isAddressTaken reports whether the responses from a node's address come from another node.
func isAddressTaken(view *store.View, n *api.Node) bool {
	return n.Status.Addr != "" && slices.ContainsFunc(view.Nodes(), func(other *api.Node) bool {
		return other.ID != n.ID && other.Status.Addr == n.Status.Addr && other.Status.State == swarm.NodeStateReady
	})
}

// isReplaced reports whether another task of the slot is running, or has run after t. Clients must not return to t
// when its replacement fails, because the two tasks may have different data.
func isReplaced(t *api.Task, slot *orchestrate.Slot) bool {
	return slices.ContainsFunc(slot.Tasks, func(other *api.Task) bool {
		return other != t && (other.ShouldRun() && other.Status.State == swarm.TaskStateRunning ||
			!other.StartedAt.IsZero() && other.CreatedAt.After(t.CreatedAt))
	})
}
