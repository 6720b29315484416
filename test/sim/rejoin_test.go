package sim

import (
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"
)

// TestRejoinedManagerElectsNoOutdatedManager lets a manager leave while another manager is down, so that the leader
// removes both. The first joins again, and loses its link to the leader before it has received the log. The second
// then returns with a list of managers in which these two are a majority.
func TestRejoinedManagerElectsNoOutdatedManager(t *testing.T) {
	parallel(t)
	const election = 2 * time.Second
	ctx, seed := t.Context(), seed(t)
	c := newCluster(t, Config{Managers: 3, Election: election, Seed: seed})
	s := NewScript(c, seed, t.Logf)
	must(t, s.AtRest(ctx))
	leader := c.Leader()
	others := slices.DeleteFunc(slices.Clone(c.hosts), func(h *Host) bool { return h == leader })
	outdated, rejoining := others[0], others[1]
	must(t, outdated.Stop())
	must(t, rejoining.leave(ctx, true))

	c.underlay.SetDelay(leader.addr, 100*time.Millisecond) // so that the cut precedes the log
	var join sync.WaitGroup
	defer join.Wait()
	join.Go(func() { t.Log("join:", rejoining.join(ctx, c.tokens.Manager, leader.control())) })
	for end := time.Now().Add(s.Rest); ; time.Sleep(time.Millisecond) {
		if _, err := os.Stat(filepath.Join(rejoining.stateDir(), "raft")); err == nil {
			break
		} else if time.Now().After(end) {
			t.Fatal("the joining node did not start its manager:", err)
		}
	}
	c.underlay.Split(1, leader.addr)
	c.underlay.SetDelay(leader.addr, 0)
	must(t, outdated.Start())
	for end := time.Now().Add(5 * election); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if m := managerOf(outdated); m != nil && m.Leads() {
			t.Fatal("a manager that lacks committed entries was elected")
		}
	}
	c.underlay.Heal()
	join.Wait()
	c.watch.disturbed(c.hosts...)
	must(t, s.canWrite(ctx))
	must(t, s.regroup(ctx))
	must(t, s.AtRest(ctx))
}
