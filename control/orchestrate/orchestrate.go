// Package orchestrate decides which tasks each service has and sets their desired states. Each planner (PlanReplicated,
// PlanGlobal, PlanJob, PlanStandby, PlanMoves, PlanUpdate, PlanRestarts, PlanSecrets, PlanStop, PlanHistory,
// PlanStandalone) is a pure function. It takes the time and a view of the state, and returns operations and the time of
// its next call.
//
// The planners share the code for slots and task creation, and the rules for when a task is outdated or must leave its
// node. They never schedule a task, allocate an address, read a clock or write to the store.
package orchestrate

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/scheduler/constraint"
	"shoal/control/template"
)

// View is the state that orchestrators read. Its objects are shared: copy before change. A missing object is nil.
type View interface {
	Cluster() *api.Cluster
	Network(id string) *api.Network
	Node(id string) *api.Node
	Nodes() []*api.Node
	Service(id string) *api.Service
	Services() []*api.Service
	Names
	TasksByNode(id string) []*api.Task
	TasksByService(id string) []*api.Task
	Bindings(volume string) []*api.VolumeBinding
	HasVolumeClaims(service string) bool
}

// Plan is the result of an orchestrator.
type Plan struct {
	Ops []api.Op
	// Wake is when the orchestrator must be called again even if nothing has changed; zero for never.
	Wake time.Time
	// More is set if the orchestrator stopped at its limit. It must be called again once this plan is committed.
	More bool
}

// MaxPlanOps is the approximate limit of operations in one plan. A service that needs more gets several plans, and
// other services have their turn in between.
const MaxPlanOps = 500

// Full reports whether the plan has reached MaxPlanOps. If so, it sets More.
func (p *Plan) Full() bool {
	p.More = p.More || len(p.Ops) >= MaxPlanOps
	return p.More
}

// Add appends operations.
func (p *Plan) Add(ops ...api.Op) { p.Ops = append(p.Ops, ops...) }

// Hold makes the plan prepare its new tasks without starting them. PlanRestarts starts them later. A task that
// only moves starts all the same.
func (p *Plan) Hold() {
	for _, op := range p.Ops {
		t, ok := op.Object.(*api.Task)
		if ok && op.Action == api.ActionCreate && t.ShouldRun() && t.Move.Replaces == "" {
			t.DesiredState = swarm.TaskStateReady
		}
	}
}

// WakeAt asks for another call at t. If Wake is earlier, it stays.
func (p *Plan) WakeAt(t time.Time) { p.Wake = Earlier(p.Wake, t) }

// Earlier returns the earlier of two times; zero means never.
func Earlier(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// Hostnames lists the names of those nodes for which match returns true, sorted.
func Hostnames(nodes []*api.Node, match func(*api.Node) bool) (names []string) {
	for _, n := range nodes {
		if match(n) {
			names = append(names, n.Description.Hostname)
		}
	}
	slices.Sort(names)
	return names
}

// Clone returns a copy of the task whose states and node may be changed. What it points to is shared and must not be
// changed.
func Clone(t *api.Task) *api.Task {
	c := *t
	return &c
}

// SetDesiredState returns the operation that sets the task's desired state. If a task must stop before any node has
// it, SetDesiredState also marks it as shut down, since no node will ever report its end.
//
// The update is not tied to a version. Only the leader's loop changes desired states, and the store keeps a status
// that a node has reported in the meantime.
func SetDesiredState(now time.Time, t *api.Task, state swarm.TaskState) api.Op {
	c := Clone(t)
	c.DesiredState = state
	unassigned := api.Rank(t.Status.State) < api.Rank(swarm.TaskStateAssigned)
	if unassigned && api.Rank(state) > api.Rank(swarm.TaskStateRunning) {
		c.Status.State = swarm.TaskStateShutdown
		c.Status.Timestamp = now
		c.Status.Message = "never started"
		c.Status.Err, c.Cause = "", ""
	}
	return api.ForceUpdate(c)
}

// NewTask makes a task of the service for a slot (replicated) or a node (global). A task of a job belongs to the
// newest run.
func NewTask(now time.Time, id string, s *api.Service, slot int, nodeID string) *api.Task {
	t := &api.Task{SpecVersion: s.SpecVersion, ServiceName: s.Spec.Name, Ports: ports(s),
		ServiceLabels: labelsForNodes(s, &s.Spec.TaskTemplate), RegistryAuth: s.RegistryAuth,
		ImageDigests: s.ImageDigests, Starts: s.Starts}
	t.ID = id
	t.CreatedAt, t.UpdatedAt = now, now
	t.Labels = map[string]string{}
	t.Spec = s.Spec.TaskTemplate
	t.ServiceID = s.ID
	t.Slot = slot
	t.NodeID = nodeID
	if s.JobStatus != nil {
		iteration := s.JobStatus.JobIteration
		t.JobIteration = &iteration
	}
	t.DesiredState = swarm.TaskStateRunning
	t.Status = swarm.TaskStatus{Timestamp: now, State: swarm.TaskStateNew, Message: "created"}
	return t
}

// NewReplacement returns a new task that replaces old. While an update is paused or waits for another service, the new
// task keeps the version of old: the pause must stop the spread of a version that fails. The new task of a job belongs
// to the run of old, and is like it.
func NewReplacement(now time.Time, v View, id string, s *api.Service, old *api.Task) *api.Task {
	t := NewTask(now, id, s, old.Slot, "")
	if s.PerNode() {
		t.NodeID = old.NodeID
	}
	t.JobIteration = old.JobIteration
	restarted := old.Starts != s.Starts // no task of the old version runs any more
	if s.IsJob() || (Paused(s) || !restarted && WaitsFor(v, s) != "") && IsDirty(s, old, v.Node(old.NodeID)) {
		t.Spec, t.SpecVersion, t.Ports, t.ImageDigests = old.Spec, old.SpecVersion, old.Ports, old.ImageDigests
		t.ServiceLabels = withDevicesOf(old, labelsForNodes(s, &t.Spec))
		if old.RegistryAuth == s.PreviousRegistryAuth { // others may be deleted already
			t.RegistryAuth = old.RegistryAuth
		}
	}
	return t
}

// withDevicesOf sets the devices of a task in the labels. Unlike other labels, devices belong to the task's version.
func withDevicesOf(t *api.Task, set map[string]string) map[string]string {
	delete(set, labels.Devices)
	if devices, found := t.ServiceLabels[labels.Devices]; found {
		if set == nil {
			set = map[string]string{}
		}
		set[labels.Devices] = devices
	}
	return set
}

// labelsForNodes returns the service's labels that nodes read: all of them if a template of the task may name one.
func labelsForNodes(s *api.Service, spec *swarm.TaskSpec) map[string]string {
	all := template.UsesLabels(spec.ContainerSpec)
	var out map[string]string
	for label, value := range s.Spec.Labels {
		if all || labels.IsShoal(label) {
			if out == nil {
				out = map[string]string{}
			}
			out[label] = value
		}
	}
	return out
}

// ports returns the service's ports with their published numbers, or as the spec asks for them while the allocator
// has not chosen the numbers yet.
func ports(s *api.Service) []swarm.PortConfig {
	if len(s.Endpoint.Ports) > 0 {
		return s.Endpoint.Ports
	}
	if s.Spec.EndpointSpec != nil {
		return s.Spec.EndpointSpec.Ports
	}
	return nil
}

// Paused reports whether an update or a rollback of the service is paused.
func Paused(s *api.Service) bool {
	return s.UpdateStatus != nil && (s.UpdateStatus.State == swarm.UpdateStatePaused ||
		s.UpdateStatus.State == swarm.UpdateStateRollbackPaused)
}

// Down reports whether the node was removed (nil) or declared down.
func Down(n *api.Node) bool { return n == nil || n.Status.State == swarm.NodeStateDown }

// Drained reports whether the operator has drained the node.
func Drained(n *api.Node) bool { return n.Spec.Availability == swarm.NodeAvailabilityDrain }

// Constraints returns the placement constraints of a task spec.
func Constraints(spec *swarm.TaskSpec) []string {
	if spec.Placement == nil {
		return nil
	}
	return spec.Placement.Constraints
}

// Eligible reports whether a global service may start a task on the node.
func Eligible(s *api.Service, n *api.Node) bool {
	return Available(n) && constraint.MatchExpressions(Constraints(&s.Spec.TaskTemplate), n)
}

// Available reports whether the node, which may be nil, is ready and active.
func Available(n *api.Node) bool {
	return n != nil && n.Status.State == swarm.NodeStateReady && n.Spec.Availability == swarm.NodeAvailabilityActive
}
