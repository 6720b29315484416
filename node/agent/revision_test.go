package agent_test

import (
	"testing"

	"shoal/control/api"
)

// ask asks the node to confirm a revision that changes nothing else.
func (n *node) ask() uint64 {
	n.t.Helper()
	n.revision++
	if err := n.agent.Apply(api.Assignment{Revision: n.revision, Confirm: true}); err != nil {
		n.t.Fatal(err)
	}
	return n.revision
}

func (n *node) untilLevel(applied uint64) {
	n.t.Helper()
	n.until("the level is reached", func() bool { return n.agent.AppliedRevision().Complete >= applied })
}

// TestLevelWaitsForTheNetwork: a revision counts as applied once the network is programmed for it, and at once if it
// changes nothing.
func TestLevelWaitsForTheNetwork(t *testing.T) {
	n := newNode(t)
	n.assign(true, task("t1", "web", running))
	n.untilState("t1", running)
	if got := n.agent.AppliedRevision().Complete; got != 0 {
		t.Fatalf("level %d before anything was programmed", got)
	}
	at := n.ask()
	if got := n.agent.AppliedRevision().Complete; got != 0 {
		t.Fatalf("level %d before anything was programmed", got)
	}
	n.agent.NetworkApplied(at)
	if got := n.agent.AppliedRevision().Complete; got != at {
		t.Fatalf("level %d, programmed is %d", got, at)
	}
	if next := n.ask(); n.agent.AppliedRevision().Complete != next {
		t.Errorf("a revision without changes does not count at once: %+v of %d", n.agent.AppliedRevision(), next)
	}
}

// TestLevelBeyondANetworkInTrouble: while one network lags, the node has not applied the revision completely, but it
// still reports the revision for all other networks.
func TestLevelBeyondANetworkInTrouble(t *testing.T) {
	n := newNode(t)
	n.assign(true, task("t1", "web", running))
	n.untilState("t1", running)
	n.agent.NetworkApplied(n.revision)
	before := n.agent.AppliedRevision().Complete
	n.assign(false, task("t2", "web", running))
	n.untilState("t2", running)
	at := n.ask()
	n.agent.NetworkApplied(at, "net1")
	if got := n.agent.AppliedRevision(); got.Complete != before || got.On("net1") != before || got.On("net2") != at {
		t.Errorf("while net1 lags: %+v", got)
	}
	n.agent.NetworkApplied(at)
	if got := n.agent.AppliedRevision(); got.Complete != at || got.Partial != nil {
		t.Errorf("when no network lags any more: %+v", got)
	}
}

// TestLevelWaitsForTheEndOfTasks: a revision counts as applied only after removed and exited tasks have left nothing
// behind, on this node and on others.
func TestLevelWaitsForTheEndOfTasks(t *testing.T) {
	for name, end := range map[string]func(*node, *api.Task){
		"taken away": func(n *node, one *api.Task) { n.unassign(one) },
		"told to stop": func(n *node, one *api.Task) {
			stop := one.Copy()
			stop.DesiredState = shutdown
			n.assign(false, stop)
			n.untilState("t1", shutdown)
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			one := task("t1", "web", running)
			n.assign(true, one)
			n.untilState("t1", running)
			n.network.set(func(w *network) { w.stuck = 1 })
			open := make(chan struct{})
			n.table.mu.Lock()
			n.table.slow = open
			n.table.mu.Unlock()
			before := n.revision
			end(n, one)
			at := n.ask()
			n.agent.NetworkApplied(at)
			if got := n.agent.AppliedRevision().Complete; name == "taken away" && got > before {
				t.Errorf("level %d although the task is still there since %d", got, before)
			}
			n.until("its namespace is gone", func() bool { return n.count("detach t1") > 0 })
			if got := n.agent.AppliedRevision().Complete; got >= at {
				t.Errorf("level %d although other nodes have not confirmed", got)
			}
			close(open)
			n.untilLevel(at)
		})
	}
}

// TestLevelAfterARestart: no revision counts as applied until what an earlier run left is removed.
func TestLevelAfterARestart(t *testing.T) {
	n := newNode(t)
	n.assign(true, task("t1", "web", running))
	n.untilState("t1", running)
	n.halt()
	n.boot()
	n.table.mu.Lock()
	open := make(chan struct{})
	n.table.slow = open
	n.table.mu.Unlock()
	n.assign(true) // the task was removed meanwhile
	at := n.ask()
	n.agent.NetworkApplied(at)
	if got := n.agent.AppliedRevision().Complete; got >= at {
		t.Errorf("level %d with a task of an earlier run", got)
	}
	close(open)
	n.untilLevel(at)
}
