package overview

import (
	"fmt"
	"slices"
	"strings"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/scheduler/constraint"
)

// unplaced reports tasks that the scheduler has refused. Its sentence counts the nodes that each filter rejects; the
// problem adds what the task asks for.
func (c *serviceCheck) unplaced(q queue) {
	if q.count == 0 || c.awaitsVolume(q) {
		return
	}
	t := q.first
	p := Problem{Severity: Error, Kind: KindUnplaced, Since: q.since, Remedy: c.undo(t),
		Title: c.some(q.count, "cannot be scheduled on any node", "cannot be scheduled on any node")}
	c.ReadsNodes = true
	nodes := c.view.Nodes()
	if c.s.PerNode() {
		p.Title = c.some(q.count, "cannot be scheduled on its node", "cannot be scheduled on their nodes")
		p.NodeID, nodes = t.NodeID, []*api.Node{c.view.Node(t.NodeID)}
	}
	allowed, why := satisfying(nodes, orchestrate.Constraints(&t.Spec))
	usable := slices.DeleteFunc(slices.Clone(allowed), func(n *api.Node) bool { return !orchestrate.Available(n) })
	switch {
	case why != "":
		p.Advice = constraintAdvice
	case len(usable) == 0 && len(allowed) > 0:
		why = unavailable(&p, allowed)
	default:
		why, p.Advice = lacks(t, usable)
	}
	p.Reason = strings.TrimPrefix(why+"; "+t.Status.Err, "; ")
	c.add("", p)
}

const constraintAdvice = "Change the service's constraints, or make a node satisfy them. To label a node, run docker " +
	"node update --label-add KEY=VALUE NODE."

// nowhere reports a global service whose constraints exclude every node. It has no task that could say so.
func (c *serviceCheck) nowhere() {
	if c.s.Spec.Mode.Global == nil || slices.ContainsFunc(c.tasks, (*api.Task).ShouldRun) {
		return
	}
	c.ReadsNodes = true
	if _, why := satisfying(c.view.Nodes(), orchestrate.Constraints(&c.s.Spec.TaskTemplate)); why != "" {
		c.add("", Problem{Severity: Notice, Kind: KindUnplaced, Since: c.s.UpdatedAt,
			Title: c.name + " is not running on any node", Reason: why, Advice: constraintAdvice})
	}
}

// satisfying returns the nodes that satisfy all constraints. If there is none, why names the constraint to blame.
func satisfying(nodes []*api.Node, constraints []string) (allowed []*api.Node, why string) {
	matching := func(expressions ...string) []*api.Node {
		parsed, err := constraint.Parse(expressions)
		return slices.DeleteFunc(slices.Clone(nodes), func(n *api.Node) bool {
			return err != nil || n == nil || !constraint.Match(parsed, n)
		})
	}
	if allowed = matching(constraints...); len(allowed) > 0 || len(constraints) == 0 {
		return allowed, ""
	}
	for _, one := range constraints {
		if len(matching(one)) == 0 {
			return nil, "no node satisfies the constraint " + one
		}
	}
	return nil, "no node satisfies all of these constraints: " + strings.Join(constraints, ", ")
}

// unavailable completes the problem of a task whose constraints allow only nodes that take no tasks, and says why.
func unavailable(p *Problem, allowed []*api.Node) (why string) {
	n := allowed[0]
	ready := func(n *api.Node) bool { return n.Status.State == swarm.NodeStateReady }
	if i := slices.IndexFunc(allowed, ready); i >= 0 {
		n = allowed[i]
	}
	name, state := n.Description.Hostname, string(n.Status.State)
	p.NodeID, p.Advice = n.ID, "The task starts automatically when "+name+" is ready and active again."
	switch {
	case ready(n):
		state = "set to " + string(n.Spec.Availability)
		p.Remedy, p.Advice = Activate, "Allow tasks on that node: docker node update --availability active "+n.ID
	case orchestrate.Down(n) && !orchestrate.Drained(n):
		p.Severity = Notice // the node's own problem is the error
	}
	return "no eligible node is available: " + name + " is " + state
}

// filterAdvice has advice for words in the scheduler's sentence; the first that fits counts.
var filterAdvice = [][2]string{
	{"host-mode port", "Only one task per node can use a host-mode port. Run fewer replicas, add a node, or publish " +
		"the port through the routing mesh."},
	{"max replicas", "Increase --replicas-max-per-node, run fewer replicas, or add a node."},
	{"insufficient resources", "Reduce the reservations, stop other services, or add a node."},
	{"missing plugin", "Install the volume plugin on a node."},
	{"unsupported platform", "Use an image that is built for the nodes' platform."},
	{"too old", "Upgrade Shoal on the nodes."},
	{"requested volumes", "Run docker volume ls --cluster to see the state of the volumes."},
	{"", "Change the service's requirements, or add a node that meets them."},
}

// lacks says what the task reserves against what the usable nodes have, if that is why it is refused, and what helps.
func lacks(t *api.Task, usable []*api.Node) (why, advice string) {
	i := slices.IndexFunc(filterAdvice, func(a [2]string) bool { return strings.Contains(t.Status.Err, a[0]) })
	advice = filterAdvice[i][1]
	r := t.Spec.Resources
	if !strings.Contains(t.Status.Err, "insufficient resources") || r == nil || r.Reservations == nil {
		return "", advice
	}
	var most swarm.Resources
	want, fits := *r.Reservations, false
	for _, n := range usable {
		has := n.Description.Resources
		most.NanoCPUs, most.MemoryBytes = max(most.NanoCPUs, has.NanoCPUs), max(most.MemoryBytes, has.MemoryBytes)
		fits = fits || has.NanoCPUs >= want.NanoCPUs && has.MemoryBytes >= want.MemoryBytes
	}
	if len(want.GenericResources) > 0 && fits {
		return "the service reserves generic resources", advice
	}
	why = "each task reserves " + amount(want, want) + ", and the eligible nodes have at most " + amount(most, want)
	if !fits {
		return why, "Reduce the reservations, or add a larger node."
	}
	return why + ", but other tasks have already reserved too much of that", advice
}

// amount describes those resources of r that want has some of.
func amount(r, want swarm.Resources) string {
	var parts []string
	if want.NanoCPUs > 0 {
		parts = append(parts, fmt.Sprintf("%g CPUs", float64(r.NanoCPUs)/1e9))
	}
	if want.MemoryBytes > 0 {
		parts = append(parts, units.BytesSize(float64(r.MemoryBytes))+" of memory")
	}
	return strings.Join(parts, " and ")
}
