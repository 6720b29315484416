package sim

import (
	"context"
	"slices"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/store"
	"shoal/node/plan"
	"shoal/overlay/endpoint"
	"shoal/test/framework/lab"
)

// TestABrokenPlaceHoldsUpItsNetworkAlone: on one host one task's balancer takes no
// change any more. That host cannot confirm what happens on the task's network; it
// confirms what happens on others, and what is given up there is soon free.
func TestABrokenPlaceHoldsUpItsNetworkAlone(t *testing.T) {
	parallel(t)
	seed := seed(t)
	c := newCluster(t, Config{Managers: 1, Workers: 2, Heartbeat: time.Second, GossipScale: 1, Seed: seed})
	s := NewScript(c, seed, t.Logf)
	for _, name := range []string{"front", "back"} {
		if err := s.op.CreateNetwork(t.Context(), name); err != nil {
			t.Fatal(err)
		}
		if err := s.op.CreateService(t.Context(), s.spec(name, 0, lab.Global, lab.Attached(name))); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.AtRest(t.Context()); err != nil {
		t.Fatal(err)
	}
	hosts := c.Hosts()
	sick, other := hosts[1], hosts[2]
	sick.machine.breakDown(localOf(t, sick, "front").Namespace)
	drain(t, other, "front", sick.nodeID())
	drain(t, other, "back")
	pending := time.Now()
	if err := s.op.RemoveService(t.Context(), "back"); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second) // nobody confirms for 30 s
	defer cancel()
	err := Await(ctx, func() (out complaints) {
		v := managerView(hosts[0])
		n := len(store.All[*api.PendingRelease](v))
		if n > 0 || v.ServiceByName("back") != nil || len(v.Tasks()) > len(hosts) {
			out.add("%d objects wait to be free, %d tasks", n, len(v.Tasks()))
		}
		return out
	})
	t.Logf("free after %s: %v", time.Since(pending), err)
	if err != nil {
		t.Error(err)
	}
}

func localOf(t *testing.T, h *Host, service string) plan.Local {
	t.Helper()
	n := h.network()
	locals := n.Syncer().Locals()
	i := slices.IndexFunc(locals, func(l plan.Local) bool { return l.Task.ServiceName == service })
	if i < 0 {
		t.Fatalf("no task of %s on %s", service, h.name)
	}
	return locals[i]
}

// drain takes a service's task on a host out of service, and waits until all but the named hosts have confirmed it.
func drain(t *testing.T, h *Host, service string, silent ...string) {
	t.Helper()
	n := h.network()
	id := localOf(t, h, service).Task.ID
	r, _ := n.Table().View().Record(h.nodeID(), id)
	r.Value.State = endpoint.Draining
	n.Publish(id, r.Value)
	var missing []string
	for range 20 {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		missing = n.AwaitApplied(ctx, id)
		cancel()
		if slices.Equal(missing, silent) {
			return
		}
	}
	t.Errorf("that a task of %s drains is confirmed by all but %q, want %q", service, missing, silent)
}
