package hostfirewall

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"shoal/dataplane/lb"
)

// Firewall is the whole desired filtering and address translation of one namespace, besides balancing.
type Firewall struct {
	Namespace string
	// PortMappings send packets for a port of any of the namespace's own addresses (fib type local, loopback included)
	// to another address: ports of the routing mesh into the ingress namespace, host-mode ports to their task.
	PortMappings []PortMapping `json:"Forwards"`
	// Masquerade gives packets from these sources the namespace's own address when they leave their bridge (egress of
	// tasks). Packets from such a bridge are not forwarded back to it, except to a forwarded port.
	Masquerade []Egress
	// ClientSNAT selects flows by client and port, and gives them netfilter.MarkMasquerade. The namespace's balancer
	// then masquerades them. The firewall does that itself if a port mapping leads them to the link ClientSNATLink.
	ClientSNAT     []ClientSNAT `json:",omitempty"`
	ClientSNATLink string       `json:"-"`
	// Redirects replace the destination of packets to one address and port: the name server at 127.0.0.11:53, or a port
	// published at one address. They apply to packets of the namespace's own processes and, on a host, to arriving
	// ones.
	Redirects []Redirect
	// Ahead translates PortMappings before the rules of other programs do. Without it the kernel asks the table first
	// that was made last.
	Ahead bool `json:"-"`
	// ForwardedLinks lists links of the namespace. Packets that are forwarded to or from one of them
	// pass the user's chain first, and their TCP segments are clamped to the route's MTU. A namespace
	// with such links keeps the user's chain whatever else changes.
	ForwardedLinks []string `json:"Passing"`
	// ProtectedPrefixes may be reached only from the namespace itself and from their own link. Packets
	// for them that arrive by another link are dropped before any port is forwarded. The sources of
	// Masquerade are protected in the same way.
	ProtectedPrefixes []ProtectedPrefix `json:"Inner"`
	// SourceRouted contains the source prefixes of the host's routing rules, the longest first. The replies of a port
	// at such an address get the mark netfilter.MarkSource plus the prefix's index.
	SourceRouted []netip.Prefix `json:"-"`
	// FloatingAddrs are the floating addresses, whether or not the namespace holds them now. Its own sockets are not
	// reachable at these addresses, except on RelayedPorts.
	FloatingAddrs []netip.Addr  `json:",omitempty"`
	RelayedPorts  []RelayedPort `json:",omitempty"`
	// FloatingSNAT applies to the sources of Masquerade that are not Routed.
	FloatingSNAT []FloatingSNAT `json:"-"`
	// ReplyOnlyLink is a link on which the namespace may answer connections but not open any, "" for
	// none.
	ReplyOnlyLink string `json:"Closed"`
	// AllowedVTEPs restricts who may send VXLAN to this node; nil allows everybody.
	AllowedVTEPs *AllowedVTEPs `json:"Members"`
	// BridgePorts lists the ports of the namespace's bridges that have exactly one endpoint behind them. Frames that
	// such a port receives from another sender's address are dropped.
	BridgePorts []BridgePort
	// EntryPrefix has the first four bytes of the hardware addresses of entry nodes, if they are on the bridge of
	// BridgePorts. Frames for them lose netfilter.DirectReturnBit there, so that they arrive. The ports may then send
	// only to entry nodes, except for address resolution.
	EntryPrefix [4]byte `json:"-"`
	// MeshFilter is set in the ingress namespace.
	MeshFilter *MeshFilter `json:"-"`
	// UserEgress is set in the ingress namespace while the HTTP proxy runs.
	UserEgress *UserEgress `json:"-"`
	// LoopbackSNAT is set on the host while the HTTP proxy runs.
	LoopbackSNAT []LoopbackSNAT `json:"-"`
	// Outbound is set on a host that has tasks with an outbound gateway, or that can be such a gateway.
	Outbound *Outbound `json:",omitempty"`
	// ReturnPath sends replies back through the neighbour that the flow came from; nil leaves them to the
	// routes.
	ReturnPath *ReturnPath `json:"Return"`
	// Untracked makes a task's namespace do without connection tracking, and without a packet filter anywhere but on
	// loopback. It may then have only Redirects between ports of one loopback address, and a ReplyOnlyLink, which has
	// a return path for TCP.
	Untracked bool `json:",omitempty"`
}

// RelayedPort is a published port at a floating address that a process of the namespace forwards.
type RelayedPort struct {
	Protocol lb.Protocol
	At       netip.AddrPort
}

// LoopbackSNAT gives the loopback clients of some TCP ports a source address that no other client can use. The link's
// own address would not identify them, because every masqueraded client uses that address too.
type LoopbackSNAT struct {
	Source netip.Addr
	// To contains destinations after DNAT, in the family of Source.
	To []netip.AddrPort
}

// MeshFilter lets the ingress namespace forward only replies from its bridge. Without it, a task could use an entry
// node as a router to other tasks and to that node's host.
type MeshFilter struct {
	// Bridge connects the tasks and the other nodes.
	Bridge string
	// Frontends are the addresses at which the load balancer accepts connections from the host.
	Frontends []netip.Addr
	// FloatingFrontends contain its further addresses, one for each floating address.
	FloatingFrontends []netip.Prefix
}

// UserEgress restricts the connections that the processes of one user may open to TCP and the allowed destinations.
type UserEgress struct {
	User uint32
	// Allowed contains no duplicates.
	Allowed []netip.AddrPort
}

// ClientSNAT lists the ports on which the clients in a prefix need SNAT.
type ClientSNAT struct {
	Clients netip.Prefix
	Ports   []Port
}

// Port is a destination port of one protocol.
type Port struct {
	Protocol lb.Protocol
	Number   uint16
}

// NeedsSNAT reports whether ClientSNAT selects the flows of a client to a port.
func (f Firewall) NeedsSNAT(client netip.Addr, port Port) bool {
	return slices.ContainsFunc(f.ClientSNAT, func(c ClientSNAT) bool {
		return c.Clients.Contains(client) && slices.Contains(c.Ports, port)
	})
}

// BridgePort is a port of a bridge with exactly one endpoint behind it.
type BridgePort struct {
	Link string // the port's name
	// MAC and Addrs are the hardware address and the addresses that the endpoint may send from. Addrs includes the
	// unspecified address of a family if the endpoint may ask whether an address is taken.
	MAC   string
	Addrs []netip.Addr
}

// AllowedVTEPs lists the nodes that may send VXLAN to this one. Datagrams to Port from anyone else are
// dropped, and so are all that arrive by one of ForwardedLinks: no task can pass for a node.
type AllowedVTEPs struct {
	Port  uint16
	Addrs []netip.Addr
}

// ReturnPath sends replies back through the neighbour that the flow came from, on a link with several neighbours. The
// neighbours are the entry nodes of the routing mesh: they keep the client's address, and each of them must see the
// replies of its own flows.
//
// The last two bytes of a neighbour's hardware address identify it. They are stored with the flow and become the low
// bits of the mark of its replies, netfilter.MarkReply. The caller's policy routing sends packets with this mark to the
// link, where these bits become the last two bytes of the destination's hardware address. If two clients use the same
// address and port through different entry nodes, the later flow gets another source port. Nothing else is translated.
type ReturnPath struct {
	// Interface is the link's name.
	Interface string
	// NeighborPrefix has the first four bytes of the neighbours' hardware addresses, which are the same for all.
	NeighborPrefix [4]byte
	// DirectSources lists the sources whose flows are answered by the routes alone.
	DirectSources []netip.Prefix
	// UDPSources has the source addresses that the kernel chooses, by the routes alone, for answers of unconnected UDP
	// sockets: at most one of each family, and none if that is the link's own address. In a family without one, only
	// replies may leave the link for destinations outside DirectSources.
	UDPSources []netip.Addr
}

// PortMapping sends packets for one port to another address.
type PortMapping struct {
	Protocol lb.Protocol
	Port     uint16
	// ListenAddr is the only address of the namespace at which the port is forwarded. If it is invalid, the port is
	// forwarded at every address of To's family.
	ListenAddr netip.Addr `json:"At"`
	To         netip.AddrPort
	Name       string // for display
}

// Covers reports whether the forward applies to packets for the address.
func (f PortMapping) Covers(a netip.Addr) bool { return !f.ListenAddr.IsValid() || f.ListenAddr == a }

// SamePort reports whether both take the same packets.
func (f PortMapping) SamePort(g PortMapping) bool { return comparePortMappings(f, g) == 0 }

// PortKey identifies the packets that a PortMapping takes. Two mappings have the same key if SamePort is true.
type PortKey struct {
	protocol   lb.Protocol
	port       uint16
	addrBits   int
	listenAddr netip.Addr
}

// Key returns the mapping's key, for lookups among many mappings.
func (f PortMapping) Key() PortKey {
	return PortKey{f.Protocol, f.Port, f.To.Addr().BitLen(), f.ListenAddr}
}

// LeavesPort reports whether the mapping changes nothing. It keeps a forward of every address from taking this one.
func (f PortMapping) LeavesPort() bool { return f.To == netip.AddrPortFrom(f.ListenAddr, f.Port) }

// String returns the forward for display.
func (f PortMapping) String() string {
	name, at := "", ""
	if f.Name != "" {
		name = " (" + f.Name + ")"
	}
	if f.ListenAddr.IsValid() {
		at = " at " + f.ListenAddr.String()
	}
	return fmt.Sprintf("forward %d/%s%s%s to %s", f.Port, f.Protocol, at, name, f.To)
}

// Egress is a source prefix whose packets are masqueraded unless they stay on
// the bridge they came from.
type Egress struct {
	Source netip.Prefix
	Bridge string
	// Open lets the tasks on the bridge reach each other, and those behind other ForwardedLinks reach the namespace's
	// own address there.
	Open bool `json:",omitempty"`
	// Routed leaves the source as it is. Internal drops what would leave the bridge.
	Routed, Internal bool `json:",omitempty"`
}

// ProtectedPrefix is a prefix of addresses behind a link of the namespace.
type ProtectedPrefix struct {
	Prefix netip.Prefix
	Link   string
}

// String returns the protected prefix for display.
func (p ProtectedPrefix) String() string {
	return fmt.Sprintf("protected prefix %s behind %s", p.Prefix, p.Link)
}

// Redirect replaces one destination with another.
type Redirect struct {
	Protocol lb.Protocol
	From, To netip.AddrPort
}

// NATTable is the name of the table that translates, and that filters what the namespace forwards.
const NATTable = "shoal_nat"

// FloatingChain is the chain of NATTable that keeps the host's own sockets from serving floating addresses.
const FloatingChain = "floating"

// SNATTable is the name of the table for ClientSNAT.
const SNATTable = "shoal_snat"

// RedirectTable is the name of the table, of the netdev family, that has the redirects of an untracked namespace.
const RedirectTable = "shoal_redirect"

// comparePortMappings orders by what identifies a forward: protocol, port, address family, and the address at which the
// port is forwarded.
func comparePortMappings(a, b PortMapping) int {
	return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Port, b.Port),
		cmp.Compare(a.To.Addr().BitLen(), b.To.Addr().BitLen()), a.ListenAddr.Compare(b.ListenAddr))
}

// FloatingSNAT is the source address of local containers that connect to a published port at a floating address that
// the namespace holds.
type FloatingSNAT struct{ Floating, Source netip.Addr }
