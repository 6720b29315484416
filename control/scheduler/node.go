package scheduler

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// version identifies a version of a service's spec.
type version struct {
	serviceID string
	spec      swarm.Version
}

// node is a node with its load.
type node struct {
	*api.Node
	// diskFull is set while the node reports a nearly full disk.
	diskFull bool
	// known counts the tasks on the node, including ended ones.
	known int
	// had counts the same tasks by service.
	had map[string]int
	// total and services count tasks that are meant to run and have not ended, without outgoing ones (see slots).
	total    int
	services map[string]int
	// superseded counts, by service, the tasks in services that a start-first update is replacing. It may be nil.
	superseded map[string]int
	// reserved is the sum of the reservations of all tasks that have not ended.
	reserved swarm.Resources
	// generic counts the generic resources that those tasks were given.
	generic map[genericClaim]int64
	ports   map[api.PortKey]int
	// lastPort is the host port that was chosen last for a spec that left it open.
	lastPort uint32
	// failures holds, by version and task id, when tasks failed on this node.
	failures map[version]map[string]time.Time
	// deletedFailures holds the times of the last failures whose tasks are deleted, oldest first. A new leader does not
	// have them.
	deletedFailures map[version][]time.Time
}

func newNode() *node {
	return &node{
		services: map[string]int{}, generic: map[genericClaim]int64{}, ports: map[api.PortKey]int{},
		had: map[string]int{}, failures: map[version]map[string]time.Time{},
	}
}

func (n *node) add(t *api.Task)    { n.count(t, 1) }
func (n *node) remove(t *api.Task) { n.count(t, -1) }

// count adds the task to the node's load, or removes it if sign is -1.
func (n *node) count(t *api.Task, sign int) {
	n.known += sign
	if n.had[t.ServiceID] += sign; n.had[t.ServiceID] == 0 {
		delete(n.had, t.ServiceID)
	}
	if !t.Alive() {
		n.fail(t, sign)
		return
	}
	if t.ShouldRun() {
		n.spread(t, sign)
	}
	n.occupy(t, sign)
}

// spread counts the task where tasks are spread evenly over the nodes.
func (n *node) spread(t *api.Task, sign int) {
	n.total += sign
	if n.services[t.ServiceID] += sign; n.services[t.ServiceID] == 0 {
		delete(n.services, t.ServiceID)
	}
}

// lasting returns how many tasks of the service remain on the node after the replacements that have begun.
func (n *node) lasting(serviceID string) int { return n.services[serviceID] - n.superseded[serviceID] }

// occupy counts what no other task can have: reserved resources and host ports.
func (n *node) occupy(t *api.Task, sign int) {
	r := reservations(&t.Spec)
	n.reserved.NanoCPUs += int64(sign) * r.NanoCPUs
	n.reserved.MemoryBytes += int64(sign) * r.MemoryBytes
	n.countGeneric(t.GenericResources, int64(sign))
	for _, p := range hostPorts(t.Ports) {
		if n.ports[p] += sign; n.ports[p] == 0 {
			delete(n.ports, p)
		}
	}
}

func reservations(spec *swarm.TaskSpec) swarm.Resources {
	if spec.Resources == nil || spec.Resources.Reservations == nil {
		return swarm.Resources{}
	}
	return *spec.Resources.Reservations
}

// hostPorts returns the fixed ports that a task publishes on its node (host mode).
func hostPorts(ports []swarm.PortConfig) []api.PortKey {
	var fixed []api.PortKey
	for _, p := range ports {
		if api.InHostMode(p) && p.PublishedPort != 0 {
			fixed = append(fixed, api.PortKeyOf(p))
		}
	}
	return fixed
}
