package api

import (
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// Assignment is a message that a manager streams to a node: first the node's whole set of objects (Full), then
// differences. The set holds the node's tasks, the networks they use, the services that the node must be able to
// reach (those on its networks and those with a port in the routing mesh) and the services of its own tasks, without
// task templates, every node of the cluster, and the cluster with gossip keys but without CA key and join tokens.
type Assignment struct {
	// Full tells the node to drop every object that is not in Ops.
	Full bool `json:",omitempty"`
	// Revision is the index of the store's state that the assignment brings the node to.
	Revision uint64
	Ops      []Op
	// Sums has for each of Ops the sum of its object, 0 for a deletion. Kept lists the buckets whose objects a Full
	// assignment leaves out, because the node has them. Both are for nodes that send SessionRequest.Has.
	Sums []uint64 `json:",omitempty"`
	Kept []byte   `json:",omitempty"`
	// More is set if the next message continues this one: the node applies them together. Only nodes that asked for
	// pieces get them, see SessionRequest.
	More bool `json:",omitempty"`
	// Confirm asks the node to report its AppliedRevision as soon as it has applied this revision.
	Confirm bool `json:",omitempty"`
	// Heartbeat is the interval at which the node must report. After three missed heartbeats it is declared down.
	// It is set in the first assignment of a session, and when it changes.
	Heartbeat time.Duration `json:",omitempty"`
	// Disk is sent only to nodes that describe their disk in the SessionRequest.
	Disk *DiskOrder `json:",omitempty"`
}

// SessionRequest is the body of a node's request for its assignments. Nodes of protocol version 1 send none.
type SessionRequest struct {
	// Pieces is set if the node can put together an assignment that comes in several messages.
	Pieces bool `json:",omitempty"`
	// Has says what the node has from earlier sessions: for each bucket of objects, the total of their sums. A leader
	// that does not know the field sends everything.
	Has []uint64 `json:",omitempty"`
	Machine
}

// Report is a node's heartbeat to the managers, with everything that has changed on the node.
type Report struct {
	NodeID string
	// Sent is when the node sent the report, by its own clock. The leader computes the offset to its own clock from
	// it. Nodes of protocol version 1 do not send it.
	Sent time.Time `json:"Sent,omitzero"`
	// Node is set on the first report of a session and when it changed.
	Node *NodeReport `json:",omitempty"`
	// Tasks holds the newest status of each task that changed.
	Tasks []TaskReport `json:",omitempty"`
	// Usage is the node's last sample of the services that scale by their load.
	Usage []Usage `json:",omitempty"`
	// DiskCounter is the node's Disk.Counter.
	DiskCounter uint64 `json:",omitempty"`
	AppliedRevision
}

// NodeReport is how a node describes itself.
type NodeReport struct {
	Description swarm.NodeDescription
	// Addr is the advertised address, DataPathAddr the VTEP's, RaftAddr
	// host:port of the control listener (managers only).
	Addr, DataPathAddr, RaftAddr string
	// Message describes what is wrong with the node; "" if nothing is.
	Message string `json:",omitempty"`
	ReportedState
}

// ReportedState is what managers store of a node as it has reported it, beside what Docker has fields for.
type ReportedState struct {
	// Capabilities describes what the node's kernel supports.
	Capabilities Capabilities `json:"Capabilities,omitzero"`
	// Encryption holds the node's public keys for encrypted networks.
	Encryption Encryption `json:"Tunnel,omitzero"`
	// TunnelIdentity describes the node as a peer of tunnel nodes.
	TunnelIdentity TunnelIdentity `json:"TunnelIdentity,omitzero"`
	// GossipStep is the last step of the cluster's GossipKeyRotation that the node has applied.
	GossipStep uint64 `json:",omitempty"`
	// EndpointKey is the public key (Ed25519) that verifies the node's signatures of its endpoint records; nodes of
	// version 1 have none.
	EndpointKey []byte `json:",omitempty"`
	// VolumeResults are the outcomes of the calls to storage drivers that the managers want, see ClusterVolume.CallsOn.
	VolumeResults []VolumeResult `json:",omitempty"`
	// Busy is set while the machine uses nearly all of its processors or its memory, for tasks or anything else.
	Busy bool `json:",omitempty"`
	// Volumes is nil if the node is too old to report its volumes.
	Volumes *VolumeInventory `json:",omitempty"`
	// VolumeMoveResults contains the node's results for the current phases of its moves.
	VolumeMoveResults []VolumeMoveResult `json:",omitempty"`
	// Standbys describes the standby copies that the node keeps, sorted by ID.
	Standbys []StandbyReport `json:",omitempty"`
	// OutdatedVolumes contains the number of the last round of each volume that is below a VolumeStandby.RoundOf.
	OutdatedVolumes map[string]uint64 `json:",omitempty"`
	// Addresses contains the node's role for each floating address. The elections do not depend on it.
	Addresses []AddressStatus `json:",omitempty"`
	// ContainerFailures lists the node's failing standalone containers.
	ContainerFailures ContainerFailures `json:"ContainerFailures,omitzero"`
	// DevicePaths lists the devices below /dev, and the links to them.
	DevicePaths []string `json:",omitempty"`
	// LAN lists the possible parents of macvlan and ipvlan networks.
	LAN LANReport `json:"LAN,omitzero"`
	// DNSServers lists the host's upstream DNS servers, for the tasks whose outbound gateway is this node.
	DNSServers []netip.Addr `json:",omitempty"`
	// Paths describes the WatchedPaths of all services and the node's bound paths, including those that do not exist.
	Paths map[string]PathState `json:",omitempty"`
}

// TaskReport is the status of one task.
type TaskReport struct {
	TaskID   string
	Status   swarm.TaskStatus
	Cause    ProblemCode `json:",omitempty"`
	Observed Observed    `json:"Observed,omitzero"`
}

// AttachRequest asks the leader to attach a standalone container, one that belongs to no service, to networks.
// The leader reads from the certificate of the request which node runs the container.
type AttachRequest struct {
	// TaskID is the id of the task to create for the container. If the task exists, the leader sets its networks, so
	// repeating a request changes nothing. If TaskID is "", the leader only checks the networks and returns them.
	TaskID string `json:",omitempty"`
	// ContainerID and Name are the container's id and name.
	ContainerID string `json:",omitempty"`
	Name        string `json:",omitempty"`
	// Networks lists the networks by id or name, with the container's aliases on each.
	Networks []swarm.NetworkAttachmentConfig
	// StaticAddrs holds the addresses of --ip and --ip6, by the Target of the network.
	StaticAddrs map[string][]netip.Addr `json:",omitempty"`
}

// AttachReply lists the requested networks, in the order of the request.
type AttachReply struct {
	Networks []AttachedNetwork
	// Version is the protocol version that all managers support. A leader older than AttachVersion sends none.
	Version int `json:",omitempty"`
}

// AttachVersion is the ProtocolVersion since which managers assign static addresses and change the networks of a
// running container. An older leader ignores both parts of a request.
const AttachVersion = 4

// Attach is the state of the latest AttachRequest for the task of a standalone container.
type Attach struct {
	// StaticAddrs holds the requested addresses by network ID.
	StaticAddrs map[string][]netip.Addr `json:",omitempty"`
	// Err is the reason why the allocator could not change the networks of a task that already had addresses. The
	// task's status cannot hold it, because the node writes the status.
	Err string `json:",omitempty"`
}

// HasRequestedNetworks reports whether a standalone container's task is attached to exactly the networks of its spec.
func (t *Task) HasRequestedNetworks() bool {
	return slices.EqualFunc(t.Spec.Networks, t.NetworksAttachments,
		func(n swarm.NetworkAttachmentConfig, at swarm.NetworkAttachment) bool {
			return n.Target == at.Network.ID
		})
}

// AttachedNetwork is a network that the container may be attached to.
type AttachedNetwork struct{ ID, Name string }

// DetachRequest asks the leader to remove the task that an AttachRequest created.
type DetachRequest struct{ TaskID string }

// Standalone reports whether the task stands for a container that belongs to no service: somebody started it by hand
// on the task's node, on an attachable network.
func (t *Task) Standalone() bool {
	return t.Spec.Runtime == swarm.RuntimeNetworkAttachment
}

func whole(o Object) Object { return o }

func clusterForNodes(o Object) Object {
	out := *o.(*Cluster)
	out.CAKey, out.CARotation.Key, out.CARotation.JoinTokens = nil, nil, swarm.JoinTokens{}
	out.UnlockKey, out.HTTP, out.Remote = nil, out.HTTP.WithoutKeys(), RemoteAccess{}
	out.JoinTokens = swarm.JoinTokens{}
	out.Spec.CAConfig.SigningCAKey = ""
	out.NextNodeNumber, out.Removals, out.RemovedNodes = 0, 0, nil
	return &out
}

func nodeForNodes(o Object) Object {
	n := o.(*Node)
	out := &Node{
		Number: n.Number, DataPathAddr: n.DataPathAddr, RaftAddr: n.RaftAddr, DownSince: n.DownSince,
		Survivors: n.Survivors, Kept: n.Kept, Tunneled: n.Tunneled, ReportedState: n.ReportedState,
	}
	out.Capabilities.Conditions, out.Capabilities.Messages = nil, nil                           // only shown to users
	out.Encryption.SendingEpoch, out.GossipStep, out.VolumeResults, out.Busy = 0, 0, nil, false // only used by managers
	out.Volumes, out.VolumeMoveResults, out.Standbys, out.Addresses = nil, nil, nil, nil
	out.ContainerFailures, out.DevicePaths, out.Paths, out.OutdatedVolumes = ContainerFailures{}, nil, nil, nil
	out.Capabilities.RemotePort, out.TunnelIdentity.Proof, out.LAN = 0, nil, LANReport{}
	out.ID, out.Meta = n.ID, n.Meta
	out.Spec = n.Spec
	out.Description.Hostname = n.Description.Hostname
	out.Description = WithVersion(out.Description, n.ProtocolVersion())
	out.Status.State, out.Status.Addr = n.Status.State, n.Status.Addr
	out.ManagerStatus = n.ManagerStatus
	return out
}

// taskForNodes leaves of a task that has ended for good only what tells the node whose output it keeps.
func taskForNodes(o Object) Object {
	t := o.(*Task)
	if t.Alive() || t.ShouldRun() || t.Standalone() {
		return t
	}
	out := &Task{ServiceName: t.ServiceName}
	out.ID, out.Meta, out.ServiceID, out.Slot, out.NodeID = t.ID, t.Meta, t.ServiceID, t.Slot, t.NodeID
	out.DesiredState, out.Status.State = t.DesiredState, t.Status.State
	return out
}

func serviceForNodes(o Object) Object {
	s := o.(*Service)
	out := &Service{SpecVersion: s.SpecVersion, ConfirmedArchives: s.ConfirmedArchives, Stopped: s.Stopped}
	out.ID, out.Meta = s.ID, s.Meta
	out.Spec.Annotations = s.Spec.Annotations
	out.Spec.Mode = s.Spec.Mode
	out.Spec.EndpointSpec = s.Spec.EndpointSpec
	out.Spec.TaskTemplate.Networks = s.Spec.TaskTemplate.Networks
	out.Spec.TaskTemplate.ContainerSpec = s.watchedMounts()
	out.Endpoint = s.Endpoint
	return out
}

// Capabilities describes what a node found its kernel to support, and what its self-tests found wrong. The managers
// use it to refuse what the node could not carry out. A node that has not reported yet (Known is false) is assumed to
// support every algorithm, but not encryption.
type Capabilities struct {
	// Kernel is the kernel's release, as uname prints it.
	Kernel string `json:",omitempty"`
	// Balancer is the name of the balancer in use. Algorithms lists the algorithms that it supports, as values of the
	// label shoal.lb.algorithm.
	Balancer   string   `json:",omitempty"`
	Algorithms []string `json:",omitempty"`
	// Encryption lists the ways in which the node can encrypt overlay networks,
	// the best first.
	Encryption []string `json:",omitempty"`
	// IPv6 is set if the kernel supports IPv6.
	IPv6 bool `json:",omitempty"`
	// Missing holds the reason for each thing that the node does not support. Its keys are "algorithm lc" (and so
	// on), "encryption", "ipv6", MissingBridgeFilter and MissingClientAddrs.
	Missing map[string]string `json:",omitempty"`
	// RemotePort is the port of RemoteAccess that the manager has tried to open. A condition reports a failure.
	RemotePort uint16 `json:",omitempty"`
	// Conditions are the problems that the node has detected on itself.
	Conditions []Condition `json:",omitempty"`
	// Messages repeats the conditions as text, for managers that do not support Conditions.
	Messages []string `json:",omitempty"`
}

// The keys in Capabilities.Missing for the features that network policy requires.
const (
	// MissingBridgeFilter means that the node cannot stop its tasks from spoofing addresses.
	MissingBridgeFilter = "bridge filter"
	// MissingClientAddrs means that the node cannot preserve the addresses of routing mesh clients.
	MissingClientAddrs = "client addresses"
)

// MissingAlgorithm returns the key of an algorithm in Missing.
func MissingAlgorithm(name string) string { return "algorithm " + name }

// Known reports whether the node has reported its balancer.
func (c Capabilities) Known() bool { return c.Balancer != "" }

// SupportsAlgorithm reports whether the node's balancer supports the algorithm, and if not, why. It returns true for a
// node that has not reported yet.
func (c Capabilities) SupportsAlgorithm(algorithm string) (can bool, why string) {
	if !c.Known() || slices.Contains(c.Algorithms, algorithm) {
		return true, ""
	}
	return false, c.Missing[MissingAlgorithm(algorithm)]
}

// TextRaftWrite starts the message of a manager that fails to append to its Raft log.
const TextRaftWrite = "failed to write the Raft log"

// TextNoLeader is the error in `docker info` while there is no leader.
const TextNoLeader = "the swarm has no leader: this is the last known state, and changes are not possible. Start the " +
	"managers that are down. If a majority is permanently lost, see `docker swarm init --force-new-cluster`"
