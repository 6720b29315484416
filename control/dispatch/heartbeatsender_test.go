package dispatch

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/rpc"
)

// TestHeartbeatSender checks that heartbeats of any size reach leaders with and without heartbeat connections, and that
// the node learns when the manager no longer leads.
func TestHeartbeatSender(t *testing.T) {
	root, err := ca.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	for name, old := range map[string]bool{"current leader": false, "old leader": true} {
		t.Run(name, func(t *testing.T) {
			f := newFixture()
			found(f)
			accept := f.AcceptHeartbeats
			if old {
				accept = nil
			}
			addr, stop := portWith(t, f.Dispatcher, source(root, "m1", swarm.NodeRoleManager), accept), f.lead(t)
			client := &Client{heartbeats: rpc.NewClient(source(root, "n1", swarm.NodeRoleWorker), nil)}
			defer client.heartbeats.Close()
			sender := heartbeatSender{client: client, addr: addr}
			defer sender.close()
			term, err := f.currentLeadership()
			if err != nil {
				t.Fatal(err)
			}
			for _, services := range []int{0, 2000, 1} {
				f.must(api.Create(aService(fmt.Sprint("s", services), 0)))
				r := api.Report{Usage: make([]api.Usage, services)}
				r.Complete = f.store.View().Index()
				if err := sender.send(t.Context(), r); err != nil {
					t.Fatalf("heartbeat with %d services: %v", services, err)
				}
				term.applied.mu.Lock()
				got := term.applied.byNode["n1"].Complete
				term.applied.mu.Unlock()
				if got != r.Complete {
					t.Errorf("%d services: the leader has revision %d, want %d", services, got, r.Complete)
				}
			}
			if (sender.conn == nil) != old {
				t.Errorf("heartbeat connection: %v", sender.conn != nil)
			}
			stop()
			err = sender.send(t.Context(), api.Report{})
			if e, ok := errors.AsType[*rpc.NotLeaderError](err); !ok || e.Leader == "" {
				t.Errorf("a former leader responds with %v", err)
			}
		})
	}
}

// TestHeartbeatReceiver checks that invalid heartbeats are rejected, also when repeated, and that a repeated heartbeat
// has the same effects as a new heartbeat.
func TestHeartbeatReceiver(t *testing.T) {
	f := newFixture()
	found(f)
	f.lead(t)
	receiver := f.AcceptHeartbeats("n1")
	receive := func(message string) error { return receiver.Receive(t.Context(), []byte(message)) }
	for _, message := range []string{``, `{"NodeID":"n2"}`, `{"NodeID":"\u0000"}`, `{"Tasks":[{}]}`, `{"Node":{}}`} {
		first, repeated := receive(message), receive(message)
		if first == nil || repeated == nil {
			t.Errorf("%q was accepted", message)
		}
	}
	for range 2 {
		if err := errors.Join(f.Halted(t.Context(), "n1"), receive(`{}`)); err != nil {
			t.Fatal(err)
		}
		waitFor(t, func() bool { return state(f, "n1") == swarm.NodeStateReady })
	}
	f.must(api.Delete(aNode("n1", 1)))
	if err := receive(`{}`); api.KindOf(err) != api.NotFound {
		t.Errorf("the heartbeat of a removed node gives %v", err)
	}
}

func TestNextHeartbeat(t *testing.T) {
	const ms = time.Millisecond
	for after, want := range map[time.Duration]time.Duration{0: 1000 * ms, 3 * ms: 997 * ms, 749 * ms: 251 * ms} {
		if got := new(Client).nextHeartbeat(time.Unix(1000, 0).Add(after), time.Second); got != want {
			t.Errorf("%s after a full second: %s, want %s", after, got, want)
		}
	}
}
