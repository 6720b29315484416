package overview

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
)

// notListening reports the running tasks that accept no connection on a published port.
func (c *serviceCheck) notListening() {
	var first *api.Task
	count := 0
	for _, slot := range c.slots {
		if t := slot.Running(); t != nil && strings.HasPrefix(t.Status.Message, api.NotListeningMessage) {
			if count++; first == nil {
				first = t
			}
		}
	}
	if first == nil {
		return
	}
	if c.s.ServesHTTP() && len(c.s.Endpoint.Ports) == 0 {
		c.notListeningForHTTP(count, first)
		return
	}
	c.add("/listen", Problem{
		Severity: Error, Kind: KindUnreachable, Since: first.Status.Timestamp, TaskID: first.ID, Remedy: c.undo(first),
		Title:  c.some(count, "is not listening on its published port", "are not listening on their published port"),
		Reason: first.Status.Message,
		Advice: "Check the target port in --publish or ports. The application must listen on all addresses, not only " +
			"on 127.0.0.1.",
	})
}

// unpublished reports the first port of the service that no node publishes.
func (c *serviceCheck) unpublished() {
	if len(c.s.Endpoint.Ports) == 0 {
		return
	}
	c.ReadsNodes = true
	all := slices.DeleteFunc(c.view.Nodes(), orchestrate.Down)
	withTask := slices.DeleteFunc(slices.Clone(all), func(n *api.Node) bool {
		return !slices.ContainsFunc(n.Capabilities.Messages, api.IsUnpublishedMessage) || !c.runsOn(n.ID)
	})
	for _, p := range c.s.Endpoint.Ports {
		nodes := all
		if api.InHostMode(p) {
			if nodes = withTask; !c.runsOnlyOn(nodes) {
				continue
			}
		}
		if message := messageOfAll(nodes, c.name, api.WithPortDefaults(p)); message != "" {
			c.add("/port", c.unpublishedProblem(api.WithPortDefaults(p), message))
			return
		}
	}
}

func (c *serviceCheck) runsOn(nodeID string) bool {
	return slices.ContainsFunc(c.tasks, func(t *api.Task) bool { return t.NodeID == nodeID && runs(t) })
}

func (c *serviceCheck) runsOnlyOn(nodes []*api.Node) bool {
	return !slices.ContainsFunc(c.tasks, func(t *api.Task) bool {
		return runs(t) && !slices.ContainsFunc(nodes, func(n *api.Node) bool { return n.ID == t.NodeID })
	})
}

func runs(t *api.Task) bool { return t.ShouldRun() && t.Status.State == swarm.TaskStateRunning }

// messageOfAll returns one node's message about a port if every node has such a message, and "" otherwise.
func messageOfAll(nodes []*api.Node, service string, p swarm.PortConfig) (message string) {
	prefix := api.UnpublishedPrefix(p.PublishedPort, string(p.Protocol), service)
	for _, n := range nodes {
		i := slices.IndexFunc(n.Capabilities.Messages, func(m string) bool { return strings.HasPrefix(m, prefix) })
		if i < 0 {
			return ""
		}
		if message == "" || api.IsNoAddressMessage(message) {
			message = n.Capabilities.Messages[i]
		}
	}
	return message
}

// unpublishedProblem does not repeat the node's message. Deployers see the problem, and the message names a process.
func (c *serviceCheck) unpublishedProblem(p swarm.PortConfig, message string) Problem {
	problem := Problem{
		Severity: Error, Kind: KindUnreachable, Since: c.s.UpdatedAt,
		Title:  fmt.Sprintf("Port %d/%s of %s is not published on any node", p.PublishedPort, p.Protocol, c.name),
		Reason: "another process or container uses the port",
		Advice: "Publish another port, or stop that process. Run netctl node ls to see which process it is.",
	}
	if api.IsNoAddressMessage(message) {
		problem.Reason = "no node has an address or interface that matches the label " + labels.Publish
		problem.Advice = "Correct the label, or the address under ports in the stack file. Run ip address on a node " +
			"to list its interfaces. The name of a floating address starts with @."
	}
	return problem
}
