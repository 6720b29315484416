// Package vxlan is the link planner. Despite its name, it plans all of a node's links: bridges, veth pairs, and VXLAN,
// macvlan, ipvlan and WireGuard devices. It also plans their addresses, routes, FDB entries, neighbors and sysctls.
// Plan is a pure function that compares the desired state with the kernel's state and returns the required operations,
// with additions before removals.
//
// A node has these objects for every overlay network that a local task or the routing mesh uses:
//
//	task netns          overlay netns (one per network)           host netns
//	eth0 ---veth---> [ bridge br0 ]---vxlan VNI (static FDB,       UDP 4789 socket
//	                       |           static neighbours, no       of the vxlan stays
//	                       |           learning, ARP answered      here
//	                       |           from the neighbour table)
//	                 lb0 (only on the ingress network, whose
//	                 namespace balances: a veth to the host)
//
// Every task also has an interface on the node's gateway bridge (shoal_gw) in the host netns, which carries its default
// route.
//
// The package never accesses the kernel. overlay/rtnl applies the operations.
package vxlan

import (
	"cmp"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"shoal/overlay/wireguard"
)

// Desired is the complete wanted state of the node. Namespaces are paths of bind-mounted network namespaces; the
// empty path is the node's own.
type Desired struct {
	// Gateway is nil if no task needs access to outside networks.
	Gateway *Gateway
	// Bridges are the networks that the node has by itself.
	Bridges   []Gateway `json:",omitempty"`
	Networks  []Network
	Sandboxes []Sandbox
	// HostDevices are the host's own interfaces to outbound gateways, and to tasks on macvlan and ipvlan networks.
	HostDevices []HostDevice `json:",omitempty"`
	// WireGuard is the namespace that holds the sockets of encrypted networks.
	WireGuard wireguard.Desired
	// EarlyDemux is set if the kernel may look sockets up before it has translated a packet's addresses, in tasks with
	// published ports too.
	EarlyDemux bool `json:",omitempty"`
}

// SameLinks reports whether two states differ at most in the peers of their networks and in the WireGuard namespace.
func (d Desired) SameLinks(o Desired) bool {
	return d.EarlyDemux == o.EarlyDemux && reflect.DeepEqual(d.Gateway, o.Gateway) &&
		reflect.DeepEqual(d.Bridges, o.Bridges) && reflect.DeepEqual(d.Sandboxes, o.Sandboxes) &&
		reflect.DeepEqual(d.HostDevices, o.HostDevices) &&
		slices.EqualFunc(d.Networks, o.Networks, func(x, y Network) bool {
			x.Peers, y.Peers = nil, nil
			return reflect.DeepEqual(x, y)
		})
}

// hostBridges returns the gateway bridge, if there is one, and Bridges.
func (d Desired) hostBridges() []Gateway {
	if d.Gateway == nil {
		return d.Bridges
	}
	return append([]Gateway{*d.Gateway}, d.Bridges...)
}

// Gateway is a bridge in the node's own namespace, through which tasks reach outside networks.
type Gateway struct {
	Name  string         // link name, at most 15 bytes, starting with gatewayPrefix
	Addrs []netip.Prefix // the bridge's own addresses with prefix length, one of a family
	MTU   int            // bytes
	// Filtered is set if bridged frames pass the host's IP filters, which then separate the tasks. Otherwise the
	// bridge isolates its ports. Isolated ports would drop a connection from one task to another's forwarded port,
	// because such frames are bridged too after their address translation.
	Filtered bool
	// Open is set if the tasks reach each other over the bridge, with any hardware address.
	Open bool `json:",omitempty"`
	// MAC is "" for any.
	MAC string `json:",omitempty"`
	// Counted is set if the host's connection tracking is to count the traffic of each flow, for ports that lead here.
	Counted bool `json:"-"`
	// Bypassed is set if programs may carry these flows past it.
	Bypassed bool `json:"-"`
}

// Network is one overlay network on this node.
type Network struct {
	ID        string
	Namespace string // path of the overlay netns; rtnl creates it
	VNI       uint32 // 24 bits, RFC 7348
	// Underlay is the path of the namespace whose addresses and routes carry the network's frames, "" for the node's
	// own. It must exist.
	Underlay string `json:",omitempty"`
	// Local is the VTEP's address in Underlay. Port is its UDP port (4789).
	Local netip.Addr
	Port  uint16
	MTU   int // bytes, of the inner packets
	// MaxMTU is the MTU of the VXLAN device and the transit veth if that exceeds MTU, and otherwise 0.
	MaxMTU int `json:",omitempty"`
	// Subnets holds the network's subnets. No node or task has their gateway addresses.
	Subnets []netip.Prefix
	// Addrs and MAC make the namespace an endpoint of the network. If Balancer is set, its addresses are used
	// instead.
	Addrs []netip.Prefix
	MAC   string
	// SoftwareChecksums is set if the tunnel must not leave checksums to the network card. Plan never reverts that.
	SoftwareChecksums bool
	// Balancer is set only for the ingress network, whose namespace is an endpoint of its own.
	Balancer *Balancer
	// FastPath adds the transit veth, a veth pair between the network's namespace and the host's namespace. Only the
	// eBPF programs of overlay/fastpath use it.
	FastPath bool `json:"Shortcut,omitempty"`
	// Peers holds the remote endpoints with their VTEPs. They are shared: whoever has the list, or one of them, does
	// not modify it.
	Peers []*Peer
}

// Underlay is the host's path to another node.
type Underlay struct {
	Link int // the interface index
	MTU  int // in bytes
	// Layer3 is set if the interface's packets have no link layer header, as on WireGuard and TUN devices.
	Layer3 bool
}

// Forwards returns the forwarding entries of the network's tunnel: which VTEP has each remote hardware address.
func (n Network) Forwards() []FDBEntry {
	l := Link{Tunnel: Tunnel{Local: n.Local.Unmap()}}
	peers(n, &l)
	return l.Forward
}

// Balancer makes an overlay namespace an endpoint of its own network and connects it to the host by a veth pair, so
// that it can balance traffic from the host.
type Balancer struct {
	// ReplyMark, if it is not 0, routes the namespace's own packets with this mark to the host.
	ReplyMark uint32         `json:",omitempty"`
	Addrs     []netip.Prefix // on the bridge: the addresses replies come back to
	MAC       string
	// HostAddrs are the addresses of the host's end of the veth pair. PeerAddrs are those of the namespace's end, to
	// which the host sends the traffic of published ports. Each has at most one address per family.
	HostAddrs, PeerAddrs []netip.Prefix
	// RoutedAddrs are further addresses of the namespace's end. The host reaches them through PeerAddrs.
	RoutedAddrs []netip.Prefix `json:",omitempty"`
}

// Peer is a remote endpoint: one forwarding entry and one neighbour per address.
type Peer struct {
	Addrs []netip.Addr
	MAC   string
	VTEP  netip.Addr
}

// Equal reports whether two peers have the same entries.
func (p *Peer) Equal(o *Peer) bool {
	return p == o || p.MAC == o.MAC && p.VTEP == o.VTEP && slices.Equal(p.Addrs, o.Addrs)
}

// Sandbox is a task's network namespace and the interfaces it must have.
type Sandbox struct {
	ID         string // task id
	Namespace  string // path; the agent creates it before, and Plan creates it again if it is missing
	Interfaces []Interface
	// Routes holds the routes beyond those of the interfaces' subnets. There is at most one default route per family
	// and table.
	Routes []SandboxRoute
	// Rules select another routing table than the main one for marked packets.
	Rules []Rule
	// Untracked is set if the namespace does without connection tracking.
	Untracked bool `json:"-"`
	// SelfManaged is set once the sandbox is configured, if a container in it has NET_ADMIN. What the container
	// changes in the namespace is not drift.
	SelfManaged bool `json:",omitempty"`
}

// Rule is a policy routing rule for IPv4, or for IPv6 if Six is set. It applies Table to packets whose mark, ANDed
// with Mask, is Mark.
type Rule struct {
	Mark, Mask uint32
	// From is the name of the link by which the packet arrived. A rule has either a mark or a link.
	From  string `json:",omitempty"`
	Table uint32
	Six   bool `json:",omitempty"`
	// Overtaken is set for an existing rule that follows another application's rule. Setting the rule moves it ahead.
	Overtaken bool `json:"-"`
}

// Interface is one network interface of a sandbox.
type Interface struct {
	Name string // eth0, eth1, … in the sandbox
	// NetworkID is the id of the overlay network, "" for a bridge in the node's own namespace.
	NetworkID string
	// Bridge is the name of one of Desired.Bridges, "" for an overlay network and for the gateway bridge.
	Bridge string `json:",omitempty"`
	// Sub is set for an interface that is on no bridge, but on the segment of one of the host's links.
	Sub Subinterface `json:",omitzero"`
	// LAN is the ID of a macvlan or ipvlan network of the cluster. Such an interface is guarded: Plan creates it, but
	// never enables it. See Sandbox.Switch.
	LAN   string `json:",omitempty"`
	MAC   string
	Addrs []netip.Prefix
	MTU   int
	// Neighbors holds permanent entries. The task may have further ones.
	Neighbors []Neighbor
	// Sysctls are set once, when the interface is created.
	Sysctls map[string]string `json:",omitempty"`
}

// Subinterface says how an interface shares the link Parent of the node's own namespace.
type Subinterface struct {
	// Kind is KindMacvlan or KindIPvlan.
	Kind, Parent string
	// Mode says how it reaches the others of the parent: bridge, private, vepa, or for macvlan passthru.
	Mode string
	// Layer is where ipvlan takes packets: l2, l3 or l3s.
	Layer string
}

// Routed reports whether the parent's namespace routes the interface's packets, so that it has no neighbors.
func (s Subinterface) Routed() bool { return s.Layer == "l3" || s.Layer == "l3s" }

// SandboxRoute is one route of a sandbox through Interface. Via is invalid if the destination is on the link itself.
type SandboxRoute struct {
	Dst       netip.Prefix
	Via       netip.Addr
	Interface string
	Table     uint32 // 0 for the main table
	MTU       int    `json:",omitempty"` // 0 for the MTU of the interface
}

// ComparePeers orders peers by their hardware address, and then by their first address.
func ComparePeers(a, b *Peer) int {
	if order := strings.Compare(a.MAC, b.MAC); order != 0 || len(a.Addrs) == 0 || len(b.Addrs) == 0 {
		return cmp.Or(order, cmp.Compare(len(a.Addrs), len(b.Addrs)))
	}
	return a.Addrs[0].Compare(b.Addrs[0])
}
