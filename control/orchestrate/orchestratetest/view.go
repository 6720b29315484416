// Package orchestratetest provides a small in-memory cluster state for orchestrator tests. It serves the same queries
// as the store and applies plans immediately.
package orchestratetest

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
)

// noon is the time at which the tests begin.
var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// State is an orchestrate.View that tests write to.
type State struct {
	Now     time.Time
	C       *api.Cluster
	NodeMap map[string]*api.Node
	S       *api.Service
	// Others are services besides S. They have no tasks, host names or ports.
	Others   []*api.Service
	TaskMap  map[string]*api.Task
	ids      int
	versions uint64
}

// New returns a state at noon with one replicated service "s", made of spec
// version 1, and nodes n1 to n3.
func New(replicas uint64) *State {
	st := &State{Now: noon, C: &api.Cluster{}, NodeMap: map[string]*api.Node{}, TaskMap: map[string]*api.Task{},
		S: &api.Service{}, versions: 1}
	st.S.ID, st.S.Spec.Name, st.S.Version.Index, st.S.SpecVersion.Index = "s", "s", 1, 1
	st.S.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &replicas}
	st.S.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "one"}
	for _, id := range []string{"n1", "n2", "n3"} {
		n := &api.Node{}
		n.ID, n.Status.State, n.Spec.Availability = id, swarm.NodeStateReady, swarm.NodeAvailabilityActive
		st.NodeMap[id] = n
	}
	return st
}

// Nodes returns a state with a cluster, which may be nil, and nodes, whose host names become their ids.
func Nodes(c *api.Cluster, nodes ...*api.Node) *State {
	st := &State{Now: noon, C: c, NodeMap: map[string]*api.Node{}}
	for _, n := range nodes {
		n.ID = n.Description.Hostname
		st.NodeMap[n.ID] = n
	}
	return st
}

// NewID returns task ids in order.
func (s *State) NewID() string { s.ids++; return fmt.Sprintf("new%03d", s.ids) }

// Cluster is for orchestrate.View.
func (s *State) Cluster() *api.Cluster { return s.C }

// Network is for orchestrate.View. The state has no networks.
func (*State) Network(string) *api.Network { return nil }

// Node is for orchestrate.View.
func (s *State) Node(id string) *api.Node { return s.NodeMap[id] }

// Nodes is for orchestrate.View.
func (s *State) Nodes() []*api.Node { return sorted(s.NodeMap) }

// Service is for orchestrate.View.
func (s *State) Service(id string) *api.Service {
	if s.S != nil && s.S.ID == id {
		return s.S
	}
	return nil
}

// Services implements orchestrate.View.
func (s *State) Services() []*api.Service { return append([]*api.Service{s.S}, s.Others...) }

// ServiceByName is for orchestrate.View.
func (s *State) ServiceByName(name string) *api.Service {
	for _, o := range append(s.Others, s.S) {
		if o != nil && o.Spec.Name == name {
			return o
		}
	}
	return nil
}

// Bindings is for orchestrate.View. A State has no bindings.
func (*State) Bindings(string) []*api.VolumeBinding { return nil }

// HasVolumeClaims is for orchestrate.View.
func (*State) HasVolumeClaims(string) bool { return false }

// TasksByNode implements orchestrate.View.
func (s *State) TasksByNode(id string) []*api.Task {
	return slices.DeleteFunc(sorted(s.TaskMap), func(t *api.Task) bool { return t.NodeID != id })
}

// TasksByService is for orchestrate.View.
func (s *State) TasksByService(id string) []*api.Task {
	if slices.ContainsFunc(s.Others, func(o *api.Service) bool { return o.ID == id }) {
		return nil
	}
	return sorted(s.TaskMap)
}

// CheckHosts implements orchestrate.UpdateView. Only S can have host names, so there is no conflict.
func (s *State) CheckHosts(*api.Service) error { return nil }

// CheckPorts implements orchestrate.UpdateView. Only S can have ports, so there is no conflict.
func (s *State) CheckPorts(*api.Service) error { return nil }

func sorted[T api.Object](m map[string]T) []T {
	list := make([]T, 0, len(m))
	for _, o := range m {
		list = append(list, o)
	}
	slices.SortFunc(list, func(a, b T) int { return cmp.Compare(a.ObjectID(), b.ObjectID()) })
	return list
}

// Task adds a task of the service as it is now: in a slot, on a node, in a state, with desired state running, created
// age ago. If it is running or has ended by itself, it started a second after its creation.
func (s *State) Task(id string, slot int, node string, state swarm.TaskState, age time.Duration) *api.Task {
	t := orchestrate.NewTask(s.Now.Add(-age), id, s.S, slot, node)
	t.Status.State, t.Status.Timestamp = state, s.Now
	if api.Rank(state) >= api.Rank(swarm.TaskStateRunning) {
		t.StartedAt = t.CreatedAt.Add(time.Second)
	}
	s.TaskMap[id] = t
	return t
}

// Change gives the service another spec, as the API does.
func (s *State) Change(change func(*swarm.ServiceSpec)) {
	c := s.S.Copy()
	next := s.S.Copy().Spec
	change(&next)
	c.SetSpec(next)
	s.versions++
	c.PreviousSpecVersion, c.SpecVersion.Index = s.S.SpecVersion, s.versions
	s.S = c
}

// Do applies a plan.
func (s *State) Do(p orchestrate.Plan) {
	for _, op := range p.Ops {
		switch o := op.Object.(type) {
		case *api.Service:
			s.S = o
		case *api.Task:
			if op.Action == api.ActionDelete {
				delete(s.TaskMap, o.ID)
			} else {
				s.TaskMap[o.ID] = o
			}
		}
	}
}

// Words describes what a plan does to tasks: "stop a", "remove a", "run a", "delete a", "orphan a", and for new tasks
// "new 1" or "new 1 later" with their slot or node.
func Words(p orchestrate.Plan) []string {
	words := []string{}
	for _, op := range p.Ops {
		t, ok := op.Object.(*api.Task)
		if !ok {
			continue
		}
		words = append(words, word(op.Action, t))
	}
	slices.Sort(words)
	return words
}

func word(action api.Action, t *api.Task) string {
	slot := fmt.Sprint(t.Slot)
	if t.Slot == 0 {
		slot = t.NodeID
	}
	switch {
	case action == api.ActionDelete:
		return "delete " + t.ID
	case action == api.ActionCreate && t.DesiredState == swarm.TaskStateReady:
		return "new " + slot + " later"
	case action == api.ActionCreate:
		return "new " + slot
	case t.Status.State == swarm.TaskStateOrphaned:
		return "orphan " + t.ID
	case t.DesiredState == swarm.TaskStateRemove:
		return "remove " + t.ID
	case t.DesiredState == swarm.TaskStateShutdown:
		return "stop " + t.ID
	}
	return "run " + t.ID
}
