package socklb

import (
	"sync"
	"testing"
	"testing/synctest"
)

// Callers that arrive during a scan must share the next scan, because a connection may have been opened since the
// current scan started.
func TestCallersShareTheNextScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s sharedScan
		var callers sync.WaitGroup
		looks, goOn := 0, make(chan struct{})
		ask := func(want int) {
			found, err := s.get(func() ([]connection, error) {
				looks++
				now := looks
				<-goOn
				return make([]connection, now), nil
			})
			if err != nil || len(found) != want {
				t.Errorf("the caller has look %d, not %d", len(found), want)
			}
		}
		callers.Go(func() { ask(1) })
		synctest.Wait()
		for range 9 {
			callers.Go(func() { ask(2) })
		}
		synctest.Wait()
		close(goOn)
		callers.Wait()
		if looks != 2 {
			t.Errorf("ten callers took %d looks", looks)
		}
	})
}
