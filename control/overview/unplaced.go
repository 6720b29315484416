package overview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/problem"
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
	p := Problem{Code: problem.Unschedulable, Since: q.since, Remedy: c.undo(t)}
	c.ReadsNodes = true
	nodes, args := c.view.Nodes(), c.some(q.count)
	args["nodes"] = "any node"
	if c.s.PerNode() {
		args["nodes"] = args.Expand("{its node|their nodes}")
		p.NodeID, nodes = t.NodeID, []*api.Node{c.view.Node(t.NodeID)}
	}
	allowed, why := satisfying(nodes, orchestrate.Constraints(&t.Spec))
	usable := slices.DeleteFunc(slices.Clone(allowed), func(n *api.Node) bool { return !orchestrate.Available(n) })
	switch {
	case why != "":
		p.Cause = problem.CauseConstraints
	case len(usable) == 0 && len(allowed) > 0:
		why = unavailable(&p, allowed)
	default:
		why, p.Cause = lacks(t, usable)
	}
	p.Reason = t.Status.Err
	if why != "" {
		p.Reason = why + "; " + p.Reason
	}
	c.add("", p, args)
}

// nowhere reports a global service whose constraints exclude every node. It has no task that could say so.
func (c *serviceCheck) nowhere() {
	if c.s.Spec.Mode.Global == nil || slices.ContainsFunc(c.tasks, (*api.Task).ShouldRun) {
		return
	}
	c.ReadsNodes = true
	if _, why := satisfying(c.view.Nodes(), orchestrate.Constraints(&c.s.Spec.TaskTemplate)); why != "" {
		p := Problem{Code: problem.RunsNowhere, Cause: problem.CauseConstraints, Since: c.s.UpdatedAt, Reason: why}
		c.add("", p, nil)
	}
}

// awaitingOnlyNode reports tasks that are not replaced, because no other node satisfies their constraints.
func (c *serviceCheck) awaitingOnlyNode() {
	if len(orchestrate.Constraints(&c.s.Spec.TaskTemplate)) == 0 {
		return
	}
	c.ReadsNodes = true
	waiting := slices.DeleteFunc(slices.Clone(c.tasks), func(t *api.Task) bool {
		return !orchestrate.AwaitsOnlyNode(c.view, c.s, t) || orchestrate.AwaitsVolumeNode(c.view, c.s, t)
	})
	if len(waiting) > 0 {
		n := c.view.Node(waiting[0].NodeID)
		c.add("/node", Problem{Code: problem.OnlyNodeDown, Since: n.DownSince, NodeID: n.ID,
			Reason: orchestrate.FailoverNote(c.now, c.view, c.s, waiting[0])}, c.some(len(waiting)))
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
	p.NodeID, p.Cause = n.ID, problem.CauseNodeNotReady
	switch {
	case ready(n):
		state = "set to " + string(n.Spec.Availability)
		p.Code, p.Cause, p.Remedy = problem.NodeInactive, "", Activate
	case orchestrate.Down(n) && !orchestrate.Drained(n):
		p.Code = problem.AwaitingNode // the node's own problem is the error
	}
	return "no eligible node is available: " + name + " is " + state
}

// lacks returns why the scheduler rejects the task. If resources are the cause, why compares the task's reservations
// with the resources of the usable nodes.
func lacks(t *api.Task, usable []*api.Node) (why string, cause api.ProblemCode) {
	cause = cmp.Or(causeOf(t), problem.CauseRequirements)
	r := t.Spec.Resources
	if cause != problem.CauseResources || r == nil || r.Reservations == nil {
		return "", cause
	}
	var most swarm.Resources
	want, fits := *r.Reservations, false
	for _, n := range usable {
		has := n.Description.Resources
		most.NanoCPUs, most.MemoryBytes = max(most.NanoCPUs, has.NanoCPUs), max(most.MemoryBytes, has.MemoryBytes)
		fits = fits || has.NanoCPUs >= want.NanoCPUs && has.MemoryBytes >= want.MemoryBytes
	}
	if len(want.GenericResources) > 0 && fits {
		return "the service reserves generic resources", cause
	}
	why = "each task reserves " + amount(want, want) + ", and the eligible nodes have at most " + amount(most, want)
	if !fits {
		return why, problem.CauseTooLarge
	}
	return why + ", but other tasks have already reserved too much of that", cause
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
