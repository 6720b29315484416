package manager

import (
	"net/http"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/rpc"
	"shoal/control/store"
)

func TestEveryManagerLearnsTheAuthor(t *testing.T) {
	ids := []string{"m1", "m2", "m3"}
	g := newGroup(t, ids...)
	leaderID := g.leader(ids...)
	leader, follower := g.all[leaderID], g.all[others(ids, leaderID)[0]]
	ctx := g.ctx(time.Minute)
	commits := map[string]<-chan store.Batch{}
	for _, id := range ids {
		commits[id] = g.all[id].store.Subscribe(ctx, 1000)
	}
	for _, err := range []error{
		leader.Propose(access.WithCaller(ctx, access.Admin("anna")), aNetwork("direct")),
		follower.Propose(access.WithCaller(ctx, access.Admin("bob")), aNetwork("forwarded")),
		follower.Propose(ctx, aNetwork("internal")),
		// A manager of an earlier release forwards no author.
		follower.client.Call(ctx, leader.addr, http.MethodPost, proposePath, proposal{Ops: aNetwork("old")},
			&accepted{}),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for id, batches := range commits {
		want := map[string]store.Author{
			"direct": "anna", "forwarded": "bob", "internal": store.SystemAuthor, "old": store.UnknownAuthor,
		}
		for len(want) > 0 {
			batch, open := <-batches
			if !open || batch.Err != nil {
				t.Fatalf("%s did not apply %v: %v", id, want, batch.Err)
			}
			if c := batch.Changes[0]; c.Old == nil && c.Kind() == api.KindNetwork {
				if name := c.New.ObjectName(); batch.Author != want[name] {
					t.Errorf("%s: the author of %s is %q, want %q", id, name, batch.Author, want[name])
				}
				delete(want, c.New.ObjectName())
			}
		}
	}
}

func TestWorkerCannotNameAnAuthor(t *testing.T) {
	g := newGroup(t, "m1")
	leader := g.all[g.leader("m1")]
	g.worker("w1", "m1")
	worker := rpc.NewClient(ca.NewSource(g.credentialsOf("w1", swarm.NodeRoleWorker)), nil)
	defer worker.Close()
	claim := proposal{Author: "anna", Ops: aNetwork("claimed")}
	err := worker.Call(g.ctx(time.Minute), leader.addr, http.MethodPost, proposePath, claim, &accepted{})
	if api.KindOf(err) != api.Forbidden || leader.knows("claimed") {
		t.Errorf("the proposal of a worker: %v", err)
	}
}
