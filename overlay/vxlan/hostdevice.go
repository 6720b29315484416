package vxlan

import (
	"net/netip"
	"slices"
	"strings"
)

// OutboundLink is the host's VXLAN device for the traffic between tasks and their outbound gateways.
const OutboundLink = "shoal_out"

// OutboundTables plus a node's number is the routing table that leads to that node through OutboundLink. The first of
// these tables leads nowhere.
const OutboundTables = 8_400_000

// IsOutboundTable reports whether a routing table is one of OutboundTables.
func IsOutboundTable(table uint32) bool { return table-OutboundTables < 1<<16 }

// prefixShim starts the name of the host's own subinterface on a parent.
const prefixShim = "shoal_l"

// HostDevice is a VXLAN, macvlan or ipvlan device that the host itself sends through.
type HostDevice struct {
	Name string
	Link
	Sub Subinterface `json:",omitzero"`
	// Sysctls are set once, when the device is created.
	Sysctls map[string]string `json:",omitempty"`
}

// ShimLink returns the name of the host's subinterface on a parent. A parent cannot exchange frames with its own
// subinterfaces, so the host reaches its tasks through this sibling.
func ShimLink(parent string) string { return hashed(prefixShim, parent)[:15] }

// IsHostDevice reports whether a link of the node's own namespace is a HostDevice.
func IsHostDevice(kind, name string) bool {
	return kind == KindVXLAN && name == OutboundLink || IsSubinterface(kind) && strings.HasPrefix(name, prefixShim)
}

// routesOutbound reports whether the host forwards packets of a family through OutboundLink.
func (d Desired) routesOutbound(isFamily func(netip.Addr) bool) bool {
	return slices.ContainsFunc(d.HostDevices, func(h HostDevice) bool {
		return h.Name == OutboundLink &&
			slices.ContainsFunc(h.Addrs, func(p netip.Prefix) bool { return isFamily(p.Addr()) })
	})
}

// Switch returns the operations that enable or disable a guarded interface. Enabling restores the entries that the
// kernel drops while an interface is down.
func (s Sandbox) Switch(iface Interface, up bool) []Op {
	at := LinkID{s.Namespace, iface.Name}
	ops := []Op{SetLink{LinkID: at, Up: up, Down: !up}}
	if !up {
		return ops
	}
	for _, addr := range iface.Addrs {
		ops = append(ops, Set{at, Address{addr}})
	}
	for _, n := range neighbors(iface.Neighbors) {
		ops = append(ops, Set{at, n})
	}
	for _, r := range routes(s.Routes, iface.Name) {
		ops = append(ops, Set{at, r})
	}
	return ops
}
