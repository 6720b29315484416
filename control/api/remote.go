package api

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

// CheckRemote returns a Forbidden error if labels.Remote, on the node or on the service, forbids other nodes to read
// the output of the service's containers on that node and to act on them. The node's own settings count too (labels in
// daemon.json). s is nil for a standalone container.
func CheckRemote(n *Node, s *Service) error {
	if off(n.Spec.Labels) || off(n.Description.Engine.Labels) {
		return Errorf(Forbidden, "node %s has the label %s=off: run the command on that node",
			n.Description.Hostname, labels.Remote)
	}
	if s != nil && off(s.Spec.Labels) {
		return Errorf(Forbidden, "service %s has the label %s=off: run the command on the task's node",
			s.Spec.Name, labels.Remote)
	}
	return nil
}

func off(set map[string]string) bool { return labels.Value(set, labels.Remote) == labels.Off }

// CheckUp returns an Unavailable error if the managers have declared the node down. n may be nil.
func CheckUp(n *Node) error {
	if n == nil || n.Status.State != swarm.NodeStateDown {
		return nil
	}
	return NodeDown(n.Description.Hostname)
}

// NodeDown returns the error for a request that only a node that is down could serve.
func NodeDown(hostname string) error {
	return NodeDownError{Errorf(Unavailable,
		"node %s is down: use docker service ps to see where the service's tasks run now", hostname)}
}

// NodeDownError is the result of NodeDown. Its HTTP response has the header NodeDownHeader.
type NodeDownError struct{ Err error }

// NodeDownHeader lets clients recognize a NodeDownError without reading its message.
const NodeDownHeader = "Shoal-Node-Down"

func (e NodeDownError) Error() string { return e.Err.Error() }
func (e NodeDownError) Unwrap() error { return e.Err }
