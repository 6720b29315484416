package leader

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// autoscale sets the replicas of a service that scales, as control/autoscale does.
func (m *model) autoscale(id string, replicas uint64) {
	s := m.view().Service(id).Copy()
	s.Scaled = &api.Scaled{Replicas: replicas}
	m.commit(api.Update(s))
}

// standbys returns the service's standby tasks to which clients are sent.
func (m *model) standbys(id string) []*api.Task {
	return slices.DeleteFunc(m.view().TasksByService(id), func(t *api.Task) bool {
		n := m.view().Node(t.NodeID)
		return !t.StandsBy() || t.Status.State != swarm.TaskStateReady || n == nil ||
			n.Status.State != swarm.NodeStateReady
	})
}

// call reports that a client has connected to a standby task.
func (m *model) call(t *api.Task) {
	c := *t
	c.Observed.Called = true
	m.commit(api.Status(&c))
}

// sleeper returns a model with a service that scales to zero, and fails the test if its clients ever have no task.
func sleeper(t *testing.T) (m *model, id string) {
	m, spec := newModel(t, 3), replicatedSpec("web", 3)
	withLabel(labels.Scale, "0..5")(&spec)
	id = m.create(spec)
	m.settle(time.Minute)
	m.committed = func() {
		if !slices.ContainsFunc(m.view().TasksByService(id), func(t *api.Task) bool {
			return t.ShouldRun() && (t.Status.State == swarm.TaskStateRunning ||
				t.Standby && t.Status.State == swarm.TaskStateReady)
		}) {
			t.Fatalf("no task takes clients:\n%s", m.dump(id))
		}
	}
	return m, id
}

func TestClientsOfAServiceThatSleepsAlwaysHaveATask(t *testing.T) {
	m, id := sleeper(t)
	m.autoscale(id, 0)
	for _, change := range []func(){
		func() {},
		func() { m.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = "two" }) },
		func() { m.setAvailability(m.standbys(id)[0].NodeID, swarm.NodeAvailabilityDrain) },
		m.elect,
	} {
		change()
		m.settle(time.Minute)
		if len(m.standbys(id)) != 1 || len(m.view().TasksByService(id)) != 1 {
			t.Fatalf("not one standby task alone:\n%s", m.dump(id))
		}
	}
	standby := m.standbys(id)[0]
	if m.view().Node(standby.NodeID).Spec.Availability != "active" || standby.Spec.ContainerSpec.Image != "two" {
		t.Errorf("the standby task is not replaced:\n%s", m.dump(id))
	}
	m.call(standby)
	m.settle(time.Minute)
	if m.mustRun(id, 1); m.running(id)[0].ID != standby.ID || m.view().Service(id).Replicas() != 1 {
		t.Errorf("another task runs than the one at which the client waits:\n%s", m.dump(id))
	}
}

// TestACallBeforeTheLastTaskHasGone: the managers learn at once that the standby task is ready and has a client.
func TestACallBeforeTheLastTaskHasGone(t *testing.T) {
	m, id := sleeper(t)
	m.autoscale(id, 0)
	m.plan()
	m.obey()
	standby := m.standbys(id)[0]
	m.call(standby)
	m.settle(time.Minute)
	if m.mustRun(id, 1); m.running(id)[0].ID != standby.ID {
		t.Errorf("the task at which the client waits does not run:\n%s", m.dump(id))
	}
}

func TestScalingIsNoUpdateAndOutlivesUpdates(t *testing.T) {
	m, id := sleeper(t)
	m.autoscale(id, 5)
	if m.settle(time.Minute); m.view().Service(id).UpdateStatus != nil {
		t.Errorf("scaling has begun an update")
	}
	m.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = "two" })
	m.settle(time.Hour)
	m.mustRun(id, 5)
	m.update(id, withLabel(labels.Scale, "1..4"))
	m.settle(time.Hour)
	m.mustRun(id, 4)
	m.update(id, func(s *swarm.ServiceSpec) { s.Labels = nil })
	m.settle(time.Hour)
	m.mustRun(id, 3)
}
