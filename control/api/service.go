package api

import (
	"maps"
	"reflect"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

// LabelStack names the stack of a service, secret or config. `docker stack deploy` sets it, and begins their names with
// its value.
const LabelStack = "com.docker.stack.namespace"

// Ref identifies the service for the entries of a network policy. A one-off job has the identity of another service
// in its own stack.
func (s *Service) Ref() labels.ServiceRef {
	ref := labels.ServiceRef{Name: s.Spec.Name, Stack: s.Spec.Labels[LabelStack]}
	if ref.Stack != "" && labels.IsOneOff(s.Spec.Labels) {
		ref.Name = ref.Stack + "_" + s.Spec.Labels[labels.OneOff]
	}
	return ref
}

// IsJob reports whether the service's tasks run to completion.
func (s *Service) IsJob() bool {
	return s.Spec.Mode.ReplicatedJob != nil || s.Spec.Mode.GlobalJob != nil
}

// PerNode reports whether the service has one task on each node, and not a number of them.
func (s *Service) PerNode() bool { return s.Spec.Mode.Global != nil || s.Spec.Mode.GlobalJob != nil }

// Replicas returns how many tasks the service asks for, by Docker's defaults; 0 if it has one on each node. For a job
// it is how many tasks are to complete.
func (s *Service) Replicas() uint64 {
	switch m := s.Spec.Mode; {
	case s.PerNode():
		return 0
	case s.Scaled != nil:
		return s.Scaled.Replicas
	case m.Replicated != nil && m.Replicated.Replicas != nil:
		return *m.Replicated.Replicas
	case m.ReplicatedJob != nil && m.ReplicatedJob.TotalCompletions != nil:
		return *m.ReplicatedJob.TotalCompletions
	}
	return 1
}

// MostReplicas returns how many tasks the service may ask for without a change of its specification.
func (s *Service) MostReplicas() uint64 { return max(s.Replicas(), labels.ScaleOf(s.Spec.Labels).Max) }

// followScale keeps the number of replicas when the specification has changed, as far as its labels.Scale allows. had
// is the number before. Without the label the specification has the number.
func (s *Service) followScale(had uint64) {
	p := labels.ScaleOf(s.Spec.Labels)
	switch {
	case p.Max == 0:
		s.Scaled = nil
	case s.Scaled == nil || p.Clamp(had) != had:
		s.Scaled = &Scaled{Replicas: p.Clamp(had)}
	}
}

// BeginScale gives a new service that has labels.Scale its first number of replicas.
func (s *Service) BeginScale() { s.followScale(s.Replicas()) }

// SetSpec gives the service another specification, to which the leader then updates its tasks. An update that has not
// ended goes on with the new specification, even if that leaves it nothing to do, such as one without replicas: clients
// wait for its end.
func (s *Service) SetSpec(next swarm.ServiceSpec) {
	goesOn := s.Updating() || s.AwaitsUpdate()
	defer s.followScale(s.Replicas())
	previous := s.Spec
	s.PreviousSpec, s.Spec, s.UpdateStatus = &previous, next, nil
	s.PreviousRegistryAuth, s.PreviousImageDigests = s.RegistryAuth, s.ImageDigests
	s.AutoUpdate = AutoUpdate{}
	s.Deployment.noteEdit()
	s.releaseFloatingPorts()
	if goesOn {
		s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating}
	}
}

// RepeatSpec handles an update that changes nothing. It keeps the previous specification, so that a rollback still
// undoes the last real change, and it resumes a paused update. It returns false after a rollback, where the previous
// specification is the one that failed: then the caller uses SetSpec.
func (s *Service) RepeatSpec() bool {
	if s.UpdateStatus == nil {
		return true
	}
	switch s.UpdateStatus.State {
	case swarm.UpdateStatePaused:
		s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating}
	case swarm.UpdateStateUpdating, swarm.UpdateStateCompleted:
	default:
		return false
	}
	return true
}

// RollBack swaps the specification and the previous one, which must exist, with all that belongs to them. The message
// tells users why.
func (s *Service) RollBack(now time.Time, message string) {
	defer s.followScale(s.Replicas())
	current := s.Spec
	_, replaced := s.TagAndDigest()
	s.Spec, s.PreviousSpec = *s.PreviousSpec, &current
	s.SpecVersion, s.PreviousSpecVersion = s.PreviousSpecVersion, s.SpecVersion
	s.RegistryAuth, s.PreviousRegistryAuth = s.PreviousRegistryAuth, s.RegistryAuth
	s.ImageDigests, s.PreviousImageDigests = s.PreviousImageDigests, s.ImageDigests
	s.recordRollback(replaced)
	s.Deployment.noteRollback()
	s.releaseFloatingPorts()
	s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackStarted, StartedAt: &now, Message: message}
}

// ForgetPreviousSpec removes the previous specification with all that belongs to it, so that no rollback is possible.
func (s *Service) ForgetPreviousSpec() {
	if s.AwaitsUpdate() { // without a previous specification, only the status shows this
		s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating}
	}
	s.PreviousSpec, s.PreviousSpecVersion, s.PreviousRegistryAuth = nil, swarm.Version{}, ""
	s.PreviousImageDigests = nil
}

// AwaitsUpdate reports whether the leader has not begun the update to a new specification yet, which concerns tasks or
// takes the place of an update that did.
func (s *Service) AwaitsUpdate() bool {
	if st := s.UpdateStatus; st != nil {
		return st.State == swarm.UpdateStateUpdating && st.StartedAt == nil
	}
	before := s.PreviousSpec
	return before != nil && !s.IsJob() && (!reflect.DeepEqual(before.TaskTemplate, s.Spec.TaskTemplate) ||
		!maps.Equal(s.PreviousImageDigests, s.ImageDigests) || !labels.SameTasks(before.Labels, s.Spec.Labels) ||
		!reflect.DeepEqual(before.EndpointSpec, s.Spec.EndpointSpec) || !NeedsIngress(before) && s.UsesProxy())
}

// Updating reports whether an update or a rollback is under way.
func (s *Service) Updating() bool {
	st := s.UpdateStatus
	return st != nil && (st.State == swarm.UpdateStateUpdating || st.State == swarm.UpdateStateRollbackStarted)
}
