package dispatch

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/rpc"
)

// The leader rejects a removed node's heartbeats and reports immediately, but may send the last assignment later. The
// node cannot open another session, so it would keep its tasks if a rejection ended the session.
func TestRemovedNodeReceivesDelayedLastAssignment(t *testing.T) {
	const period = 100 * time.Millisecond
	root, err := ca.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	f := newFixture()
	f.Dispatcher.cfg.Heartbeat = period
	found(f)
	f.must(api.Create(aService("s", 0)), api.Create(aTask("t1", "s", "n1")))
	addr := port(t, f.Dispatcher, source(root, "m1", swarm.NodeRoleManager))
	f.lead(t)
	agent, r := newFakeAgent(), &replica{}
	client := &Client{
		RPC:      rpc.NewClient(source(root, "n1", swarm.NodeRoleWorker), nil),
		NodeID:   "n1",
		Managers: func() []string { return []string{addr} },
	}
	defer client.RPC.Close()
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	running.Go(func() { t.Log(client.Run(ctx, r.apply, agent)) })
	waitFor(t, func() bool { return r.get(api.KindTask, "t1") != nil })

	leader, err := f.currentLeadership()
	if err != nil {
		t.Fatal(err)
	}
	leader.hub.mu.Lock()
	f.must(api.Delete(f.store.View().Node("n1")))
	agent.set("t1", swarm.TaskStateRunning)
	time.Sleep(3 * period) // the delay under test
	leader.hub.mu.Unlock()
	waitFor(t, func() bool { return r.get(api.KindTask, "t1") == nil })
}
