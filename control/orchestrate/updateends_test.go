package orchestrate_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/orchestratetest"
)

// TestEveryUpdateEnds: clients wait until an update is completed or paused. It is so in the end whatever tasks the
// service has, if nodes run what they get.
func TestEveryUpdateEnds(t *testing.T) {
	image := func(spec *swarm.ServiceSpec) { spec.TaskTemplate.ContainerSpec.Image = "two" }
	scale := func(s *state, replicas uint64) { s.S.Spec.Mode.Replicated.Replicas = &replicas }
	everywhere := func(s *state) { s.S.Spec.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}} }
	only := func(constraint string) func(*swarm.ServiceSpec) {
		return func(spec *swarm.ServiceSpec) {
			spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{constraint}}
		}
	}
	for name, c := range map[string]struct {
		given  func(*state) // before the update
		change func(*swarm.ServiceSpec)
		after  func(*state) // while the update is under way
	}{
		"with tasks":              {func(s *state) { live(s, 1) }, image, nil},
		"before the first task":   {nil, image, nil},
		"no replicas":             {func(s *state) { scale(s, 0) }, image, nil},
		"global before its tasks": {everywhere, image, nil},
		"global without a node": {func(s *state) {
			everywhere(s)
			only("node.id==n9")(&s.S.Spec)
		}, image, nil},
		"global, and a new task's node dies": {func(s *state) { everywhere(s); live(s, 9) }, image, func(s *state) {
			for _, task := range s.TaskMap {
				if task.Alive() && task.Status.State != running {
					s.NodeMap[task.NodeID].Status.State = swarm.NodeStateDown
				}
			}
		}},
		"a constraint that all tasks meet": {func(s *state) { live(s, 9) }, only("node.id!=n9"), nil},
		"a port of a service without tasks": {func(s *state) { scale(s, 0) }, func(spec *swarm.ServiceSpec) {
			spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80}}}
		}, nil},
		"more replicas at the same time": {func(s *state) { live(s, 9) }, func(spec *swarm.ServiceSpec) {
			five := uint64(5)
			spec.Mode.Replicated.Replicas = &five
			image(spec)
		}, nil},
		"scaled to none": {func(s *state) { live(s, 9) }, image, func(s *state) {
			s.Change(func(spec *swarm.ServiceSpec) { spec.Mode.Replicated.Replicas = new(uint64) })
		}},
		"one-shot tasks": {func(s *state) {
			s.S.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
			live(s, 9)
		}, image, func(s *state) {
			for id, task := range s.TaskMap {
				if task.Status.State == running {
					become(s, id, swarm.TaskStateComplete)
				}
			}
		}},
		"one-shot tasks, and their node dies": {func(s *state) {
			s.S.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
			live(s, 9)
		}, image, func(s *state) {
			for id, task := range s.TaskMap {
				if task.ShouldRun() && task.SpecVersion == s.S.SpecVersion {
					become(s, id, running)
					s.TaskMap[id].NodeID = "n2"
				}
			}
			s.NodeMap["n2"].Status.State = swarm.NodeStateDown
		}},
	} {
		s := orchestratetest.New(2)
		if c.given != nil {
			c.given(s)
		}
		s.Change(c.change)
		began := s.Now
		for i := 0; !ended(s.S) && i < 120; i++ {
			live(s, 1)
			if i == 2 && c.after != nil {
				c.after(s)
			}
			s.Now = s.Now.Add(time.Second)
		}
		if !ended(s.S) {
			t.Errorf("%s: after two minutes the status is %+v", name, s.S.UpdateStatus)
		} else if s.S.UpdateStatus.State == swarm.UpdateStateCompleted && s.Now.Sub(began) < 5*time.Second {
			t.Errorf("%s: it was monitored for %s only", name, s.Now.Sub(began))
		}
	}
}

func ended(s *api.Service) bool {
	st := s.UpdateStatus
	return st != nil && (st.State == swarm.UpdateStateCompleted || st.State == swarm.UpdateStatePaused)
}

// live plans the service, and lets nodes take each task one state further, as many times as rounds.
func live(s *state, rounds int) {
	for range rounds {
		s.Do(orchestrate.PlanReplicated(s.Now, s, s.S, s.NewID))
		s.Do(orchestrate.PlanGlobal(s.Now, s, s.S, s.NewID))
		s.Do(orchestrate.PlanUpdate(s.Now, s, s.S, s.NewID))
		s.Do(orchestrate.PlanRestarts(s.Now, s, s.S, s.NewID))
		for id, task := range s.TaskMap {
			if task.NodeID == "" {
				task.NodeID = "n1"
			}
			switch down := orchestrate.Down(s.Node(task.NodeID)); {
			case down || !task.Alive():
			case !task.ShouldRun():
				become(s, id, shutdown)
			case task.Status.State == swarm.TaskStateNew:
				become(s, id, preparing)
			case task.Status.State == preparing:
				become(s, id, ready)
			case task.Status.State == ready && task.DesiredState == running:
				become(s, id, running)
			}
		}
	}
}
