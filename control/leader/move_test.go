package leader

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
)

func (m *model) setAvailability(id string, to swarm.NodeAvailability) {
	m.node(id, func(n *api.Node) { n.Spec.Availability = to })
}

// watch returns the fewest and the most tasks of the service that have run after any commit from now on.
func (m *model) watch(id string) (floor, ceiling *int) {
	floor, ceiling = new(len(m.running(id))), new(len(m.running(id)))
	m.committed = func() { *floor, *ceiling = min(*floor, len(m.running(id))), max(*ceiling, m.occupied(id)) }
	return floor, ceiling
}

// spread returns how many of the services' tasks run on each node.
func (m *model) spread(ids ...string) map[string]int {
	counts := map[string]int{}
	for _, id := range ids {
		for _, t := range m.running(id) {
			counts[t.NodeID]++
		}
	}
	return counts
}

func (m *model) waitsFor(t *api.Task) string {
	s := m.view().Service(t.ServiceID)
	return orchestrate.LeavesAfter(m.view(), s, t, orchestrate.Slots(s, m.view().TasksByService(s.ID)))
}

func withMount(m mount.Mount) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{m} }
}

func withLabel(label, value string) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) { s.Labels = map[string]string{label: value} }
}

var dataMount = mount.Mount{Type: mount.TypeVolume, Source: "data", Target: "/data"}

func TestWhoStartsFirstInADrain(t *testing.T) {
	for name, row := range map[string]struct {
		change func(*swarm.ServiceSpec)
		now    bool
		first  bool
	}{
		"plain": {func(*swarm.ServiceSpec) {}, false, true},
		"now":   {func(*swarm.ServiceSpec) {}, true, false},
		"updates stop first": {func(s *swarm.ServiceSpec) {
			s.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStopFirst}
		}, false, true},
		"volume": {withMount(dataMount), false, false},
		"volume, updates start first": {func(s *swarm.ServiceSpec) {
			withMount(dataMount)(s)
			s.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
		}, false, false},
		"volume, label": {func(s *swarm.ServiceSpec) {
			withMount(dataMount)(s)
			withLabel(labels.Move, "start-first")(s)
		}, false, true},
		"label":          {withLabel(labels.Move, "stop-first"), false, false},
		"bind":           {withMount(mount.Mount{Type: mount.TypeBind, Source: "/a", Target: "/a"}), false, false},
		"read-only bind": {withMount(mount.Mount{Type: mount.TypeBind, Target: "/a", ReadOnly: true}), false, true},
		"tmpfs":          {withMount(mount.Mount{Type: mount.TypeTmpfs, Target: "/a"}), false, true},
		"host port": {func(s *swarm.ServiceSpec) {
			s.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{
				{TargetPort: 80, PublishedPort: 80, PublishMode: swarm.PortConfigPublishModeHost}}}
		}, false, false},
	} {
		m, spec := newModel(t, 2), replicatedSpec("web", 1)
		row.change(&spec)
		id := m.create(spec)
		m.settle(time.Minute)
		old := m.running(id)[0]
		floor, ceiling := m.watch(id)
		m.node(old.NodeID, func(n *api.Node) {
			if n.Spec.Availability = swarm.NodeAvailabilityDrain; row.now {
				n.Spec.Labels = map[string]string{labels.Drain: labels.DrainNow}
			}
		})
		m.settle(10 * time.Second)
		want := map[bool][2]int{true: {1, 2}, false: {0, 1}}[row.first]
		if m.mustRun(id, 1); [2]int{*floor, *ceiling} != want || m.running(id)[0].NodeID == old.NodeID {
			t.Errorf("%s: from %d to %d tasks ran, want %v:\n%s", name, *floor, *ceiling, want, m.dump(id))
		}
	}
}

func TestADrainMovesAFewAtATimeAndOutlivesLeaders(t *testing.T) {
	m := newModel(t, 3)
	id := m.create(replicatedSpec("web", 30))
	m.settle(time.Minute)
	floor, _ := m.watch(id)
	m.setAvailability("n1", swarm.NodeAvailabilityDrain)
	for end := m.now.Add(time.Minute); m.now.Before(end); m.now = m.now.Add(time.Second) {
		m.plan()
		if starting := arriving(m.view().TasksByService(id)); starting > orchestrate.MovesAtOnce {
			t.Fatalf("%d successors start at once:\n%s", starting, m.dump(id))
		}
		m.obey()
		m.elect()
	}
	if got := m.spread(id); *floor != 30 || !maps.Equal(got, map[string]int{"n2": 15, "n3": 15}) {
		t.Errorf("at least %d ran, and now %v", *floor, got)
	}
}

// TestATaskStaysWhileItsSuccessorsFail: the image may be gone from the registry, and the old task the last one.
func TestATaskStaysWhileItsSuccessorsFail(t *testing.T) {
	m := newModel(t, 2)
	id := m.create(replicatedSpec("web", 1))
	m.settle(time.Minute)
	old := m.running(id)[0]
	m.setAvailability(old.NodeID, swarm.NodeAvailabilityDrain)
	tries := 0
	for range 100 {
		m.plan()
		for _, task := range m.view().TasksByService(id) {
			if task.ID != old.ID && task.Alive() {
				m.report(task, swarm.TaskStateRejected)
				tries++
			}
		}
		m.now = m.now.Add(time.Second)
	}
	if got := m.waitsFor(old); tries != 20 || !strings.Contains(got, "the last replacement failed") ||
		m.running(id)[0].ID != old.ID {
		t.Errorf("%d tries in 100 s, and it %s:\n%s", tries, got, m.dump(id))
	}
}

func TestADrainOfTheOnlyNodeEnds(t *testing.T) {
	m := newModel(t, 1)
	id := m.create(replicatedSpec("web", 8))
	m.settle(time.Minute)
	m.setAvailability("n1", swarm.NodeAvailabilityDrain)
	m.settle(orchestrate.RoomTimeout - time.Second)
	m.mustRun(id, 8)
	if got := m.waitsFor(m.running(id)[0]); !strings.Contains(got, "1 node not available") {
		t.Errorf("it %s", got)
	}
	m.settle(orchestrate.RoomTimeout)
	m.mustRun(id, 0)
	m.setAvailability("n1", swarm.NodeAvailabilityActive)
	m.settle(time.Second)
	m.mustRun(id, 8)
}

func TestADrainThatIsTakenBackStopsNothing(t *testing.T) {
	m := newModel(t, 1)
	id := m.create(replicatedSpec("web", 2))
	m.settle(time.Minute)
	before := m.running(id)
	m.setAvailability("n1", swarm.NodeAvailabilityDrain)
	m.settle(time.Second)
	m.setAvailability("n1", swarm.NodeAvailabilityActive)
	m.settle(time.Hour)
	if !slices.Equal(before, m.running(id)) {
		t.Errorf("other tasks run:\n%s", m.dump(id))
	}
}

// returnNode creates the services while n3 is down, and lets it come back.
func returnNode(m *model, specs ...swarm.ServiceSpec) (ids []string) {
	m.kill("n3")
	for _, spec := range specs {
		ids = append(ids, m.create(spec))
	}
	m.settle(time.Minute)
	m.now = m.now.Add(time.Minute)
	m.revive("n3")
	return ids
}

func TestANodeThatComesBackGetsItsShare(t *testing.T) {
	m := newModel(t, 3)
	specs := []swarm.ServiceSpec{replicatedSpec("web", 12)}
	for i := range 9 {
		specs = append(specs, replicatedSpec(fmt.Sprint("single", i), 1))
	}
	ids := returnNode(m, specs...)
	floor, _ := m.watch(ids[0])
	if m.settle(settleTime - time.Second); m.spread(ids...)["n3"] != 0 {
		t.Errorf("tasks have moved to a node that may go again")
	}
	m.elect()
	m.settle(2 * time.Minute)
	if web, all := m.spread(ids[0]), m.spread(ids...); *floor != 12 || web["n3"] != 4 || web["n1"] != 4 ||
		all["n3"] != 7 || all["n1"] != 7 {
		t.Errorf("web has had at least %d tasks, and has %v of %v", *floor, web, all)
	}
}

func TestWhatIsNotRebalanced(t *testing.T) {
	readOnly := dataMount
	readOnly.ReadOnly = true
	for name, change := range map[string]func(*swarm.ServiceSpec){
		"label":            withLabel(labels.Rebalance, "off"),
		"stops first":      withLabel(labels.Move, "stop-first"),
		"read-only volume": withMount(readOnly),
		"volume of the image": func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ContainerSpec.Image = imageWithVolume
		},
		"volume, starts first": func(s *swarm.ServiceSpec) {
			withMount(dataMount)(s)
			withLabel(labels.Move, "start-first")(s)
		},
		"constraint": func(s *swarm.ServiceSpec) {
			s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname != n3"}}
		},
		"runs once": func(s *swarm.ServiceSpec) {
			s.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
		},
	} {
		m, spec := newModel(t, 3), replicatedSpec("web", 6)
		change(&spec)
		id := returnNode(m, spec)[0]
		if m.settle(time.Hour); len(m.view().TasksByService(id)) != 6 {
			t.Errorf("%s: tasks were made:\n%s", name, m.dump(id))
		}
	}
}

func TestNothingIsRebalancedDuringAnUpdate(t *testing.T) {
	m, spec := newModel(t, 3), replicatedSpec("web", 6)
	spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Delay: time.Minute}
	id := returnNode(m, spec)[0]
	m.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ })
	m.settle(time.Hour)
	if slices.ContainsFunc(m.view().TasksByService(id), func(t *api.Task) bool { return t.Move.Replaces != "" }) {
		t.Errorf("a task has moved:\n%s", m.dump(id))
	}
}

// TestRebalancingEnds: whatever the services and zones, each service keeps its tasks, no slot moves twice, every move
// leads to the node that has come, and no other node keeps two tasks of a service more than that one.
func TestRebalancingEnds(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		m := newModel(r, 4)
		for _, n := range m.view().Nodes() {
			zone := rapid.SampledFrom([]string{"a", "b"}).Draw(r, "zone")
			m.node(n.ID, func(n *api.Node) { n.Spec.Labels = map[string]string{"zone": zone} })
		}
		var specs []swarm.ServiceSpec
		zones := rapid.Bool().Draw(r, "zones")
		for i, replicas := range rapid.SliceOfN(rapid.Uint64Range(1, 9), 1, 5).Draw(r, "replicas") {
			if specs = append(specs, replicatedSpec(fmt.Sprint("s", i), replicas)); zones {
				specs[i].TaskTemplate.Placement = &swarm.Placement{Preferences: []swarm.PlacementPreference{
					{Spread: &swarm.SpreadOver{SpreadDescriptor: "node.labels.zone"}}}}
			}
		}
		ids := returnNode(m, specs...)
		floor, _ := m.watch(ids[0])
		m.settle(time.Hour)
		for i, id := range ids {
			m.mustRun(id, int(*specs[i].Mode.Replicated.Replicas))
			for _, slot := range orchestrate.Slots(m.view().Service(id), m.view().TasksByService(id)) {
				if len(slot.Tasks) > 2 || len(slot.Tasks) == 2 && slot.Newest().NodeID != "n3" {
					r.Fatalf("slot %d goes back and forth:\n%s", slot.Number, m.dump(id))
				}
			}
			if own := m.spread(id); !zones && max(own["n1"], own["n2"], own["n4"])-own["n3"] > 1 {
				r.Fatalf("%s is spread as %v", id, own)
			}
		}
		if *floor != len(m.running(ids[0])) || len(m.s.arrivals) > 0 {
			r.Fatalf("at least %d tasks ran, and %d nodes wait for more", *floor, len(m.s.arrivals))
		}
	})
}

func TestABusyNodeGetsOnlyWhatFitsNowhereElse(t *testing.T) {
	m, db := newModel(t, 3), replicatedSpec("db", 1)
	withMount(dataMount)(&db)
	dbID := m.create(db)
	m.settle(time.Minute)
	busy := m.running(dbID)[0].NodeID
	m.node(busy, func(n *api.Node) { n.Busy = true })
	m.update(dbID, func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ })
	m.settle(time.Minute)
	few := replicatedSpec("few", 3)
	few.TaskTemplate.Placement = &swarm.Placement{MaxReplicas: 1}
	web, one, every := m.create(replicatedSpec("web", 6)), m.create(few), m.create(globalSpec("every"))
	m.settle(time.Minute)
	for id, want := range map[string]int{web: 0, one: 1, every: 1, dbID: 1} {
		if got := m.spread(id); got[busy] != want {
			t.Errorf("%s is busy, and %s runs on %v", busy, id, got)
		}
	}
}

// TestAnUpdateLeavesATaskWithItsData: on an emptier node the database would begin with an empty volume.
func TestAnUpdateLeavesATaskWithItsData(t *testing.T) {
	m, db := newModel(t, 3), replicatedSpec("db", 1)
	withMount(dataMount)(&db)
	id := m.create(db)
	m.settle(time.Minute)
	home, others := m.running(id)[0].NodeID, replicatedSpec("others", 3)
	others.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname == " + home}}
	m.create(others)
	m.settle(time.Minute)
	m.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ })
	m.settle(time.Minute)
	m.report(m.running(id)[0], swarm.TaskStateFailed)
	m.settle(time.Minute)
	if slices.ContainsFunc(m.view().TasksByService(id), func(t *api.Task) bool { return t.NodeID != home }) {
		t.Errorf("it has left %s:\n%s", home, m.dump(id))
	}
}
