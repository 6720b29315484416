package netview

import (
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/dataplane/netpolicy"
	"shoal/node/plan"
	"shoal/overlay/endpoint"
)

// origin is the sender of a packet.
type origin struct {
	// node is the id of the sender's node, or of the entry node for a client outside the cluster.
	node string
	// task is set only on the sender's own node.
	task *plan.Local
	// policy is the network policy of task.
	policy netpolicy.Task
	// name is the task's name, "" for a node or an outside client.
	name    string
	outside bool
	addr    netip.Addr // of an outside client, invalid if it can be any
}

// notes explains that a task on the host's network shares its node's packets and names.
func (o origin) notes() []string {
	if o.name == "" || o.task != nil {
		return nil
	}
	return []string{
		o.name + " has no network namespace of its own: it uses its node's network and DNS configuration"}
}

// idMin is the minimum length of an id prefix that identifies a task.
const idMin = 4

// origin parses the sender: a task, "host", a node, "outside" or an outside address.
func (s *Sources) origin(q url.Values) (origin, error) {
	from := q.Get("from")
	if a, err := netip.ParseAddr(from); err == nil || from == "outside" {
		o := origin{outside: true, addr: a}
		o.node, err = s.entry(q)
		return o, err
	}
	if from == "host" || from == s.NodeID {
		return origin{node: s.NodeID}, nil
	}
	if o, ok := s.localTask(from); ok {
		return o, nil
	}
	if id, err := s.nodeID(from); err == nil {
		return origin{node: id}, nil
	}
	return s.remoteTask(from)
}

// whyOtherNode explains why another node has to answer.
func (s *Sources) whyOtherNode(o origin, from string) string {
	node := s.node(o.node)
	switch {
	case o.outside:
		return from + " enters through node " + node
	case o.name == "":
		return node + " is another node"
	}
	return from + " is on node " + node
}

// entry returns the node that an outside client reaches: the requested one, else the one with the destination
// address, else this node.
func (s *Sources) entry(q url.Values) (string, error) {
	if name := q.Get("entry"); name != "" {
		return s.nodeID(name)
	}
	host, _ := splitPort(q.Get("to"))
	if id, err := s.nodeID(host); err == nil {
		return id, nil
	}
	to, err := netip.ParseAddr(host)
	if err != nil {
		return s.NodeID, nil
	}
	for id, n := range s.Nodes {
		if n.DataPathAddr == to || n.Status.Addr == to.String() {
			return id, nil
		}
	}
	return s.NodeID, nil
}

func (s *Sources) localTask(from string) (origin, bool) {
	view := s.View()
	for _, l := range s.Syncer.Locals() {
		r, _ := view.Record(s.NodeID, l.Task.ID)
		if identifies(from, plan.TaskName(l.Task), l.Task.ID, r.Value.ContainerID) {
			return origin{node: s.NodeID, task: &l, name: plan.TaskName(l.Task)}, true
		}
	}
	return origin{}, false
}

// identifies reports whether from identifies the task: by its name, with or without its id, or by a prefix of its id or
// its container's.
func identifies(from, name, id, container string) bool {
	if from == name || from == name+"."+id {
		return true
	}
	return len(from) >= idMin && (strings.HasPrefix(id, from) || strings.HasPrefix(container, from))
}

// remoteTask finds a task of another node in the endpoint table.
func (s *Sources) remoteTask(from string) (origin, error) {
	var tasks []string
	for _, r := range s.View().All() {
		if r.Key == endpoint.NodeKey {
			continue
		}
		if identifies(from, r.Value.TaskName, r.Key, r.Value.ContainerID) {
			return origin{node: r.Owner, name: r.Value.TaskName}, nil
		}
		if r.Value.ServiceName == from {
			tasks = append(tasks, r.Value.TaskName+" on "+s.node(r.Owner))
		}
	}
	slices.Sort(tasks)
	if len(tasks) > 0 {
		return origin{}, api.Errorf(api.Invalid, "%s is a service: specify one of its tasks: %s", from,
			strings.Join(tasks, ", "))
	}
	return origin{}, api.Errorf(
		api.NotFound,
		"no such task, container or node %q: use a task name (web.3) or ID, a node name, \"host\", "+
			"\"outside\", or an external IP address",
		from,
	)
}

// splitPort splits a destination such as "web:80", "10.0.0.1:80" or "[fd00::1]:80". port is "" if there is none.
func splitPort(to string) (host, port string) {
	if _, err := netip.ParseAddr(strings.Trim(to, "[]")); err == nil {
		return strings.Trim(to, "[]"), ""
	}
	host, port, found := strings.CutLast(to, ":")
	if !found {
		return to, ""
	}
	return strings.Trim(host, "[]"), port
}
