package api

import (
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// KindAddress is the kind of Address.
const KindAddress Kind = "address"

// AddressVersion is the ProtocolVersion that introduced floating addresses.
const AddressVersion = 4

// AddressMoveTimeout is how long the target of a move tries to take the address.
const AddressMoveTimeout = 10 * time.Second

// LimitAddresses limits the floating addresses of a cluster.
var LimitAddresses = Limit{"floating addresses", 0, 64, Count,
	"each address sends five advertisements per second", "publish several services at one address"}

// Address is a floating address. The nodes elect its holder among themselves, so the object does not name the holder.
type Address struct {
	ID string
	swarm.Meta
	Spec AddressSpec
	// Move is set until its node holds the address, or AddressMoveTimeout has passed.
	Move AddressMove `json:",omitzero"`
}

// AddressSpec is what an admin specifies of a floating address.
type AddressSpec struct {
	Name string
	// Addrs contains at most one address of each family, IPv4 first. They are always on the same node.
	Addrs []netip.Addr
	// Constraints select the candidates. They have the syntax of a service's placement constraints.
	Constraints []string `json:",omitempty"`
	// VRID is the virtual router ID of the election, from 1 to 255. The API selects it if a request has 0.
	VRID uint8
}

// AddressMove is an admin's request to move an address to a node.
type AddressMove struct {
	NodeID string
	Since  time.Time
}

// AddressState is the role of a node in the election for one address.
type AddressState string

// The roles of a node.
const (
	// AddressIneligible means that the node takes no part in the election.
	AddressIneligible AddressState = "ineligible"
	// AddressProbing means that the node checks whether another machine uses the address.
	AddressProbing AddressState = "probing"
	// AddressConflict means that the node does not take the address, because another machine uses it or its VRID.
	AddressConflict AddressState = "conflict"
	// AddressBackup means that the node takes the address if the holder fails.
	AddressBackup AddressState = "backup"
	// AddressHolder means that the address is assigned to an interface of the node.
	AddressHolder AddressState = "holder"
)

// AddressStatus is a node's report on one floating address.
type AddressStatus struct {
	// ID is the ID of the Address.
	ID    string
	State AddressState
	// Since is the time at which State began, by the node's clock.
	Since time.Time `json:",omitzero"`
	// Reason explains AddressIneligible and AddressConflict. A holder sets it while another machine also claims the
	// address.
	Reason string `json:",omitempty"`
	// Degraded says why the node holds the address only if no healthy candidate does.
	Degraded string `json:",omitempty"`
	// Link is the interface, and Source the node's own address in advertisements.
	Link   string     `json:",omitempty"`
	Source netip.Addr `json:",omitzero"`
	// Holder is the Source of the advertisements that a backup receives. It identifies a holder whose daemon is down.
	Holder netip.Addr `json:",omitzero"`
	// Takeovers counts how often the node has become the holder since its VRRP process started.
	Takeovers uint64 `json:",omitempty"`
}

// AddressStatus returns the node's last report on an address. Its State is empty if the node has sent none.
func (s *ReportedState) AddressStatus(id string) AddressStatus {
	for _, status := range s.Addresses {
		if status.ID == id {
			return status
		}
	}
	return AddressStatus{ID: id}
}

// ObjectID returns the ID.
func (a *Address) ObjectID() string { return a.ID }

// ObjectKind returns KindAddress.
func (a *Address) ObjectKind() Kind { return KindAddress }

// ObjectName returns the name.
func (a *Address) ObjectName() string { return a.Spec.Name }

// ObjectMeta points at the version and times.
func (a *Address) ObjectMeta() *swarm.Meta { return &a.Meta }

// ObjectSpec points at the spec.
func (a *Address) ObjectSpec() (any, *swarm.Version) { return &a.Spec, nil }
