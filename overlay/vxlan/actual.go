package vxlan

import (
	"net/netip"

	"shoal/overlay/wireguard"
)

// The kernel's names for the kinds of links.
const (
	KindBridge    = "bridge"
	KindIPvlan    = "ipvlan"
	KindLoopback  = "loopback"
	KindMacvlan   = "macvlan"
	KindVeth      = "veth"
	KindVXLAN     = "vxlan"
	KindWireGuard = "wireguard"
)

// Actual holds the objects that Shoal owns in the kernel, by namespace path. The empty path is the node's own
// namespace. A path that is in neither map does not exist.
type Actual struct {
	Namespaces map[string]Namespace
	// Unread holds the errors of namespaces that could not be read, by path. They are not in Namespaces, and Plan
	// does not change them.
	Unread map[string]error `json:"-"`
}

// Namespace is the state of one network namespace.
type Namespace struct {
	// Overlay marks the namespace of an overlay network, or the WireGuard namespace. Plan deletes such a namespace if
	// no network uses it, and never deletes any other.
	Overlay bool
	// Links holds the links that Shoal owns and the loopback, by name.
	Links map[string]Link
	// Sysctls holds the kernel settings that Plan compares. A missing key was not read or does not exist in this
	// kernel.
	Sysctls map[string]string `json:",omitempty"`
	// Rules are the policy routing rules that Shoal owns.
	Rules []Rule `json:",omitempty"`
}

// Link is one link of a namespace.
type Link struct {
	Kind string
	// Index is the link's index in its namespace. PeerIndex is the index of a veth link's other end in that end's
	// namespace.
	Index     int
	PeerIndex int    `json:",omitempty"`
	Master    string `json:",omitempty"` // the bridge it is a port of
	MTU       int    // bytes
	MAC       string // lower case
	Up        bool   // administratively
	Tunnel    Tunnel `json:",omitzero"` // of a vxlan link
	// SoftwareChecksums is set if a vxlan link leaves no checksums to the network card.
	SoftwareChecksums bool `json:",omitempty"`
	Port              Port `json:",omitzero"` // of a link with a master
	// Addrs holds the addresses in the kernel's order, primary ones first. It leaves out IPv6 link-local addresses,
	// which the kernel manages.
	Addrs  []netip.Prefix `json:",omitempty"`
	Routes []Route        `json:",omitempty"`
	// Unrouted holds the addresses whose subnet route, which the kernel adds with an address, has been deleted.
	Unrouted []netip.Prefix `json:",omitempty"`
	// Forward is a vxlan link's own forwarding table.
	Forward []FDBEntry `json:",omitempty"`
	// Static holds the hardware addresses that the bridge forwards to this port.
	Static []BridgeFDB `json:",omitempty"`
	// Neighbors holds the permanent entries. A vxlan link uses them to answer ARP requests and neighbour
	// solicitations.
	Neighbors []Neighbor `json:",omitempty"`
	// Peers holds the other nodes that a WireGuard device knows.
	Peers []wireguard.Peer `json:",omitempty"`
}

// connects reports whether the link is of a kind by which a task is on a network.
func (l Link) connects() bool { return l.Kind == KindVeth || IsSubinterface(l.Kind) }

// IsSubinterface reports whether links of a kind share a parent.
func IsSubinterface(kind string) bool { return kind == KindMacvlan || kind == KindIPvlan }

// Tunnel holds the settings of a vxlan link or a WireGuard device that stay as they were at its creation. A device has
// a Port and a Key.
type Tunnel struct {
	VNI uint32
	// Underlay is the path of the namespace with the UDP socket, "" for the node's own, or UnderlayLost.
	Underlay string `json:",omitempty"`
	Local    netip.Addr
	Port     uint16 // UDP
	Learning bool
	Proxy    bool
	Key      wireguard.Key // public
}

// UnderlayLost is the Underlay of a tunnel whose socket is in no known namespace.
const UnderlayLost = "?"

// Port holds the settings of a bridge port.
type Port struct {
	Learning bool // learn hardware addresses from incoming frames
	Flood    bool // forward unicast frames for unknown hardware addresses to this port
	Isolated bool // exchange no frames with other isolated ports
	Hairpin  bool // forward frames back to the port they came from
}

// Route is a route through a link. Via is invalid if the destination is on the link itself.
type Route struct {
	Dst   netip.Prefix // masked
	Via   netip.Addr   `json:",omitzero"`
	Table uint32       `json:",omitempty"` // 0 is the main table
	MTU   int          `json:",omitempty"` // 0 is the MTU of the link
}

// FDBEntry is an entry of a vxlan link's own forwarding table: frames for MAC go to VTEP.
type FDBEntry struct {
	MAC  string
	VTEP netip.Addr
}

// BridgeFDB is a hardware address whose frames the bridge forwards to a port.
type BridgeFDB string

// Address is an address of a link with the length of its subnet's prefix.
type Address struct{ netip.Prefix }

// SubnetRoute is the route to the subnet of an address, as the kernel adds it.
type SubnetRoute struct{ Of netip.Prefix }

// Neighbor maps an IP address to a hardware address.
type Neighbor struct {
	Addr netip.Addr
	MAC  string
}
