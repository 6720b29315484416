package api

import (
	"fmt"
	"net/netip"
	"strconv"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// The drivers of the networks that one node has by itself, and their scope.
const (
	DriverBridge  = "bridge"
	DriverMacvlan = "macvlan"
	DriverIPvlan  = "ipvlan"
	ScopeLocal    = "local"
)

// The options of bridge networks, besides MTUOption.
const (
	// ICCOption with the value false keeps the network's containers from reaching each other.
	ICCOption = "com.docker.network.bridge.enable_icc"
	// MasqueradeOption with the value false lets containers keep their addresses on the way out.
	MasqueradeOption = "com.docker.network.bridge.enable_ip_masquerade"
	// BindingOption is the address for published ports that name none.
	BindingOption = "com.docker.network.bridge.host_binding_ipv4"
	// BridgeNameOption is the name of the network's link on the host.
	BridgeNameOption = "com.docker.network.bridge.name"
)

// The options of macvlan and ipvlan networks: the link of the host on whose segment the containers are, and the
// kernel's modes.
const (
	ParentOption      = "parent"
	MacvlanModeOption = "macvlan_mode"
	IPvlanModeOption  = "ipvlan_mode"
	IPvlanFlagOption  = "ipvlan_flag"
)

// IsLocalDriver reports whether a driver is for networks that one node has by itself.
func IsLocalDriver(name string) bool { return name == DriverBridge || HasParent(name) }

// HasParent reports whether a driver puts containers on the segment of one of the host's links.
func HasParent(driver string) bool { return driver == DriverMacvlan || driver == DriverIPvlan }

// IsLocalNetwork reports whether one node has the network by itself.
func IsLocalNetwork(n *swarm.Network) bool { return IsLocalDriver(n.DriverState.Name) && !IsLAN(n) }

// IsBridge reports whether the network is a bridge of one node.
func IsBridge(n *swarm.Network) bool { return n.DriverState.Name == DriverBridge }

// Enables reports whether an option of a bridge network is on, as it is by default.
func Enables(n *swarm.Network, option string) bool {
	on, err := strconv.ParseBool(n.DriverState.Options[option])
	return on || err != nil
}

// DefaultRoute returns the attachment to a bridge, macvlan or ipvlan network that provides a task's default route, or
// nil if the task has none or only internal ones. It selects the highest of the priorities, which are by network ID. A
// bridge wins a tie, because the clients of published ports also arrive through it.
func DefaultRoute(attachments []swarm.NetworkAttachment, priorities map[string]int) (best *swarm.NetworkAttachment) {
	for i := range attachments {
		n := &attachments[i].Network
		if !IsLocalDriver(n.DriverState.Name) || n.Spec.Internal {
			continue
		}
		if best == nil || priorities[n.ID] > priorities[best.Network.ID] ||
			priorities[n.ID] == priorities[best.Network.ID] && IsBridge(n) && !IsBridge(&best.Network) {
			best = &attachments[i]
		}
	}
	return best
}

// DefaultRoute returns the element of NetworksAttachments that the function DefaultRoute chooses.
func (t *Task) DefaultRoute() *swarm.NetworkAttachment {
	if t.OnNode == nil {
		return DefaultRoute(t.NetworksAttachments, nil)
	}
	return DefaultRoute(t.NetworksAttachments, t.OnNode.GwPriorities)
}

// OnNode is what only its node knows of the task of a standalone container.
type OnNode struct {
	// Local is set if the node has made the task itself. No other node knows of it.
	Local    bool
	Bindings []Binding
	// MACs has the hardware addresses that the user has chosen, by network id.
	MACs map[string]string
	// GwPriorities has the user's --gw-priority, by network id.
	GwPriorities map[string]int `json:",omitempty"`
	// GatewayInterface names the interface on the gateway bridge, so that it keeps its name when networks change. If it
	// is "", the interface gets the first free name.
	GatewayInterface string `json:",omitempty"`
	// Links has the names of other containers, by the alias that this one knows each by.
	Links map[string]string
	// Namespace is the path of another container's network namespace that this one shares, "" if it has its own.
	Namespace string
}

// IsLocal reports whether the task's node has made it by itself.
func (t *Task) IsLocal() bool { return t != nil && t.OnNode != nil && t.OnNode.Local }

// Bindings returns the ports of the host that lead to a standalone container.
func (t *Task) Bindings() []Binding {
	if t.OnNode == nil {
		return nil
	}
	return t.OnNode.Bindings
}

// Binding is a port of the host that leads to a container.
type Binding struct {
	// Addr is invalid for all addresses of the host, and unspecified for all of one family.
	Addr              netip.Addr `json:",omitzero"`
	Protocol          network.IPProtocol
	Published, Target uint16
}

// Covers reports whether the port is published at an address, or, for an unspecified one, at some of its family.
func (b Binding) Covers(a netip.Addr) bool {
	return !b.Addr.IsValid() || !a.IsValid() ||
		a.Is4() == b.Addr.Is4() && (a == b.Addr || a.IsUnspecified() || b.Addr.IsUnspecified())
}

// Overlaps reports whether both would take the same packet.
func (b Binding) Overlaps(o Binding) bool {
	return b.Protocol == o.Protocol && b.Published == o.Published && b.Covers(o.Addr)
}

// String returns the host's side as Docker writes it, such as 0.0.0.0:8080/tcp.
func (b Binding) String() string {
	if !b.Addr.IsValid() {
		b.Addr = netip.IPv4Unspecified()
	}
	return fmt.Sprintf("%s/%s", netip.AddrPortFrom(b.Addr, b.Published), b.Protocol)
}

// TakenError returns the error for a binding whose port somebody else has, in the words that Docker's clients look for.
func (b Binding) TakenError(by string) error {
	return Errorf(Conflict, "Bind for %s failed: port is already allocated by %s: publish another port", b, by)
}
