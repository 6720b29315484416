package leader

import (
	"context"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/scheduler"
)

// storm applies random events to a model cluster.
type storm struct {
	*model
	r        *rapid.T
	services []string
	made     int
}

func (s *storm) pick(label string, from []string) string {
	return rapid.SampledFrom(from).Draw(s.r, label)
}

func (s *storm) anyNode() string {
	return s.pick("node", []string{"n1", "n2", "n3", "n4"})
}

func (s *storm) policy() *swarm.RestartPolicy {
	delay := rapid.SampledFrom([]time.Duration{0, time.Second, 5 * time.Second}).Draw(s.r, "delay")
	return &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionAny, Delay: &delay}
}

func (s *storm) newService() {
	if len(s.services) >= 4 {
		return
	}
	s.made++
	name := fmt.Sprintf("s%d", s.made)
	spec := replicatedSpec(name, uint64(rapid.IntRange(0, 7).Draw(s.r, "replicas")))
	switch rapid.IntRange(0, 6).Draw(s.r, "mode") {
	case 0, 1:
		spec = globalSpec(name)
	case 2:
		spec = jobSpec(name, rapid.Uint64Range(0, 7).Draw(s.r, "total"), rapid.Uint64Range(0, 4).Draw(s.r, "most"))
	case 3:
		spec.Mode = swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}}
	}
	spec.TaskTemplate.RestartPolicy = s.policy()
	if rapid.Bool().Draw(s.r, "network") {
		spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "app"}}
	}
	if rapid.Bool().Draw(s.r, "port") {
		spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80}}}
	}
	spec.UpdateConfig = &swarm.UpdateConfig{
		Parallelism: uint64(rapid.IntRange(0, 3).Draw(s.r, "parallelism")),
		Order: rapid.SampledFrom([]swarm.UpdateOrder{"", swarm.UpdateOrderStopFirst, swarm.UpdateOrderStartFirst}).
			Draw(s.r, "order"),
		FailureAction: rapid.SampledFrom(
			[]swarm.FailureAction{"", swarm.UpdateFailureActionContinue, swarm.UpdateFailureActionRollback}).
			Draw(s.r, "action"),
	}
	s.services = append(s.services, s.create(spec))
}

func (s *storm) someService(do func(id string)) {
	if len(s.services) > 0 {
		do(s.pick("service", s.services))
	}
}

func (s *storm) someTask(do func(*api.Task)) {
	var on []*api.Task
	for _, t := range s.view().Tasks() {
		n := s.view().Node(t.NodeID)
		if t.Alive() && api.Rank(t.Status.State) >= api.Rank(swarm.TaskStateAssigned) && n != nil &&
			n.Status.State == swarm.NodeStateReady {
			on = append(on, t)
		}
	}
	if len(on) > 0 {
		do(on[rapid.IntRange(0, len(on)-1).Draw(s.r, "task")])
	}
}

func (s *storm) event() {
	switch rapid.IntRange(0, 18).Draw(s.r, "event") {
	case 0:
		s.newService()
	case 1:
		s.someService(func(id string) {
			if s.view().Service(id).Spec.Mode.Replicated != nil {
				s.scale(id, uint64(rapid.IntRange(0, 9).Draw(s.r, "scale")))
			}
		})
	case 2:
		s.someService(func(id string) {
			image := s.pick("image", []string{"a", "b", "c"})
			s.update(id, func(spec *swarm.ServiceSpec) { spec.TaskTemplate.ContainerSpec.Image = image })
		})
	case 3:
		s.someService(func(id string) {
			s.commit(api.Delete(s.view().Service(id)))
			var left []string
			for _, other := range s.services {
				if other != id {
					left = append(left, other)
				}
			}
			s.services = left
		})
	case 4:
		s.someTask(func(t *api.Task) { s.report(t, swarm.TaskStateFailed) })
	case 5:
		s.someTask(func(t *api.Task) { s.report(t, swarm.TaskStateComplete) })
	case 6:
		s.kill(s.anyNode())
	case 7:
		s.revive(s.anyNode())
	case 8:
		to := rapid.SampledFrom([]swarm.NodeAvailability{"active", "drain", "pause"}).Draw(s.r, "availability")
		s.node(s.anyNode(), func(n *api.Node) { n.Spec.Availability = to })
	case 9:
		s.node(s.anyNode(), func(n *api.Node) {
			n.Spec.Labels = map[string]string{"zone": s.pick("zone", []string{"a", "b"})}
		})
	case 10:
		s.someService(func(id string) {
			var c []string
			if rapid.Bool().Draw(s.r, "constrained") {
				c = []string{"node.labels.zone != b"}
			}
			s.update(id, func(spec *swarm.ServiceSpec) {
				spec.TaskTemplate.Placement = &swarm.Placement{Constraints: c}
			})
		})
	case 11:
		s.elect()
	case 12:
		s.crash()
	case 14:
		s.replaceNode()
	case 15:
		s.commit(api.ReleaseUpTo(rapid.Uint64Range(1, s.index).Draw(s.r, "release")))
	case 16, 17:
		s.someService(s.scaleByLoad)
	case 18:
		s.settle(2 * settleTime)
	case 13:
		s.now = s.now.Add(time.Duration(rapid.IntRange(0, 10).Draw(s.r, "seconds")) * time.Second)
	}
}

// scaleByLoad makes a replicated service scale, changes its load, or lets a client wake it.
func (s *storm) scaleByLoad(id string) {
	switch service, standbys := s.view().Service(id), s.standbys(id); {
	case service.Spec.Mode.Replicated == nil:
	case service.Scaled == nil:
		s.update(id, withLabel(labels.Scale, "0..9"))
		s.autoscale(id, 0)
	case len(standbys) > 0 && rapid.Bool().Draw(s.r, "call"):
		s.call(standbys[0])
	default:
		s.autoscale(id, rapid.Uint64Range(0, 3).Draw(s.r, "load"))
	}
}

// replaceNode removes a node, or lets a removed one join again.
func (s *storm) replaceNode() {
	if n := s.view().Node("n4"); n != nil {
		s.commit(api.Delete(n))
	} else {
		s.join(4)
	}
}

// crash replaces the leader after only a part of its plan was committed.
func (s *storm) crash() {
	if err := s.s.advance(context.Background()); err != nil {
		s.r.Fatalf("catch up: %v", err)
	}
	ops := s.s.round(s.now)
	if len(ops) > 0 {
		s.commit(ops[:rapid.IntRange(0, len(ops)).Draw(s.r, "committed")]...)
	}
	s.elect()
}

// calm makes every node healthy again and runs the cluster until nothing changes.
func (s *storm) calm() {
	for _, n := range s.view().Nodes() {
		s.node(n.ID, func(n *api.Node) {
			n.Spec.Availability, n.Status.State, n.DownSince = swarm.NodeAvailabilityActive, swarm.NodeStateReady,
				time.Time{}
			n.Spec.Labels = nil
		})
	}
	s.settle(10 * time.Hour)
}

func (s *storm) checkConverged() {
	for _, id := range s.services {
		service := s.view().Service(id)
		if service.IsJob() {
			s.mustRun(id, 0)
			if last := service.LastRun(); last.Result != api.RunComplete {
				s.r.Fatalf("job %s ends as %+v:\n%s", id, last, s.dump(id))
			}
			continue
		}
		want := len(s.view().Nodes())
		if service.Spec.Mode.Replicated != nil {
			want = int(service.Replicas())
		}
		if got := len(s.standbys(id)); got > 1 || got == 1 != service.Asleep() {
			s.r.Fatalf("%d tasks stand by:\n%s", got, s.dump(id))
		}
		s.mustRun(id, want)
		slots := map[string]bool{}
		for _, t := range s.running(id) {
			slots[fmt.Sprint(t.Slot, t.Slot == 0, map[bool]string{true: t.NodeID}[t.Slot == 0])] = true
		}
		if len(slots) != want {
			s.r.Fatalf("%d slots for %d tasks:\n%s", len(slots), want, s.dump(id))
		}
	}
	for _, t := range s.view().Tasks() {
		if s.view().Service(t.ServiceID) == nil {
			s.r.Fatalf("task %s outlives its service", t.ID)
		}
	}
}

// checkElectionAtRest checks that a new leader has nothing to do. Once every node has been unchanged for settleTime, a
// new leader must not change a task later either.
func (s *storm) checkElectionAtRest() {
	s.elect()
	if ops := s.s.round(s.now); len(ops) > 0 {
		s.r.Fatalf("a new leader finds something to do at rest: %s", describe(ops))
	}
	tasks := s.view().Tasks()
	s.now = s.now.Add(settleTime)
	s.elect()
	s.settle(time.Hour)
	if !slices.Equal(tasks, s.view().Tasks()) {
		s.r.Fatalf("a new leader changes tasks within an hour after an election at rest")
	}
}

// checkFollowed checks that the scheduler, which received every change one by one, has the same state as one that is
// loaded from the store.
func (s *storm) checkFollowed() {
	if a, b := s.s.sched.Dump(), scheduler.Load(s.view()).Dump(); !reflect.DeepEqual(a, b) {
		s.r.Fatalf("the scheduler followed to\n%v\nbut the state is\n%v", a, b)
	}
}

func TestStorm(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		s := &storm{model: newModel(r, 4), r: r}
		s.network("app")
		for range rapid.IntRange(1, 40).Draw(r, "events") {
			s.event()
			if rapid.Bool().Draw(r, "plan") {
				s.plan()
				s.checkFollowed()
			}
			if rapid.Bool().Draw(r, "obey") {
				s.obey()
			}
		}
		s.calm()
		s.checkConverged()
		s.checkFollowed()
		s.checkElectionAtRest()
	})
}

// TestFullNetwork scales services that have more tasks than their network has addresses. At rest, the allocator, which
// received every change one by one, has given all that one could give that is loaded from the store.
func TestFullNetwork(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		m := newModel(r, 2)
		m.network("app", swarm.IPAMConfig{Subnet: netip.MustParsePrefix("10.9.0.0/29")})
		var services []string
		for i := range 3 {
			spec := replicatedSpec(fmt.Sprint("s", i), 3)
			spec.EndpointSpec = &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR}
			spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "app"}}
			services = append(services, m.create(spec))
		}
		for range rapid.IntRange(1, 20).Draw(r, "steps") {
			m.plan()
			a := alloc.Load(m.view())
			if ops := slices.Concat(a.Networks(), a.Services(), a.Tasks(m.now)); len(ops) > 0 {
				r.Fatalf("the allocator forgot to %s", describe(ops))
			}
			m.obey()
			m.scale(rapid.SampledFrom(services).Draw(r, "service"), rapid.Uint64Range(0, 4).Draw(r, "replicas"))
			if rapid.Bool().Draw(r, "release") {
				m.commit(api.ReleaseUpTo(m.index))
			}
		}
	})
}
