package dispatch

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// The service has no network and no port, so only its task makes a node need it.
func TestNodeReceivesServicesOfItsTasks(t *testing.T) {
	f := newFixture()
	found(f)
	f.must(api.Create(aService("s", 0)), api.Create(aService("elsewhere", 0)),
		api.Create(aTask("other", "elsewhere", "n2")))
	f.lead(t)
	r, _ := f.watch(t, "n1")
	f.must(api.Create(aTask("t1", "s", "n1")))
	waitFor(t, func() bool { return r.get(api.KindTask, "t1") != nil })
	if r.get(api.KindService, "s") == nil || r.get(api.KindService, "elsewhere") != nil {
		t.Fatal("the node must receive only the service of its task, and no later than the task")
	}

	restricted := f.store.View().Service("s").Copy()
	restricted.Spec.Labels = map[string]string{labels.AllowTo: "none"}
	f.must(api.Update(restricted))
	waitFor(t, func() bool { return r.get(api.KindService, "s").(*api.Service).Spec.Labels[labels.AllowTo] != "" })

	task := f.store.View().Task("t1").Copy()
	task.DesiredState = swarm.TaskStateShutdown
	f.must(api.Update(task))
	waitFor(t, func() bool { return !r.get(api.KindTask, "t1").(*api.Task).ShouldRun() })
	if r.get(api.KindService, "s") == nil {
		t.Fatal("the node lost the service while its task is still stopping")
	}

	task = f.store.View().Task("t1").Copy()
	task.Status.State = swarm.TaskStateShutdown
	f.must(api.Update(task))
	waitFor(t, func() bool { return r.get(api.KindService, "s") == nil })
}

func TestNodeReceivesServiceThatAppearsAfterItsTask(t *testing.T) {
	f := newFixture()
	found(f)
	f.must(api.Create(aService("s", 0)), api.Create(aTask("t1", "s", "n1")))
	f.lead(t)
	r, _ := f.watch(t, "n1")
	waitFor(t, func() bool { return r.get(api.KindService, "s") != nil })
	f.must(api.Delete(f.store.View().Service("s")))
	waitFor(t, func() bool { return r.get(api.KindService, "s") == nil })
	f.must(api.Create(aService("s", 0)))
	waitFor(t, func() bool { return r.get(api.KindService, "s") != nil })
}

func TestNodeReceivesNetworkPolicy(t *testing.T) {
	f := newFixture()
	found(f)
	f.must(api.Create(aService("s", 0, "net1")), api.Create(aTask("t1", "s", "n1", "net1")))
	f.lead(t)
	r, _ := f.watch(t, "n1")
	waitFor(t, func() bool { return r.get(api.KindNetwork, "net1") != nil })
	update := api.NetworkUpdate{AddLabels: map[string]string{labels.AllowFrom: "stack"}}
	f.must(api.Update(update.Apply(f.store.View().Network("net1"))))
	waitFor(t, func() bool { return labels.HasAllow(r.get(api.KindNetwork, "net1").(*api.Network).Spec.Labels) })
}
