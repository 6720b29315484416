package dispatch

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

func readyNodes(n int) (nodes []*api.Node) {
	for i := range n {
		node := &api.Node{}
		node.ID, node.Status.State = fmt.Sprint("n", i), swarm.NodeStateReady
		nodes = append(nodes, node)
	}
	return nodes
}

// TestOnlyAnOverloadOfManyNodesIsCongestion delays the heartbeats of some nodes for a minute. The notice must appear
// only for an overload, must not flap, and must end.
func TestOnlyAnOverloadOfManyNodesIsCongestion(t *testing.T) {
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 0))
		nodes := readyNodes(3 + r.IntN(60))
		slow, every := r.IntN(len(nodes)/2+2), 3+r.IntN(20)
		said := []Liveness{Overloaded, Overloaded, Reachable, Restarting, Unreachable}[r.IntN(5)]
		p, began := newHeartbeats(), time.Unix(1000, 0)
		changes, congested := 0, false
		for second := range 200 {
			now := began.Add(time.Duration(second) * time.Second)
			for i, node := range nodes {
				if i >= slow || second > 60 || second%every == 0 {
					p.heard(node.ID, now, time.Second)
				}
			}
			p.expired(nodes, now, time.Second, func(string) Liveness { return said })
			if p.isCongested(now) != congested {
				changes, congested = changes+1, !congested
			}
		}
		want := 0
		if said == Overloaded && len(nodes) >= 10 && slow >= max(3, len(nodes)/10) {
			want = 2
		}
		if changes != want {
			t.Errorf("seed %d: %d of %d nodes with liveness %d changed the notice %d times, want %d", seed, slow,
				len(nodes), said, changes, want)
		}
	}
}
