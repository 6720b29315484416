package api

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"math/big"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// Kind names a table of the cluster's state.
type Kind string

// The kinds whose types are in this file. Each other file with a type of object has its kind too, and Kinds describes
// them all.
const (
	KindCluster Kind = "cluster"
	KindNode    Kind = "node"
	KindService Kind = "service"
	KindTask    Kind = "task"
	KindNetwork Kind = "network"
)

// Object is anything that the replicated store holds. Objects from the store are shared, and callers must not change
// them: Copy first.
type Object interface {
	ObjectID() string
	ObjectKind() Kind
	// ObjectName is the name by which users look the object up, "" without one. It is unique within the kind unless
	// KindInfo.SharedNames is set.
	ObjectName() string
	// ObjectMeta points at the version and times, which only the state machine sets.
	ObjectMeta() *swarm.Meta
	// ObjectSpec points at what users specify, and at the version at which that last changed. Either is nil if the
	// object has no such field.
	ObjectSpec() (spec any, changed *swarm.Version)
}

// Cluster is the one object that describes the cluster itself. Its ID is the
// cluster's ID, its name is always "default".
type Cluster struct {
	swarm.Swarm
	// SpecVersion is the version at which Spec last changed.
	SpecVersion swarm.Version `json:",omitempty"`
	// CACert is the PEM certificate of the authority that issues the nodes' certificates. CAKey is its PEM key, which
	// never leaves the managers; it is empty if an external authority has it.
	CACert []byte `json:",omitempty"`
	CAKey  []byte `json:",omitempty"`
	// UnlockKey is the key that locks the managers' disks, 32 bytes; empty without autolock. It never leaves the
	// managers, except to a user who asks for it.
	UnlockKey []byte `json:"UnlockKey,omitempty"`
	// CARotation is the progress of a change of the authority.
	CARotation CARotation `json:"CARotation,omitzero"`
	// GossipPort is the TCP and UDP port of the gossip layer, 0 for the default; read it through Ports.
	GossipPort uint16 `json:",omitempty"`
	// GossipKeys are the symmetric keys of the gossip layer, 32 bytes each,
	// the primary first.
	GossipKeys [][]byte `json:",omitempty"`
	// GossipKeyRotation is the progress of a change of GossipKeys.
	GossipKeyRotation GossipKeyRotation `json:"GossipChange,omitzero"`
	// Removals counts the nodes that were removed. The state machine increments it in the transaction that removes a
	// node.
	Removals uint64 `json:",omitempty"`
	// RemovedNodes lists the most recently removed nodes, the newest last.
	RemovedNodes []RemovedNode `json:",omitempty"`
	// EncryptionKeys tells which keys of encrypted networks are valid; zero until the leader has begun the first epoch.
	EncryptionKeys KeyEpochs `json:"TunnelKeys,omitzero"`
	// NextNodeNumber is the lowest number that no node has ever had.
	NextNodeNumber uint32 `json:",omitempty"`
	// ClusterVersion is the protocol version that all members understand; read it through AgreedVersion.
	ClusterVersion ClusterVersion `json:"ClusterVersion,omitzero"`
	// HTTP configures the HTTP proxy. Its private keys never leave the managers.
	HTTP HTTPSettings `json:"HTTP,omitzero"`
	// Remote configures the TLS API. It never leaves the managers.
	Remote RemoteAccess `json:"Remote,omitzero"`
	// NodeTunnels configures the tunnels to nodes behind NAT. Read it through TunnelSettings.
	NodeTunnels TunnelSettings `json:"NodeTunnels,omitzero"`
}

// Node is a machine of the cluster.
type Node struct {
	swarm.Node
	// SpecVersion is the version at which Spec last changed.
	SpecVersion swarm.Version `json:",omitempty"`
	// Number is a small number that is unique in the cluster, 1 to NodeNumberMax. Addresses that every node needs one
	// of are derived from it. The number of a removed node is used again only if no other is left, and only once all
	// nodes have forgotten the removed node.
	Number uint32 `json:",omitempty"`
	// Tunneled is set for a tunnel node, which joined with --tunnel. It never changes.
	Tunneled bool `json:",omitempty"`
	// DataPathAddr is the VTEP address of the node.
	DataPathAddr netip.Addr `json:"DataPathAddr,omitzero"`
	// RaftAddr is host:port of the control listener of a manager.
	RaftAddr string `json:",omitempty"`
	// DownSince is when the leader declared the node down; zero unless it is down.
	DownSince time.Time `json:"DownSince,omitzero"`
	// Survivors contains the sorted IDs of the tasks that are assumed to be running although the node is down, because
	// its machine still responds. It excludes tasks that were replaced. It is empty unless the node is down.
	Survivors []string `json:",omitempty"`
	// Kept contains the sorted IDs of the tasks that wait for the node instead of being replaced. Other nodes keep the
	// connections to them, even if the machine does not respond. It is empty unless the node is down.
	Kept []string `json:",omitempty"`
	// DiskCounter is the highest Disk.Counter that the node has reported.
	DiskCounter uint64 `json:",omitempty"`
	ReportedState
}

// NodeNumberMax is the last number that a node can have.
const NodeNumberMax = 16382

// ProbeVNI is the VXLAN identifier with which nodes test the data path between them. It is the highest one there is,
// and no network gets it.
const ProbeVNI = 1<<24 - 1

// Service is a declared service.
type Service struct {
	swarm.Service
	// SpecVersion is the version at which Spec or ImageDigests last changed. Tasks carry the
	// SpecVersion they were made from.
	SpecVersion swarm.Version `json:",omitempty"`
	// PreviousSpecVersion belongs to PreviousSpec.
	PreviousSpecVersion swarm.Version `json:",omitempty"`
	// RegistryAuth is the id of the credentials for the registry of the service's image, "" without any.
	// PreviousRegistryAuth belongs to PreviousSpec.
	RegistryAuth         string `json:"RegistryAuth,omitempty"`
	PreviousRegistryAuth string `json:"PreviousRegistryAuth,omitempty"`
	// ImageDigests pins the image of Spec, and PreviousImageDigests pins the image of PreviousSpec.
	ImageDigests         ImageDigests `json:"ImageDigests,omitempty"`
	PreviousImageDigests ImageDigests `json:"PreviousImageDigests,omitempty"`
	// ImageCheck may be outdated. Read it with CurrentImageCheck.
	ImageCheck ImageCheck `json:"ImageCheck,omitzero"`
	AutoUpdate AutoUpdate `json:"AutoUpdate,omitzero"`
	// RolledBackDigests contains the digests that automatic image updates skip, the newest last.
	RolledBackDigests []string `json:"RolledBackDigests,omitempty"`
	// Job is set if the service is a job.
	Job Job `json:"Job,omitzero"`
	// Rotated holds the last FileVersion.Generation that the service was given of each of its secrets and configs, by
	// FileRef.Key. The leader gives a service each generation once, so that a rollback lasts.
	Rotated map[string]uint64 `json:"Rotated,omitempty"`
	// Scaled is set while the service has labels.Scale.
	Scaled *Scaled `json:"Scaled,omitempty"`
	// Losses lists the losses that no user has confirmed. Some may have ended, so read them with loss.Lasting.
	Losses []Loss `json:"Losses,omitempty"`
	// FormerlyWritable lists the sources of read-only mounts that an earlier spec mounted for writing.
	FormerlyWritable []string `json:"FormerlyWritable,omitempty"`
	// ConfirmedArchives contains the IDs of the project files that may replace what the application has written.
	ConfirmedArchives []string `json:"ConfirmedArchives,omitempty"`
	// Stopped is set while a user wants no tasks. It is not part of the spec, so stopping keeps the replica count and
	// the previous spec. Starts counts the starts and restarts of a service that is not a job.
	Stopped    bool       `json:"Stopped,omitempty"`
	Starts     uint64     `json:"Starts,omitempty"`
	Deployment Deployment `json:"Deployment,omitzero"`
}

// Task is one attempt to run one slot of a service on one node.
type Task struct {
	swarm.Task
	// Cause classifies the failure or delay that Status describes. Read it with problem.CauseOf.
	Cause ProblemCode `json:",omitempty"`
	// SpecVersion is the version of the service's spec the task was made from.
	SpecVersion swarm.Version `json:",omitempty"`
	// ServiceName and Ports (with published ports filled in) are copied from
	// the service when the task is made.
	ServiceName string             `json:",omitempty"`
	Ports       []swarm.PortConfig `json:",omitempty"`
	// ServiceLabels are the service's labels that nodes read, as they were when the task was made: those that
	// configure its network (see labels.IsShoal), and all if its templates may name one.
	ServiceLabels map[string]string `json:",omitempty"`
	// StartAfter delays the start of the task (restart delay): until then its desired state stays ready.
	StartAfter time.Time `json:"StartAfter,omitzero"`
	// StartedAt is when the task was first reported as running; zero before.
	StartedAt time.Time `json:"StartedAt,omitzero"`
	// ImageDigests pins the image of Spec.
	ImageDigests ImageDigests `json:"ImageDigests,omitempty"`
	// RegistryAuth is the service's RegistryAuth as it was when the task was made.
	RegistryAuth string   `json:"RegistryAuth,omitempty"`
	Move         Move     `json:"Move,omitzero"`
	Observed     Observed `json:"Observed,omitzero"`
	// Standby is set if the task was made to wait for the first client of a service that has scaled to zero.
	Standby bool   `json:"Standby,omitempty"`
	Attach  Attach `json:"Attach,omitzero"`
	// ServiceAddrs is set by the allocator.
	ServiceAddrs ServiceAddrs `json:"ServiceAddrs,omitzero"`
	// Starts is the service's Starts at the time the task was created.
	Starts uint64 `json:"Starts,omitempty"`
	// OnNode is nil for the task of a service, and on managers.
	OnNode *OnNode `json:"-"`
}

// Network is a cluster network. The VNI and the addresses are stored where Docker stores them (DriverState options,
// IPAMOptions); VNI repeats the identifier as a number.
type Network struct {
	swarm.Network
	// VNI is the VXLAN network identifier, 24 bits (RFC 7348); 0 until allocated.
	VNI uint32 `json:",omitempty"`
	// Reserved holds addresses, by name, that the allocator never assigns.
	Reserved map[string]netip.Addr `json:",omitempty"`
	// Removed is set if the network was removed and exists only for tasks that have not stopped yet.
	Removed bool `json:",omitempty"`
	// NoIPv4 is set if the network has no IPv4 addresses. Spec.IPv6Enabled tells whether it has IPv6 addresses.
	NoIPv4 bool `json:",omitempty"`
	// Predefined marks the networks that every node has by itself, see PredefinedNetwork.
	Predefined bool `json:",omitempty"`
}

// ObjectID returns the id.
func (c *Cluster) ObjectID() string { return c.ID }

// ObjectKind returns KindCluster.
func (c *Cluster) ObjectKind() Kind { return KindCluster }

// ObjectName returns "default".
func (c *Cluster) ObjectName() string { return c.Spec.Name }

// ObjectMeta points at the version and times.
func (c *Cluster) ObjectMeta() *swarm.Meta { return &c.Meta }

// ObjectSpec points at the spec and its version.
func (c *Cluster) ObjectSpec() (any, *swarm.Version) { return &c.Spec, &c.SpecVersion }

// ObjectID returns the id.
func (n *Node) ObjectID() string { return n.ID }

// ObjectKind returns KindNode.
func (n *Node) ObjectKind() Kind { return KindNode }

// ObjectName returns the host name.
func (n *Node) ObjectName() string { return n.Description.Hostname }

// CheckAvailability refuses what is not an availability of a node.
func CheckAvailability(a swarm.NodeAvailability) error {
	switch a {
	case swarm.NodeAvailabilityActive, swarm.NodeAvailabilityPause, swarm.NodeAvailabilityDrain:
		return nil
	}
	return Errorf(Invalid, "invalid Availability: %q", a)
}

// ObjectMeta points at the version and times.
func (n *Node) ObjectMeta() *swarm.Meta { return &n.Meta }

// ObjectSpec points at the spec and its version.
func (n *Node) ObjectSpec() (any, *swarm.Version) { return &n.Spec, &n.SpecVersion }

// ObjectID returns the id.
func (s *Service) ObjectID() string { return s.ID }

// ObjectKind returns KindService.
func (s *Service) ObjectKind() Kind { return KindService }

// ObjectName returns the service's name.
func (s *Service) ObjectName() string { return s.Spec.Name }

// ObjectMeta points at the version and times.
func (s *Service) ObjectMeta() *swarm.Meta { return &s.Meta }

// ObjectSpec points at the spec and its version.
func (s *Service) ObjectSpec() (any, *swarm.Version) { return &s.Spec, &s.SpecVersion }

// ObjectID returns the id.
func (t *Task) ObjectID() string { return t.ID }

// ObjectKind returns KindTask.
func (t *Task) ObjectKind() Kind { return KindTask }

// ObjectName returns "": a task's name is made from its service, slot and id.
func (t *Task) ObjectName() string { return "" }

// ObjectMeta points at the version and times.
func (t *Task) ObjectMeta() *swarm.Meta { return &t.Meta }

// ObjectSpec returns nil: the service has the spec.
func (t *Task) ObjectSpec() (any, *swarm.Version) { return nil, nil }

// ObjectID returns the id.
func (n *Network) ObjectID() string { return n.ID }

// ObjectKind returns KindNetwork.
func (n *Network) ObjectKind() Kind { return KindNetwork }

// ObjectName returns the network's name.
func (n *Network) ObjectName() string { return n.Spec.Name }

// ObjectMeta points at the version and times.
func (n *Network) ObjectMeta() *swarm.Meta { return &n.Meta }

// ObjectSpec points at the spec.
func (n *Network) ObjectSpec() (any, *swarm.Version) { return &n.Spec, nil }

// deepCopy returns a deep copy of an object.
func deepCopy[T any](in *T) *T {
	out := new(T)
	copyInto(in, out)
	return out
}

// copyInto encodes an object to JSON and decodes it into another one. Every object must survive that anyway, since
// Raft entries and snapshots carry objects as JSON.
func copyInto(in, out any) {
	raw, err := json.Marshal(in)
	if err != nil {
		panic(fmt.Sprintf("api: marshal %T: %v", in, err))
	}
	if err := json.Unmarshal(raw, out); err != nil {
		panic(fmt.Sprintf("api: unmarshal %T: %v", in, err))
	}
}

// Copy returns a deep copy.
func (c *Cluster) Copy() *Cluster { return deepCopy(c) }

// Copy returns a deep copy.
func (n *Node) Copy() *Node { return deepCopy(n) }

// Copy returns a deep copy.
func (s *Service) Copy() *Service { return deepCopy(s) }

// Copy returns a deep copy.
func (t *Task) Copy() *Task { return deepCopy(t) }

// Copy returns a deep copy.
func (n *Network) Copy() *Network { return deepCopy(n) }

// idLength is the length of a base36 id that holds 128 random bits.
const idLength = 25

// NewID returns a random id: 25 characters of base36, like the ids of Docker's swarm objects. Only proposers call it,
// never the replicated state machine.
func NewID() string {
	var raw [16]byte
	if _, err := rand.Read(raw[:]); err != nil {
		panic("api: read random bytes: " + err.Error())
	}
	text := new(big.Int).SetBytes(raw[:]).Text(36)
	for len(text) < idLength {
		text = "0" + text
	}
	return text
}

// Pick returns what a user means by ref: what has that id, else what has that name, else what has an id that begins
// with ref. The error is of kind NotFound if there is nothing, and Invalid if there are several.
func Pick[T any](what, ref string, withID, withName, withPrefix []T) (T, error) {
	var none T
	if ref == "" {
		return none, Errorf(NotFound, "%s %s not found", what, ref)
	}
	for _, found := range [][]T{withID, withName, withPrefix} {
		switch len(found) {
		case 0:
		case 1:
			return found[0], nil
		default:
			return none, Errorf(Invalid, "%s %s is ambiguous (%d matches found)", what, ref, len(found))
		}
	}
	return none, Errorf(NotFound, "%s %s not found", what, ref)
}
