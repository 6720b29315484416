package sim

import (
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// TestForcedLeaveKeepsAManager dismisses the second of two managers while the leader leaves. Their link is cut until
// the leaves have started, so the commands always overlap. Either command may win, and a working manager must remain.
func TestForcedLeaveKeepsAManager(t *testing.T) {
	parallel(t)
	ctx, seed := t.Context(), seed(t)
	c := newCluster(t, Config{Managers: 2, Election: 2 * time.Second, Seed: seed})
	s := NewScript(c, seed, t.Logf)
	var commands sync.WaitGroup
	// Of two requests, one fails immediately because the other request has started the leave.
	startLeave := func(h *Host) {
		returned := make(chan struct{}, 2)
		for range cap(returned) {
			commands.Go(func() {
				t.Log("leave:", h.leave(ctx, true))
				returned <- struct{}{}
			})
		}
		<-returned
	}
	must(t, s.AtRest(ctx))
	for _, demotes := range []bool{true, false} {
		leader, other := c.hosts[0], c.hosts[1]
		if c.Leader() == other {
			leader, other = other, leader
		}
		c.underlay.Cut(leader.addr, other.addr)
		if demotes {
			commands.Go(func() { t.Log("demote:", setRole(ctx, leader, other.nodeID(), swarm.NodeRoleWorker)) })
			time.Sleep(50 * time.Millisecond) // favors the order in which the demotion is committed first
		} else {
			startLeave(other)
		}
		startLeave(leader)
		c.underlay.Heal()
		commands.Wait()
		must(t, s.canWrite(ctx))
		must(t, s.regroup(ctx))
		must(t, s.AtRest(ctx))
	}
}
