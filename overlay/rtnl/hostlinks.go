package rtnl

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/overlay/vxlan"
)

// maxMTU is the largest MTU of a bridge or a tunnel in bytes, which is the largest size of an IP packet. The
// loopback's MTU is one more.
const maxMTU = 65535

// HostLinks returns the links of the process's own namespace.
func HostLinks() (vxlan.HostLinks, error) {
	k, err := New(Config{})
	if err != nil {
		return nil, err
	}
	defer k.Close()
	return k.HostLinks()
}

// HasAddr reports whether a link of the process's own namespace has the address. Unlike HostLinks, it lists neither
// links nor routes, which is slow on a host with many containers.
func HasAddr(address netip.Addr) (bool, error) {
	address = address.Unmap().WithZone("")
	family := netlink.FAMILY_V6
	if address.Is4() {
		family = netlink.FAMILY_V4
	}
	addrs, err := Dump(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, family) })
	if err != nil {
		return false, fmt.Errorf("list the host's addresses: %w", err)
	}
	return slices.ContainsFunc(addrs, func(a netlink.Addr) bool { return addr(a.IP) == address && !isFloating(a) }), nil
}

// isFloating reports whether the address is a floating address, which never counts as an address of the host.
func isFloating(a netlink.Addr) bool {
	return a.Flags&unix.IFA_F_PERMANENT == 0 && vxlan.IsFloating(Prefix(a.IPNet), uint32(a.ValidLft))
}

// HostLinks returns the links of the node's own namespace, without floating addresses and host devices.
func (k *Kernel) HostLinks() (vxlan.HostLinks, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s, err := k.open("")
	if err != nil {
		return nil, err
	}
	links, err := Dump(s.netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	addrs, err := Dump(func() ([]netlink.Addr, error) { return s.netlink.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	// Tailscale and wg-quick keep their routes in other tables than main.
	routes, err := ipRoutes(s.netlink, netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	addrsOf, outward, inner := map[int][]netip.Addr{}, map[int]bool{}, innerOf(links)
	floating := map[netip.Prefix]bool{}
	for _, a := range addrs {
		switch ip := addr(a.IP); {
		case isFloating(a):
			floating[Prefix(a.IPNet)] = true
		case ip.Is4() || !ip.IsLinkLocalUnicast():
			addrsOf[a.LinkIndex] = append(addrsOf[a.LinkIndex], ip)
		}
	}
	routesOf := map[int][]netip.Prefix{}
	for _, r := range routes {
		switch {
		case r.Table != unix.RT_TABLE_MAIN && r.Type != unix.RTN_UNICAST: // such as the entries of the table local
		case r.Dst != nil && floating[Prefix(r.Dst)]:
		case r.Dst != nil && Prefix(r.Dst).Bits() > 0:
			routesOf[r.LinkIndex] = append(routesOf[r.LinkIndex], Prefix(r.Dst))
		case r.Table == unix.RT_TABLE_MAIN:
			outward[r.LinkIndex] = true
		}
	}
	qdiscs, err := Dump(func() ([]netlink.Qdisc, error) { return s.netlink.QdiscList(nil) })
	if err != nil {
		return nil, fmt.Errorf("list qdiscs: %w", err)
	}
	queued, filtered := map[int]bool{}, map[int]bool{}
	for _, q := range qdiscs { // a default qdisc has the handle 0
		a := q.Attrs()
		queued[a.LinkIndex] = queued[a.LinkIndex] || a.Parent == netlink.HANDLE_ROOT && a.Handle != 0
		filtered[a.LinkIndex] = filtered[a.LinkIndex] || a.Parent == netlink.HANDLE_INGRESS
	}
	out := make(vxlan.HostLinks, 0, len(links))
	for _, link := range links {
		a := link.Attrs()
		if vxlan.IsHostDevice(link.Type(), a.Name) {
			continue
		}
		out = append(out, vxlan.HostLink{
			Name: a.Name, MTU: min(a.MTU, maxMTU), Up: a.Flags&net.FlagUp != 0, Loopback: a.Flags&net.FlagLoopback != 0,
			Ethernet: a.EncapType == encapEthernet, Layer3: a.EncapType == encapNone,
			DefaultRoute: outward[a.Index], Inner: inner[a.Index],
			Carrier: a.RawFlags&unix.IFF_RUNNING != 0, Port: a.MasterIndex != 0, MAC: a.HardwareAddr.String(),
			IngressFilter: filtered[a.Index] && s.hasForeignFilter(link, netlink.HANDLE_MIN_INGRESS),
			EgressFilter:  filtered[a.Index] && s.hasForeignFilter(link, netlink.HANDLE_MIN_EGRESS),
			Queue:         queued[a.Index],
			Addrs:         addrsOf[a.Index],
			Routes:        routesOf[a.Index],
		})
	}
	return out, nil
}

// innerOf returns the indexes of the bridges whose ports, if any, all belong to containers or virtual machines.
func innerOf(links []netlink.Link) map[int]bool {
	inner := map[int]bool{}
	for _, l := range links {
		if l.Type() == "bridge" {
			inner[l.Attrs().Index] = true
		}
	}
	for _, l := range links {
		if l.Type() != "veth" && l.Type() != "tuntap" {
			delete(inner, l.Attrs().MasterIndex)
		}
	}
	return inner
}

// ipRoutes returns the IPv4 and IPv6 routes that match a filter of the netlink library. It asks for each family by
// itself, because the list of all families has routes of MPLS too, which have no IP prefix.
func ipRoutes(in *netlink.Handle, filter netlink.Route, mask uint64) (out []netlink.Route, err error) {
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		routes, err := Dump(func() ([]netlink.Route, error) { return in.RouteListFiltered(family, &filter, mask) })
		if err != nil {
			return nil, err
		}
		out = append(out, routes...)
	}
	return out, nil
}

// Route leads to a prefix by a link, by way of a gateway if Via is valid.
type Route struct {
	Dest netip.Prefix
	Link string
	Via  netip.Addr
}

// MainRoutes returns the unicast routes in the main table of the caller's namespace, the lowest metric first. Of a
// route with several gateways it has the first.
func MainRoutes() (out []Route, err error) {
	routes, err := ipRoutes(&netlink.Handle{}, netlink.Route{Table: unix.RT_TABLE_MAIN, Type: unix.RTN_UNICAST},
		netlink.RT_FILTER_TABLE|netlink.RT_FILTER_TYPE)
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	slices.SortStableFunc(routes, func(a, b netlink.Route) int { return cmp.Compare(a.Priority, b.Priority) })
	for _, r := range routes {
		if len(r.MultiPath) > 0 {
			r.LinkIndex, r.Gw = r.MultiPath[0].LinkIndex, r.MultiPath[0].Gw
		}
		if link, err := net.InterfaceByIndex(r.LinkIndex); err == nil { // or else it has just gone
			out = append(out, Route{Dest: Prefix(r.Dst), Link: link.Name, Via: addr(r.Gw)})
		}
	}
	return out, nil
}

// bridgeFilters are the settings of br_netfilter. They do not exist if the module is not loaded
// (Documentation/networking/ip-sysctl.rst, bridge-nf-call-iptables).
var bridgeFilters = []string{
	"/proc/sys/net/bridge/bridge-nf-call-iptables",
	"/proc/sys/net/bridge/bridge-nf-call-ip6tables",
}

// BridgesFiltered reports whether bridged IP packets of both families in this process's network namespace pass its IP
// filters as if they were routed.
func (*Kernel) BridgesFiltered() (bool, error) {
	for _, name := range bridgeFilters {
		raw, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			return false, nil
		}
		if err != nil {
			return false, fmt.Errorf("check whether bridge netfilter is enabled: %w", err)
		}
		if string(bytes.TrimSpace(raw)) == "0" {
			return false, nil
		}
	}
	return true, nil
}
