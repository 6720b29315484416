package dispatch

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// withRunningTask returns a fixture in which the task "t" of the service "s" runs on n1. change edits the objects
// before they are stored.
func withRunningTask(change func(*api.Cluster, *api.Node, *api.Service, *api.Task)) *fixture {
	c, n, s, task := aCluster(), aNode("n1", 1), aService("s", 0), aTask("t", "s", "n1")
	c.ClusterVersion.Managers = api.SurvivorVersion
	n.Status.State = swarm.NodeStateReady
	task.Slot, task.Status.State = 1, swarm.TaskStateRunning
	if change != nil {
		change(c, n, s, task)
	}
	f := newFixture()
	f.must(api.Create(c), api.Create(n), api.Create(aNode("n2", 2)), api.Create(s), api.Create(task))
	return f
}

// missHeartbeats makes a leader declare n1 down.
func missHeartbeats(t *testing.T, f *fixture, said Liveness) {
	t.Helper()
	f.cfg.Liveness = func(string) Liveness { return said }
	l := &leadership{Dispatcher: f.Dispatcher, heartbeats: newHeartbeats()}
	l.heartbeats.deadlines["n1"] = time.Now().Add(-100 * time.Hour)
	if err := l.declareDead(t.Context(), f.store.View()); err != nil || state(f, "n1") != swarm.NodeStateDown {
		t.Fatalf("n1 is %s: %v", state(f, "n1"), err)
	}
}

func survives(f *fixture) bool {
	return slices.Equal(f.store.View().Node("n1").Survivors, []string{"t"})
}

// The entry that marks a node as down also lists its survivors, so other nodes never drop them in between.
func TestSurvivorsOfANodeThatGoesDown(t *testing.T) {
	type objects struct {
		*api.Cluster
		node    *api.Node
		service *api.Service
		task    *api.Task
	}
	for _, test := range []struct {
		name   string
		said   Liveness
		change func(objects)
		want   bool
	}{
		{"the daemon is stopped", Restarting, func(objects) {}, true},
		{"only the leader is unreachable", Reachable, func(objects) {}, true},
		{"the machine has failed", Unreachable, func(objects) {}, false},
		{"the machine has rebooted", Rebooted, func(objects) {}, false},
		{"the machine is silent", Suspected, func(objects) {}, false},
		{"an older manager", Restarting, func(o objects) { o.ClusterVersion.Managers-- }, false},
		{"no replacement runs", Restarting, func(o objects) { o.task.DesiredState = swarm.TaskStateShutdown }, true},
		{"scaled down", Restarting, func(o objects) { o.task.DesiredState = swarm.TaskStateRemove }, false},
		{"ended", Restarting, func(o objects) { o.task.Status.State = swarm.TaskStateFailed }, false},
		{"drained", Restarting, func(o objects) { o.node.Spec.Availability = swarm.NodeAvailabilityDrain }, false},
		{"global", Restarting, func(o objects) { o.service.Spec.Mode.Global = &swarm.GlobalService{} }, true},
		{"global and no longer eligible", Restarting, func(o objects) {
			o.service.Spec.Mode.Global, o.task.DesiredState = &swarm.GlobalService{}, swarm.TaskStateShutdown
		}, false},
		{"a standalone container on a drained node", Restarting, func(o objects) {
			o.task.ServiceID, o.task.Spec.Runtime = "", swarm.RuntimeNetworkAttachment
			o.node.Spec.Availability = swarm.NodeAvailabilityDrain
		}, true},
	} {
		f := withRunningTask(func(c *api.Cluster, n *api.Node, s *api.Service, task *api.Task) {
			test.change(objects{c, n, s, task})
		})
		if missHeartbeats(t, f, test.said); survives(f) != test.want {
			t.Errorf("%s: the task survives: %t", test.name, !test.want)
		}
	}
}

func TestSurvivorsFollowTheMachineAndTheReplacement(t *testing.T) {
	f := withRunningTask(func(_ *api.Cluster, _ *api.Node, _ *api.Service, task *api.Task) {
		task.DesiredState = swarm.TaskStateShutdown
	})
	missHeartbeats(t, f, Restarting)
	var silent map[string]int
	check := func(when string, said Liveness, times int, want bool) {
		t.Helper()
		for range times {
			var ops []api.Op
			ops, silent = planSurvivors(f.store.View(), func(string) Liveness { return said }, silent)
			f.must(ops...)
		}
		if survives(f) != want {
			t.Fatalf("%s: the task survives: %t", when, !want)
		}
	}
	check("a new leader has no response yet", Unknown, silentChecksMax-1, true)
	check("the machine responds", Restarting, 1, true)
	check("the machine has failed", Unreachable, silentChecksMax, false)
	check("the machine has rebooted without shoald", Rebooted, 1, false)
	check("the machine responds again", Restarting, 1, true)

	replacement := aTask("new", "s", "n2")
	replacement.Slot, replacement.CreatedAt = 1, time.Now().Add(time.Hour)
	f.must(api.Create(replacement))
	check("the replacement is not running yet", Restarting, 1, true)
	for _, state := range []swarm.TaskState{swarm.TaskStateRunning, swarm.TaskStateFailed} {
		next := *f.store.View().Task("new")
		next.Status.State, next.StartedAt = state, time.Now()
		f.must(api.Update(&next))
		check("the replacement is "+string(state), Restarting, 1, false)
	}
}

func TestANodeThatReturnsHasNoSurvivors(t *testing.T) {
	f := withRunningTask(nil)
	missHeartbeats(t, f, Unreachable)
	f.cfg.Liveness = func(string) Liveness { return Restarting }
	f.lead(t)
	waitFor(t, func() bool { return survives(f) })
	late := api.NodeStatus(api.PartSurvivors, f.store.View().Node("n1"))
	if err := f.Report(t.Context(), "n1", api.Report{Node: described()}); err != nil {
		t.Fatal(err)
	}
	f.must(late)
	if state(f, "n1") != swarm.NodeStateReady || survives(f) {
		t.Errorf("the node is %s, and the task survives: %t", state(f, "n1"), survives(f))
	}
}

func TestANodeWhoseAddressIsTakenHasNoSurvivors(t *testing.T) {
	f := withRunningTask(func(_ *api.Cluster, n *api.Node, _ *api.Service, _ *api.Task) { n.Status.Addr = "10.0.0.1" })
	if missHeartbeats(t, f, Restarting); !survives(f) {
		t.Fatal("the task does not survive its daemon")
	}
	rebuilt := aNode("n3", 3)
	rebuilt.Status = swarm.NodeStatus{State: swarm.NodeStateReady, Addr: "10.0.0.1"}
	f.must(api.Create(rebuilt))
	ops, _ := planSurvivors(f.store.View(), f.cfg.Liveness, nil)
	if f.must(ops...); survives(f) {
		t.Error("the task survives, although another node has the address")
	}
}
