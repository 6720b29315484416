// Package lb defines the load balancer model: the frontends of a network namespace and the backends of each frontend.
// Plan is a pure function that computes the changes between two states. Driver is the interface that the eBPF, nftables
// and IPVS load balancers implement. Package lbfake provides an in-memory Driver, and package lbtest provides the test
// suite for all drivers.
//
// A service's virtual IP is load balanced in the client task's own namespace, so the backend sees the client's address
// and replies to it directly. A published port is load balanced in the ingress network namespace of the node that the
// client connected to.
//
// The package never accesses the kernel.
package lb

import (
	"context"
	"net/netip"
	"time"
)

// Protocol is the transport protocol of a frontend.
type Protocol string

// The protocols. Any stands for every packet to the address.
const (
	Any  Protocol = ""
	TCP  Protocol = "tcp"
	UDP  Protocol = "udp"
	SCTP Protocol = "sctp"
)

// protocolNumbers has the numbers of IANA's registry.
var protocolNumbers = map[Protocol]byte{TCP: 6, UDP: 17, SCTP: 132}

// Number returns the protocol's number in an IP header, 0 for Any.
func (p Protocol) Number() byte { return protocolNumbers[p] }

// ProtocolOf returns the protocol with that number, Any for unknown ones.
func ProtocolOf(number byte) Protocol {
	for p, n := range protocolNumbers {
		if n == number {
			return p
		}
	}
	return Any
}

// Algorithm chooses the backend of a new flow.
type Algorithm string

// The algorithms. Driver.Supports returns an error for those that a kernel lacks.
const (
	RoundRobin         Algorithm = "rr"
	WeightedRoundRobin Algorithm = "wrr"
	LeastConn          Algorithm = "lc"
	WeightedLeastConn  Algorithm = "wlc"
	SourceHash         Algorithm = "sh"
	Maglev             Algorithm = "mh"
)

// Algorithms lists them all.
var Algorithms = []Algorithm{RoundRobin, WeightedRoundRobin, LeastConn, WeightedLeastConn, SourceHash, Maglev}

// Hashes reports whether the algorithm picks a backend by the client's address.
func (a Algorithm) Hashes() bool { return a == SourceHash || a == Maglev }

// HashSeed is that of the hash with which nftables and the programs of overlay/fastpath pick a slot for a client. It is
// the same on every node, so that a client reaches the same server through each of them.
const HashSeed = 0x5ea

// Desired is the whole desired state of the balancer in one namespace.
type Desired struct {
	// Namespace is the path of the network namespace, "" for the node's own.
	Namespace string
	// FromSockets means that only sockets in the namespace itself send to the frontends: it forwards nothing.
	FromSockets bool `json:"-"`
	// Untracked means that nothing else in such a namespace uses connection tracking.
	Untracked bool `json:"-"`
	// TrackedLink is a link of such a namespace on which others need connection tracking, "" for none.
	TrackedLink string `json:"-"`
	// TrackedUDPLink is the link by which the routes lead answers of UDP to clients that came by TrackedLink. They are
	// recognized by connection tracking. It is "" if there is no other link.
	TrackedUDPLink string `json:"-"`
	// TrackUDP means that a network policy needs connection tracking for UDP on all links, even if Untracked is set.
	TrackUDP bool `json:"-"`
	// Services are in the order of their frontends, as Frontend.Compare has it. They are shared: whoever has the list,
	// or one of them, does not modify it. So the same pointer stands for the same service.
	Services []*Service
	// MasqueradeFrom lists the clients whose balanced flows leave with the namespace's own source address, because
	// the servers could not reach these clients otherwise. All other clients keep their source address.
	MasqueradeFrom []netip.Prefix
}

// Frontend is the address and port that clients connect to. It identifies a Service.
type Frontend struct {
	Addr netip.Addr
	// Port is 0 for every port of the address; Protocol is then Any.
	Port     uint16
	Protocol Protocol
}

// Service is one frontend and the backends behind it.
type Service struct {
	Frontend
	// Name is the service's name, for display.
	Name      string
	Algorithm Algorithm // "" is rr
	// Masquerade gives every balanced flow of the service the namespace's own source address. It needs a frontend of
	// one port.
	Masquerade bool
	// Sticky is the time for which a client address keeps its backend after its last new flow, as long as the backend
	// takes new flows at all. It has whole seconds, at most StickyMax; 0 disables it.
	Sticky   time.Duration
	Backends []Backend
}

// StickyMax is the largest value of Service.Sticky.
const StickyMax = 7 * 24 * time.Hour

// Backend is one server of a service. A service without backends refuses its clients at once.
type Backend struct {
	Addr netip.Addr
	// Port is the server's port. 0 keeps the port that the client used (only with protocol Any).
	Port   uint16
	Weight uint32 // 1 to 65535; 0 counts as 1
	// Draining backends keep established flows and get no new ones.
	Draining bool
	// Task is the task's name, for display. Plan does not compare it.
	Task string
}

// Tables names the tables in which a driver keeps its decisions, as command-line tools show them. The pairs have the
// table of IPv4 first, then that of IPv6.
type Tables struct {
	OnePort    [2]string // frontends of one port
	EveryPort  [2]string // frontends of every port
	Masquerade string    // what masquerades balanced flows
	// Ping is what answers pings to a frontend in place of the backends, "" if pings are balanced.
	Ping string
	// PingNeedsBackend is set if it answers only for frontends that take new flows.
	PingNeedsBackend bool `json:"-"`
	// Others are frontends of every port for what is neither TCP nor UDP, "" if these are in EveryPort too.
	Others [2]string `json:",omitzero"`
}

// Frontend returns the table that has the frontend for packets of the protocol.
func (t Tables) Frontend(f Frontend, packet Protocol) string {
	pair := t.OnePort
	if f.Protocol == Any {
		pair = t.EveryPort
	}
	if t.Others != [2]string{} && packet != TCP && packet != UDP {
		pair = t.Others
	}
	if f.Addr.Is4() {
		return pair[0]
	}
	return pair[1]
}

// Traits are the properties of a driver by which a Selector chooses, besides its algorithms.
type Traits struct {
	// SocketsOnly is set if the driver sees only what sockets of TCP and UDP in the namespace itself send. It cannot
	// balance without Desired.FromSockets, and no frontend of SCTP.
	SocketsOnly bool
	// OwnsFlows is set if open flows end when the driver gives a namespace up.
	OwnsFlows bool
	// NoNotifications is set if the kernel announces no changes to the driver's tables, so only polling finds drift.
	NoNotifications bool
}

// Driver programs one kind of kernel balancer. Apply takes the whole desired state of a namespace, reads the kernel,
// and applies only the difference, additions before removals. It cuts the flows of removed backends, so that no
// client waits for them. It leaves the setting that makes a namespace forward packets to the caller.
type Driver interface {
	// Name is the name by which users choose and see the driver, such as "nft".
	Name() string
	// Traits returns what a Selector must know of the driver.
	Traits() Traits
	// Tables returns where the driver's decisions can be looked up.
	Tables() Tables
	// Read returns the services that this driver balances in the namespace, as the kernel has them.
	Read(ctx context.Context, namespace string) (Desired, error)
	// Apply makes the kernel equal to d and returns how many objects changed. The driver may keep the lists in d, so
	// nobody may modify them afterwards.
	Apply(ctx context.Context, d Desired, options ...Option) (changed int, err error)
	// Supports returns nil, or why the kernel cannot do the algorithm.
	Supports(a Algorithm) error
}

// Forgetter is implemented by a driver that keeps memory or file descriptors for each namespace.
type Forgetter interface {
	// Forget releases them for a namespace that is deleted.
	Forget(namespace string)
}

// Option changes what Driver.Apply does.
type Option int

const (
	// Incremental tells the driver that the namespace is as its last call left it. It need not read the kernel then.
	// The whole change is still in effect when the call returns.
	Incremental Option = iota
	// KeepFlows leaves the flows of removed backends alone, because another driver balances them from now on.
	KeepFlows
)
