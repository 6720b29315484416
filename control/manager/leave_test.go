package manager

import (
	"sync"
	"testing"
	"time"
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
			if err := g.all[id].LeaveRaft(ctx); err != nil {
				t.Errorf("%s failed to leave: %v", id, err)
			}
		})
	}
	leaving.Wait()
}
