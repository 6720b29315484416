package sim

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/test/framework/lab"
)

// TestPortOfRemovedServiceIsReused removes a service and publishes its port with a new service. One node applies both
// changes in a single step, while the node that runs the old task has not yet learned of the removal. The watch fails
// the test if a balancer contains the removed service without backends at any moment.
func TestPortOfRemovedServiceIsReused(t *testing.T) {
	parallel(t)
	const port = 8080
	ctx, seed := t.Context(), seed(t)
	c := newCluster(t, Config{Managers: 1, Workers: 2, Seed: seed})
	s := NewScript(c, seed, t.Logf)
	leader, owner, entry := c.hosts[0], c.hosts[1], c.hosts[2]
	must(t, s.op.CreateService(ctx, s.spec("old", 1, lab.On(owner.name), lab.Published(port, "tcp"))))
	must(t, s.AtRest(ctx))
	task := wantedOn(c, owner)[0]
	must(t, s.until(ctx, "the watch has not seen the old task", func() bool { return c.watch.backdate(task.ID) }))

	resume := entry.pauseReconcileLoop(t)
	defer resume()
	c.underlay.Cut(leader.addr, owner.addr)
	must(t, s.op.RemoveService(ctx, "old"))
	must(t, s.op.CreateService(ctx, s.spec("new", 0, lab.Published(port, "tcp"))))
	must(t, s.until(ctx, "the new service is not assigned with its port", func() bool {
		_, services, _ := entry.network().AssignedObjects()
		return slices.ContainsFunc(services,
			func(s *api.Service) bool { return s.Spec.Name == "new" && len(s.Endpoint.Ports) > 0 })
	}))
	resume()
	must(t, entry.network().Syncer().Sync(ctx))
	if !owner.offered(task.ID) {
		t.Fatalf("%s no longer offers the old task, so the watch had nothing to check", owner.name)
	}
	c.underlay.Heal()
	must(t, s.AtRest(ctx))
}

// backdate makes the watch treat a task as if all hosts had known it for the settled time. It returns false if the
// watch has not seen the task yet.
func (w *watch) backdate(taskID string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	r, seen := w.ready[taskID]
	if seen {
		r.since = r.since.Add(-settled)
		w.ready[taskID] = r
		clear(w.meet)
	}
	return seen
}

// pauseReconcileLoop returns when the host's reconcile loop is blocked in a balancer update, which happens with the
// next resync at the latest. The loop continues when resume is called. Calling resume again has no effect.
func (h *Host) pauseReconcileLoop(t *testing.T) (resume func()) {
	t.Helper()
	paused, resumed := make(chan struct{}), make(chan struct{})
	resume = sync.OnceFunc(func() { close(resumed) })
	h.machine.mu.Lock()
	h.machine.beforeApply = sync.OnceFunc(func() {
		close(paused)
		<-resumed
	})
	h.machine.mu.Unlock()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	select {
	case <-paused:
	case <-ctx.Done():
		resume()
		t.Fatalf("%s updated no balancer: %v", h.name, ctx.Err())
	}
	return resume
}
