package leader

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

func (m *model) runningIDs(service string) (ids []string) {
	for _, t := range m.running(service) {
		ids = append(ids, t.ID)
	}
	slices.Sort(ids)
	return ids
}

func setHost(name string) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) { s.Labels = map[string]string{labels.HTTPHost: name} }
}

func TestOnlyTheFirstHostNameReplacesTasks(t *testing.T) {
	for _, mode := range []swarm.ResolutionMode{swarm.ResolutionModeVIP, swarm.ResolutionModeDNSRR} {
		m, spec := newModel(t, 2), replicatedSpec("web", 2)
		if m.view().IngressNetwork() == nil {
			m.network("ingress")
		}
		spec.EndpointSpec = &swarm.EndpointSpec{Mode: mode}
		id := m.create(spec)
		m.settle(time.Minute)
		m.update(id, setHost("a.example"))
		if !m.view().Service(id).AwaitsUpdate() {
			t.Errorf("%s: clients would not wait for the update", mode)
		}
		m.settle(time.Hour)
		m.mustRun(id, 2)
		for _, task := range m.running(id) {
			if on := task.NetworksAttachments; len(on) != 1 || on[0].Network.ID != m.view().IngressNetwork().ID {
				t.Errorf("%s: task %s is on the networks %+v", mode, task.ID, on)
			}
		}
		if n := len(m.view().TasksByService(id)); n != 4 {
			t.Errorf("%s: %d tasks were created:\n%s", mode, n, m.dump(id))
		}
		before := m.runningIDs(id)
		remove := func(s *swarm.ServiceSpec) { s.Labels = nil }
		for i, change := range []func(*swarm.ServiceSpec){setHost("b.example/api"), remove, setHost("c.example")} {
			m.update(id, change)
			m.settle(time.Hour)
			if s := m.view().Service(id); !slices.Equal(m.runningIDs(id), before) || s.Updating() || s.AwaitsUpdate() {
				t.Errorf("%s: change %d has the status %+v:\n%s", mode, i, s.UpdateStatus, m.dump(id))
			}
		}
	}
}

func TestUpdatePausesIfItCannotRollBack(t *testing.T) {
	publish := func(s *swarm.ServiceSpec) {
		s.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80, PublishedPort: 8080}}}
	}
	for want, claim := range map[string]func(*swarm.ServiceSpec){
		"cannot roll back: host name a.example is already used":     setHost("a.example"),
		"cannot roll back: another service now publishes port 8080": publish,
	} {
		m, spec, other := newModel(t, 2), replicatedSpec("web", 1), replicatedSpec("other", 1)
		if m.view().IngressNetwork() == nil {
			m.network("ingress")
		}
		spec.UpdateConfig = &swarm.UpdateConfig{FailureAction: swarm.UpdateFailureActionRollback}
		claim(&spec)
		id := m.create(spec)
		m.settle(time.Minute)
		m.update(id, func(s *swarm.ServiceSpec) {
			s.Labels, s.EndpointSpec = nil, nil
			s.TaskTemplate.ForceUpdate++
		})
		m.plan()
		if claim(&other); other.Labels != nil {
			other.Labels[api.LabelStack] = "bank"
		}
		m.create(other)
		for _, task := range m.view().TasksByService(id) {
			if task.Spec.ForceUpdate > 0 {
				m.report(task, swarm.TaskStateRejected)
			}
		}
		m.settle(time.Hour)
		status := m.view().Service(id).UpdateStatus
		if status.State != swarm.UpdateStatePaused || !strings.Contains(status.Message, want) {
			t.Errorf("got %+v, want %q", status, want)
		}
	}
}

func TestAutomaticRollbackKeepsANewProtection(t *testing.T) {
	m, spec := newModel(t, 2), replicatedSpec("web", 1)
	spec.UpdateConfig = &swarm.UpdateConfig{FailureAction: swarm.UpdateFailureActionRollback}
	id := m.create(spec)
	m.settle(time.Minute)
	m.update(id, func(s *swarm.ServiceSpec) {
		s.Labels = map[string]string{labels.AllowFrom: labels.AllowNone}
		s.TaskTemplate.ForceUpdate++
	})
	m.plan()
	for _, task := range m.view().TasksByService(id) {
		if task.Spec.ForceUpdate > 0 {
			m.report(task, swarm.TaskStateRejected)
		}
	}
	m.settle(time.Hour)
	s := m.view().Service(id)
	if s.UpdateStatus.State != swarm.UpdateStateRollbackCompleted || s.Spec.TaskTemplate.ForceUpdate != 0 ||
		s.Spec.Labels[labels.AllowFrom] != labels.AllowNone {
		t.Errorf("the status is %+v, with the labels %v", s.UpdateStatus, s.Spec.Labels)
	}
}
