package vxlan

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
)

// HostLink is a link of the node's own namespace.
type HostLink struct {
	Name         string
	MTU          int  // bytes, at most the largest size of an IP packet
	Up           bool // administratively
	Loopback     bool
	Ethernet     bool // its frames have an Ethernet header
	Layer3       bool // its packets have no link layer header, as on WireGuard and TUN devices
	DefaultRoute bool
	Carrier      bool // it is up, and can send
	Port         bool // it belongs to a bridge or a bond
	MAC          string
	// Inner is set for a bridge that has no port to the outside, such as docker0: only containers or virtual machines
	// of this host reach its addresses.
	Inner bool
	// IngressFilter and EgressFilter are set if another application has added a tc filter, and Queue if it has replaced
	// the default qdisc.
	IngressFilter, EgressFilter, Queue bool
	// Addrs are its addresses: IPv4 first, each family in the kernel's order, without IPv6 link-local addresses.
	Addrs []netip.Addr
	// Routes are the destinations of its routes in all routing tables, without default routes.
	Routes []netip.Prefix
}

// Prefixes returns the destinations of the link's routes, and its addresses. It leaves out routes that are shorter than
// 8 bits, which a VPN uses in place of a default route.
func (l HostLink) Prefixes() []netip.Prefix {
	out := slices.DeleteFunc(slices.Clone(l.Routes), func(p netip.Prefix) bool { return p.Bits() < 8 })
	for _, addr := range l.Addrs {
		out = append(out, netip.PrefixFrom(addr, addr.BitLen()))
	}
	return out
}

// IsOwnBridge reports whether the link is a bridge that Shoal has named, and that other machines cannot reach.
func (l HostLink) IsOwnBridge() bool { return l.Inner && OwnsHostLink(KindBridge, l.Name) }

// HostLinks are all links of the node's own namespace.
type HostLinks []HostLink

// With returns the link that has an address, nil if there is none.
func (h HostLinks) With(addr netip.Addr) *HostLink {
	at := slices.IndexFunc(h, func(l HostLink) bool { return slices.Contains(l.Addrs, addr.Unmap()) })
	if at < 0 {
		return nil
	}
	return &h[at]
}

// External returns the links by which other machines reach the node, without the named links.
func (h HostLinks) External(except ...string) HostLinks {
	return slices.DeleteFunc(slices.Clone(h),
		func(l HostLink) bool { return l.Inner || slices.Contains(except, l.Name) })
}

// AddressIn names an address in the subnet and its interface, for a message. It returns "" if there is none.
func (h HostLinks) AddressIn(subnet netip.Prefix) string {
	for _, l := range h {
		if i := slices.IndexFunc(l.Addrs, subnet.Contains); i >= 0 {
			return fmt.Sprintf("%s on interface %s", l.Addrs[i], l.Name)
		}
	}
	return ""
}

// MTUs returns two MTUs in bytes: that of the link with the data path's address, and the smallest of the links with
// default routes. Without a default route both are equal. A node outside a swarm has no data path, and Ethernet's MTU
// for it.
func (h HostLinks) MTUs(dataPath netip.Addr) (path, egress int, err error) {
	link := &HostLink{MTU: 1500}
	if dataPath.IsValid() {
		link = h.With(dataPath)
	}
	if link == nil {
		return 0, 0, fmt.Errorf("no interface has the data path address %s", dataPath)
	}
	for _, l := range h {
		if l.DefaultRoute && (egress == 0 || l.MTU < egress) {
			egress = l.MTU
		}
	}
	return link.MTU, cmp.Or(egress, link.MTU), nil
}

// Uplinks returns the links through which clients reach the node: the Ethernet or layer 3 link with the data path's
// address, and then the Ethernet links with default routes.
func (h HostLinks) Uplinks(dataPath netip.Addr) (out HostLinks) {
	path := h.With(dataPath)
	if path != nil && (path.Ethernet || path.Layer3) {
		out = append(out, *path)
	}
	for _, l := range h {
		if l.DefaultRoute && l.Ethernet && (path == nil || l.Name != path.Name) {
			out = append(out, l)
		}
	}
	return out
}

// OuterAddrs returns the addresses at which other machines can reach the node, without those of some links.
func (h HostLinks) OuterAddrs(except []string) (out []netip.Addr) {
	for _, l := range h.External(except...) {
		out = append(out, l.Addrs...)
	}
	return slices.DeleteFunc(out, netip.Addr.IsLoopback)
}

// FloatingLifetime is the longest valid lifetime of a floating address, in seconds.
const FloatingLifetime = 3

// IsFloating reports whether an address of the host is a floating address. The VRRP process assigns it with a full
// prefix and a short lifetime. That identifies it even while the daemon does not know the cluster's addresses.
func IsFloating(p netip.Prefix, validSeconds uint32) bool {
	return p.IsSingleIP() && validSeconds <= FloatingLifetime
}
