// Package trace computes the path of a packet for netctl trace. It simulates forwarding hop by hop, and reports the
// rule or table entry that applies at each hop.
//
// Its only input is a World, which describes the namespaces, routes, load balancers and firewall rules of the nodes.
// The package never reads the kernel, a socket or a clock, and sends no packets. Package livetrace sends real packets.
package trace

import (
	"net/netip"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
	"shoal/dataplane/ruleset"
)

// World describes everything that takes part in forwarding, on all nodes that are known.
type World struct {
	Namespaces []Namespace
	Networks   []Network
}

// Namespace is one network namespace of one node.
type Namespace struct {
	Node string
	// Path identifies the namespace on its node; "" is the node's own.
	Path string
	// Name is for display: the task's name, "ingress", or "" for the node's own namespace.
	Name       string
	Interfaces []Interface
	Routes     []Route
	Balance    lb.Desired
	// Balancer is the name of the driver that balances the namespace.
	Balancer string
	// Tables has the driver's tables. It is empty if a node of an earlier version describes itself.
	Tables   lb.Tables
	Firewall hostfirewall.Firewall `json:"Translation"`
	// Listens has the ports on which processes listen. nil means that they are not known; every packet that arrives
	// then counts as delivered.
	Listens []Listen
	// StandsBy is set for a task that starts with its first connection of TCP.
	StandsBy bool `json:",omitempty"`
	// Holds is set for a replacement task at which TCP connections wait.
	Holds bool `json:",omitempty"`
	// Rules are the packet filter rules of other programs in the node's own namespace, and the user's.
	Rules []ruleset.Chain `json:",omitempty"`
	// Unmodeled names the namespace's settings that the trace does not evaluate.
	Unmodeled []string `json:",omitempty"`
	// Tunnels is set for the node's own namespace while the cluster has tunnel nodes.
	Tunnels []Tunnel `json:",omitempty"`
	// Direct is for the ingress namespace of the node that traces.
	Direct Direct `json:"-"`
	// Policy is the network policy of a task. Service and Stack name the service of a task with inbound filters.
	Policy         netpolicy.Task `json:",omitzero"`
	Service, Stack string         `json:",omitempty"`
	// PolicyUnknown is set for a protected task whose node has not described its filters.
	PolicyUnknown bool `json:"-"`
	// Gateway is set for a task with an outbound gateway. Only the sender's gateway applies to a packet.
	Gateway Gateway `json:"-"`
}

// Direct says which clients of published ports the node of their task answers itself: those that call one of these
// frontends, if the task is on one of the nodes.
type Direct struct {
	Frontends []lb.Frontend
	VTEPs     []netip.Addr
}

// Interface is a link with its addresses.
type Interface struct {
	Name  string
	Addrs []netip.Prefix
	// Network is the ID of the overlay network that the link is attached to, "" for other links.
	Network string
	// Peer is the path of the namespace on the same node that has the other end of a point-to-point link. It counts
	// only if HasPeer is true.
	Peer    string
	HasPeer bool
	// Parent is the host's link on whose segment a macvlan or ipvlan link is, "" for other links. Bridged is set if the
	// kernel itself passes frames between it and others of that parent.
	Parent  string
	Bridged bool
	// LAN is the name of the cluster's macvlan or ipvlan network that the link is attached to. HostAddrs contains the
	// addresses at which such a link reaches its own node. Down is set while the link cannot use its addresses.
	LAN       string       `json:",omitempty"`
	HostAddrs []netip.Addr `json:",omitempty"`
	Down      bool         `json:",omitempty"`
}

// Route sends a destination out of a link, by way of a gateway if one is given.
type Route struct {
	Dest netip.Prefix
	Link string
	Via  netip.Addr // zero: the destination itself is on the link
}

// Listen is a port a process listens on.
type Listen struct {
	Protocol lb.Protocol
	Port     uint16
	// Addr is the only address on which the process listens. If it is invalid, the process listens on all.
	Addr netip.Addr
}

// takes reports whether a packet reaches the process.
func (l Listen) takes(dst netip.AddrPort, p lb.Protocol) bool {
	return l.Protocol == p && l.Port == dst.Port() && (!l.Addr.IsValid() || l.Addr == dst.Addr())
}

// Network is an overlay network as one node forwards in it.
type Network struct {
	ID, Name string
	Node     string
	VNI      uint32
	// Port is the UDP port at which other nodes receive the network's frames. It is 0 if the network is encrypted.
	Port uint16 `json:",omitempty"`
	// Peers are the remote endpoints that the node has entries for.
	Peers []Peer
}

// Peer is the forwarding and the neighbour entry of a remote endpoint.
type Peer struct {
	Addr netip.Addr
	MAC  string
	// VTEP is the address of the peer's node, VTEPNode its name ("" if unknown).
	VTEP     netip.Addr
	VTEPNode string
}

// Ping is the protocol of a packet without ports: an echo request.
const Ping = lb.Any

// Packet is the first packet of a flow.
type Packet struct {
	// Node and Namespace are the place from which the packet is sent. If FromOutside is true, the packet comes from
	// outside the cluster, Node is the node that it reaches, and Namespace is "".
	Node, Namespace string
	FromOutside     bool
	// Src may be the zero Addr. The packet then has the namespace's own address or, if it arrives, an unknown one.
	Src      netip.Addr
	Dst      netip.AddrPort
	Protocol lb.Protocol
}

// Hop is one decision on the packet's way.
type Hop struct {
	// Where is the node and namespace, for example "n1/web.1".
	Where string
	// Table is the table that has the decision, as command-line tools show it: a table and map of nftables, "ipvs",
	// "routes", a forwarding table, "sockets".
	Table string
	// Rule is the entry that decided: a frontend, a forward, a route, a forwarding entry.
	Rule string
	// Result is what happened to the packet.
	Result string
}

// NoBackend is the Result of a load balancer that has no backend for a new connection.
const NoBackend = "no backend"

// Verdict is how the packet's way ended.
type Verdict string

// The verdicts.
const (
	Delivered   Verdict = "delivered"
	Refused     Verdict = "refused"  // the client gets an error at once
	Dropped     Verdict = "dropped"  // the client gets no answer
	NoRoute     Verdict = "no route" // the sender's own kernel has no route
	LeftCluster Verdict = "left"     // the packet left the cluster
	NoName      Verdict = "no name"  // the sender's name server has no address
	Unknown     Verdict = "unknown"  // the World lacks the information
)

// Path is one way that the packet may take.
type Path struct {
	Hops    []Hop
	Verdict Verdict
	Reason  string
	// At is the namespace that the packet reached, as in Hop.Where. Dst is the address that the packet has there, and
	// Src the client address that the receiver sees.
	At  string
	Src netip.Addr
	Dst netip.AddrPort
	// Denial is set if network policy rejects the packet.
	Denial *Denial `json:"-"`
	// OnLAN is set if the path ends because of a task's interface on a LAN. Reason then already names the task.
	OnLAN bool `json:"-"`
}
