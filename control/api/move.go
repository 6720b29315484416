package api

import (
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

// MoveVersion is the ProtocolVersion since which tasks have a Move.
const MoveVersion = 3

// Move is set on a task that starts beside a running one of the same slot, in order to take its place on another node.
type Move struct {
	// Replaces is the id of the task that stops once this one runs.
	Replaces string `json:",omitempty"`
	// Reason says why, for users.
	Reason string `json:",omitempty"`
}

// Observed is what a node has found out about a task, beside its status. No field that is true becomes false again.
type Observed struct {
	// ImageHasNoVolume is set if the task's image declares no volume. The managers do not see images.
	ImageHasNoVolume bool `json:",omitempty"`
	// Called is set once a client has tried to connect to a standby task.
	Called bool `json:",omitempty"`
	// NodeFailure is set if the task failed because of its node, for example in a reboot or while containerd was down.
	// Such a failure does not count against the service.
	NodeFailure bool `json:",omitempty"`
	// FilesReplaced is set if the task's project files replaced files that the application had changed.
	FilesReplaced bool `json:",omitempty"`
	// FilesKept is set if the node kept such files instead, because no user had confirmed their loss.
	FilesKept bool `json:",omitempty"`
}

// With returns what either of two reports has observed.
func (o Observed) With(p Observed) Observed {
	return Observed{o.ImageHasNoVolume || p.ImageHasNoVolume, o.Called || p.Called, o.NodeFailure || p.NodeFailure,
		o.FilesReplaced || p.FilesReplaced, o.FilesKept || p.FilesKept}
}

// StartsFirst reports whether two tasks of a slot may run at a time while one moves. Unless labels.Move decides, they
// may if the tasks have neither data nor ports on their nodes. The order of updates has no say: Docker stores
// stop-first for every service whose user has not chosen.
func (s *Service) StartsFirst() bool {
	if order := labels.Value(s.Spec.Labels, labels.Move); labels.Check(labels.Service, labels.Move, order) == nil {
		return order == string(swarm.UpdateOrderStartFirst)
	}
	return !WritesMounts(&s.Spec.TaskTemplate) && !UsesHostPorts(&s.Spec)
}

// WritesMounts reports whether tasks may write to a volume or a bind mount. A cluster volume counts even if it is
// read-only, since only one node at a time may be able to mount it.
func WritesMounts(spec *swarm.TaskSpec) bool {
	return spec.ContainerSpec != nil && slices.ContainsFunc(spec.ContainerSpec.Mounts, func(m mount.Mount) bool {
		return m.Type == mount.TypeCluster || m.Type != mount.TypeTmpfs && !m.ReadOnly
	})
}

// UsesHostPorts reports whether clients reach the tasks at their own nodes only: in host mode or on the host's network.
func UsesHostPorts(spec *swarm.ServiceSpec) bool {
	return OnHostNetwork(&spec.TaskTemplate) ||
		spec.EndpointSpec != nil && slices.ContainsFunc(spec.EndpointSpec.Ports, InHostMode)
}

// DrainsNow reports whether the node has labels.Drain.
func (n *Node) DrainsNow() bool {
	return labels.Value(n.Spec.Labels, labels.Drain) == labels.DrainNow
}
