package dispatch

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/rpc"
)

func (f *fixture) setHeartbeat(period time.Duration) {
	c := f.store.View().Cluster().Copy()
	c.Spec.Dispatcher.HeartbeatPeriod = period
	f.must(api.ForceUpdate(c))
}

// TestAnotherHeartbeat checks that a node follows changes of the heartbeat period without opening another session.
func TestAnotherHeartbeat(t *testing.T) {
	root, err := ca.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	f := newFixture()
	f.Dispatcher.cfg.Heartbeat = 0 // the cluster's setting
	found(f)
	f.setHeartbeat(time.Minute)
	addr := port(t, f.Dispatcher, source(root, "m1", swarm.NodeRoleManager))
	f.lead(t)
	client := &Client{RPC: rpc.NewClient(source(root, "n1", swarm.NodeRoleWorker), nil), NodeID: "n1",
		Managers: func() []string { return []string{addr} }}
	defer client.RPC.Close()
	ctx, cancel := context.WithCancel(t.Context())
	told, done := make(chan api.Assignment, 100), make(chan struct{})
	go func() {
		defer close(done)
		_ = client.Run(ctx, func(a api.Assignment) error { // it ends with ctx
			if a.Heartbeat != 0 {
				told <- a
			}
			return nil
		}, newFakeAgent())
	}()
	defer func() { cancel(); <-done }()
	<-told
	term, err := f.currentLeadership()
	if err != nil {
		t.Fatal(err)
	}
	waitFor(t, func() bool { // until then the leader does not know the node's version
		term.hub.mu.Lock()
		defer term.hub.mu.Unlock()
		return term.hub.streams["n1"].version == api.ProtocolVersion
	})
	awaitHeartbeats := func(n int) {
		for range n {
			term.heartbeats.mu.Lock()
			delete(term.heartbeats.reported, "n1")
			term.heartbeats.mu.Unlock()
			waitFor(t, func() bool {
				term.heartbeats.mu.Lock()
				defer term.heartbeats.mu.Unlock()
				return term.heartbeats.reported["n1"]
			})
		}
	}
	const short, long = 100 * time.Millisecond, 300 * time.Millisecond
	for _, period := range []time.Duration{short, long} {
		f.setHeartbeat(period)
		if a := <-told; a.Full || a.Heartbeat != period {
			t.Fatalf("after a change to %s: new session %v, period %s", period, a.Full, a.Heartbeat)
		}
		awaitHeartbeats(4) // they include the session's first reports, and the early heartbeat after a change
	}
	// One heartbeat may be under way and one tick may be pending. The three other heartbeats span two periods.
	began := time.Now()
	awaitHeartbeats(5)
	if took := time.Since(began); took < 2*long {
		t.Errorf("five heartbeats with a period of %s arrived within %s", long, took)
	}
}

// TestAnotherHeartbeatForOlderNodes checks that a node that reads the period only at the start of a session
// reconnects for a shorter period, and not for a longer one.
func TestAnotherHeartbeatForOlderNodes(t *testing.T) {
	f := newFixture()
	f.Dispatcher.cfg.Heartbeat = 0 // the cluster's setting
	found(f)
	f.setHeartbeat(30 * time.Second)
	f.lead(t)
	told, done := make(chan time.Duration, 100), make(chan error, 1)
	go func() {
		done <- f.Session(t.Context(), "n1", func(a api.Assignment) error {
			if a.Heartbeat != 0 {
				told <- a.Heartbeat
			}
			return nil
		})
	}()
	<-told
	f.setHeartbeat(time.Minute)
	select {
	case <-told:
	case err := <-done:
		t.Fatalf("a longer period ended the session: %v", err)
	}
	f.setHeartbeat(time.Second)
	if err := <-done; !errors.Is(err, errNewPeriod) {
		t.Errorf("a shorter period ended the session with %v", err)
	}
}

// TestLateLeaderChangesTheHeartbeat checks that no node is declared down when a busy leader notices the change of the
// period only after the deadlines of the old period have passed.
func TestLateLeaderChangesTheHeartbeat(t *testing.T) {
	p, now := newHeartbeats(), time.Unix(1000, 0)
	var nodes []*api.Node
	for i := range 20 {
		node := &api.Node{}
		node.ID, node.Status.State = fmt.Sprint("n", i), swarm.NodeStateReady
		nodes = append(nodes, node)
		p.heard(node.ID, now, time.Second)
	}
	const period = 5 * time.Second
	now = now.Add(4 * time.Second)
	p.setPeriod(now, period)
	for _, node := range nodes[:15] {
		p.heard(node.ID, now, period)
	}
	if down := p.expired(nodes, now.Add(period), period, unknown); len(down) > 0 {
		t.Errorf("%d nodes are down before their first heartbeat with the new period is due", len(down))
	}
}
