package orchestrate

import (
	"maps"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/scheduler/constraint"
)

// IsDirty reports whether the task must be replaced because it does not match its service's spec. A task matches if
// it was made from the current version of the spec, or from an equal one with the same image digests. If only placement
// constraints differ, it matches as long as its node satisfies the new ones; n may be nil and then does not. A port
// that the service leaves to the allocator matches any port that the task was given.
func IsDirty(s *api.Service, t *api.Task, n *api.Node) bool { return Compare(s).IsDirty(t, n) }

// Comparison is IsDirty for many tasks of one service. All tasks of a version have the same specification, so it
// compares each version only once.
type Comparison struct {
	service  *api.Service
	versions map[swarm.Version]difference
	// leaves records, by node id, whether tasks with the service's constraints must leave the node.
	leaves map[string]bool
}

// difference tells how a task's template differs from the service's current one.
type difference int

const (
	notCompared difference = iota
	noDifference
	constraintsAlone
	different
)

// Compare returns a Comparison with the service as it is now.
func Compare(s *api.Service) *Comparison {
	return &Comparison{service: s, versions: map[swarm.Version]difference{}, leaves: map[string]bool{}}
}

// mustLeave is like the function mustLeave. It evaluates the service's own constraints only once per node.
func (c *Comparison) mustLeave(t *api.Task, n *api.Node, spec *swarm.TaskSpec) bool {
	if spec != &c.service.Spec.TaskTemplate {
		return mustLeave(c.service, t, n, spec)
	}
	leave, known := c.leaves[t.NodeID]
	if !known {
		leave = mustLeave(c.service, t, n, spec)
		c.leaves[t.NodeID] = leave
	}
	return leave
}

// IsDirty is like the function IsDirty.
func (c *Comparison) IsDirty(t *api.Task, n *api.Node) bool {
	s := c.service
	if t.SpecVersion == s.SpecVersion {
		return false
	}
	if !samePorts(s.Spec.EndpointSpec, t.Ports) || s.UsesProxy() && !t.NeedsIngress() ||
		!labels.SameTasks(s.Spec.Labels, t.ServiceLabels) || !usesWantedAddrs(s, t) {
		return true
	}
	d := c.versions[t.SpecVersion]
	if d == notCompared {
		d = compare(s.Spec.TaskTemplate, t.Spec)
		if !maps.Equal(s.ImageDigests, t.ImageDigests) {
			d = different
		}
		c.versions[t.SpecVersion] = d
	}
	return d == different ||
		d == constraintsAlone && (n == nil || !constraint.MatchExpressions(Constraints(&s.Spec.TaskTemplate), n))
}

// usesWantedAddrs is false after scaling has changed whether the task or a load balancer has the service's address.
func usesWantedAddrs(s *api.Service, t *api.Task) bool {
	for i := range t.NetworksAttachments {
		n := &t.NetworksAttachments[i].Network
		if s.LendsAddrs(n) != slices.Contains(t.ServiceAddrs.Networks, n.ID) {
			return false
		}
	}
	return true
}

// ReplacesTasks reports whether a change of the task template replaces every task, whichever node it runs on.
func ReplacesTasks(before, after swarm.TaskSpec) bool { return compare(after, before) == different }

func compare(want, have swarm.TaskSpec) difference {
	switch {
	case reflect.DeepEqual(want, have):
		return noDifference
	case reflect.DeepEqual(withoutConstraints(want), withoutConstraints(have)):
		return constraintsAlone
	}
	return different
}

// withoutConstraints returns the spec without constraints. The result is the same for no placement and an empty one.
func withoutConstraints(spec swarm.TaskSpec) swarm.TaskSpec {
	var p swarm.Placement
	if spec.Placement != nil {
		p = *spec.Placement
	}
	p.Constraints = nil
	spec.Placement = &p
	return spec
}

// samePorts reports whether the ports that a task was given match those that the service asks for.
func samePorts(want *swarm.EndpointSpec, have []swarm.PortConfig) bool {
	var requested []swarm.PortConfig
	if want != nil {
		requested = want.Ports
	}
	if len(requested) != len(have) {
		return false
	}
	left := make([]swarm.PortConfig, 0, len(have))
	for _, p := range have {
		left = append(left, api.WithPortDefaults(p))
	}
	// Ports with a fixed number come first, so that an open port does not match one that a fixed port needs.
	requested = slices.Clone(requested)
	slices.SortStableFunc(requested, func(a, b swarm.PortConfig) int { return fixed(b) - fixed(a) })
	for _, p := range requested {
		p = api.WithPortDefaults(p)
		i := slices.IndexFunc(left, func(q swarm.PortConfig) bool {
			if p.PublishedPort == 0 {
				q.PublishedPort = 0
			}
			return p == q
		})
		if i < 0 {
			return false
		}
		left = slices.Delete(left, i, i+1)
	}
	return true
}

func fixed(p swarm.PortConfig) int {
	if p.PublishedPort != 0 {
		return 1
	}
	return 0
}
