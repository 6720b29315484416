// Package floating elects the holder of a floating address with VRRP version 3 (RFC 9568). It never reads the clock or
// accesses the kernel: package vrrp sends its packets and assigns the address. A [Claim] uses the same probes and
// announcements for the address of a task on a macvlan or ipvlan network.
//
// Preemption is always enabled, so priorities express all policy: 250 for the target of a move, 200 for the holder, 150
// to 100 for backups, 50 and 25 for a degraded holder and backup, 20 and 10 without certificates, and 0 to release. A
// node whose own address it is sends 255, which makes the holder give it up.
//
//   - For 650 ms after a stall or restart, a backup does not take over and a holder lowers its priority by one, because
//     either may have missed a takeover.
//   - A node that hears no advertisement of its cluster probes for duplicates for 1.2 s before it joins, but never
//     during failover. It always listens for other routers with its address or router ID.
//   - Two clusters derive the same router ID from an address, so the IPv4 identification field or IPv6 flow label
//     carries a 16-bit hash of the cluster ID. Nodes of protocol version 4 send 0, which is accepted until a minute
//     after all nodes are upgraded.
//
// Shoal differs from the RFC in these points:
//
//   - The holder uses its NIC's MAC address and announces it every two seconds, because hypervisors often drop frames
//     from virtual MAC addresses.
//   - A backup preempts after the skew time alone and announces first, and a releasing holder keeps the address for up
//     to 400 ms. The new holder thus serves before the old holder stops.
//   - Skew times are 3 ms apart, so two backups rarely take over together.
//   - A losing holder advertises once more, so that the winner repairs the router's neighbor cache.
//   - The IPv4 checksum includes a pseudo header, as keepalived expects. Received packets may use either form.
//   - An advertisement lists only the first address, because one election moves both addresses, and the holder is no
//     router.
package floating

import (
	"net/netip"
	"time"
)

// Config describes this node's part in the election for one floating address.
type Config struct {
	ID   string
	VRID uint8
	// Addrs contains at most one address of each family. The election uses the family of the first address.
	Addrs []netip.Addr
	// Tag marks the advertisements of the cluster. Another cluster derives the same VRID from the same address.
	Tag uint16 `json:",omitempty"`
	// AcceptUntagged is set while the cluster has nodes of a release that sends the tag 0.
	AcceptUntagged bool `json:",omitempty"`
	// Owned is set if the daemon treats an address as the node's own. The firewall then does not protect the address,
	// so the node must not take it.
	Owned bool `json:",omitempty"`
	// Rank orders the backups: the lowest rank modulo 51 takes over first.
	Rank int
	// Degraded makes the node hold the address only while no healthy candidate exists.
	Degraded bool `json:",omitempty"`
	// LastResort ranks a degraded node below the other degraded nodes.
	LastResort bool `json:",omitempty"`
	// Preferred makes the node take the address from a healthy holder.
	Preferred bool `json:",omitempty"`
}

// State is the role of a node in an election.
type State string

// The roles of a node.
const (
	// Ineligible means that the node has no working interface in the subnets of the addresses.
	Ineligible State = "ineligible"
	// Probing means that the node checks whether another machine uses an address or the VRID.
	Probing State = "probing"
	// Conflict means that such a machine exists, or that an address is a node's own address. The node keeps checking.
	Conflict State = "conflict"
	// Backup means that the node takes the addresses if the holder fails.
	Backup State = "backup"
	// Holder means that the addresses are assigned to the node's interface.
	Holder State = "holder"
)

// Status describes the node's role in the election for one floating address.
type Status struct {
	ID    string
	State State
	Since time.Time `json:",omitzero"`
	// Reason explains Ineligible and Conflict. A holder or backup sets it while another machine also uses an address or
	// the VRID.
	Reason string `json:",omitempty"`
	// Link is the interface, and Source the node's own address in advertisements.
	Link   string     `json:",omitempty"`
	Source netip.Addr `json:",omitzero"`
	// Holder is the Source of the advertisements that a backup receives.
	Holder netip.Addr `json:",omitzero"`
	// Takeovers counts how often the node has become the holder.
	Takeovers uint64 `json:",omitempty"`
}
