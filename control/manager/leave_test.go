package manager

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// If commits are slow, a leaving leader transfers the leadership before it can remove another manager. Two leaving
// managers must not pass the leadership back and forth.
func TestLeavingLeaderTriesAnotherSuccessor(t *testing.T) {
	ids := []string{"m1", "m2", "m3"}
	g := newGroup(t, ids...)
	ctx := g.ctx(40 * time.Second)
	var leaving sync.WaitGroup
	for _, id := range ids[:2] {
		m := g.all[id]
		m.changing.Lock() // this manager never completes a removal
		defer m.changing.Unlock()
	}
	for _, id := range ids[:2] {
		leaving.Go(func() {
			if err := g.all[id].LeaveRaft(ctx, false); err != nil {
				t.Errorf("%s failed to leave: %v", id, err)
			}
		})
	}
	leaving.Wait()
}

// All managers are dismissed at the same moment. The test generates the orders in which the commands can take effect
// and a leave is last. TestNobodyCountsOnAManagerThatLeaves covers a demotion that is last.
func TestOverlappingDismissalsKeepAManager(t *testing.T) {
	for _, order := range []string{"m1 m2", "m2 m1", "m1 m2 m3", "m3 m2 m1"} {
		ids := strings.Fields(order)
		for _, first := range []string{"leave", "demotion", "pending demotion"} {
			t.Run(order+" "+first, func(t *testing.T) {
				g := newGroup(t, slices.Sorted(slices.Values(ids))...)
				ctx, last := g.ctx(40*time.Second), g.all[ids[len(ids)-1]]
				for i, id := range ids[:len(ids)-1] {
					if first == "leave" || i < len(ids)-2 {
						if err := g.all[id].LeaveRaft(ctx, false); err != nil {
							t.Fatal(err)
						}
						continue
					}
					g.until("the demotion", func() bool {
						n := last.View().Node(id)
						if n == nil {
							return false
						}
						n = n.Copy()
						n.Spec.Role = swarm.NodeRoleWorker
						return last.Propose(ctx, []api.Op{api.Update(n)}) == nil
					})
					g.until("the removal", func() bool { return first != "demotion" || len(last.Members()) == 1 })
				}
				if err := last.LeaveRaft(ctx, false); !errors.Is(err, ErrLastManager) {
					t.Fatalf("the leave of the last manager returned %v", err)
				}
				g.until("a commit", func() bool { return last.Propose(ctx, aNetwork(api.NewID())) == nil })
			})
		}
	}
}
