package hostfirewall

import (
	"fmt"
	"net/netip"
)

// OutboundTable is the name of the table for Outbound.
const OutboundTable = "shoal_outbound"

// Outbound describes the host's part in sending the traffic of tasks through outbound gateways.
type Outbound struct {
	// Bridge connects the tasks, and Link is the tunnel to the other nodes.
	Bridge, Link string
	// Prefixes contain the addresses in the tunnel.
	Prefixes []netip.Prefix
	// InternalLinks lead to the node's own published ports, whose connections use no gateway.
	InternalLinks []string
	Sources       []OutboundSource
	Exits         []OutboundExit
}

// OutboundSource is an address of a local task, or an address from which the host forwards the DNS queries of tasks.
type OutboundSource struct {
	// SNAT is the floating address if this node is the gateway, and otherwise an address of this node in the tunnel.
	Addr, SNAT netip.Addr
	// Table is the routing table that leads to the gateway. It is 0 if this node is the gateway.
	Table uint32
	// Closed rejects new connections.
	Closed bool
}

// OutboundExit lets the tasks of other nodes use this node as their gateway.
type OutboundExit struct {
	// The exit serves the tunnel addresses in Prefix whose last byte is Selector.
	Prefix   netip.Prefix
	Selector uint8
	// To is a floating address. If it is invalid, packets leave with the address of the outgoing interface.
	To netip.Addr
}

// String describes the exit.
func (e OutboundExit) String() string {
	if e.To.IsValid() {
		return fmt.Sprintf("exit %d from %s", e.Selector, e.To)
	}
	return "exit from this node for " + e.Prefix.String()
}
