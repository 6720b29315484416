package vrrp

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/overlay/floating"
	"shoal/overlay/rtnl"
	"shoal/overlay/vxlan"
)

// containerLinks matches the names of Shoal's and Docker's own interfaces. The type does not identify them, because an
// uplink can also be a bridge or a veth.
var containerLinks = regexp.MustCompile(`^(shoal_.*|s[gl].{12}|docker0|docker_gwbridge|br-[0-9a-f]{12})$`)

// hostLink is an interface that has an address other than a link-local address.
type hostLink struct {
	floating.Link
	// usable is set for an uplink that uses ARP and neighbor discovery.
	usable, up bool
	// own has the host's addresses with their prefix lengths, and onLink the IPv6 routes without a gateway.
	own, onLink []netip.Prefix
	// floating has the addresses that a VRRP process has assigned.
	floating []netip.Addr
}

// readLinks returns the interfaces in the order of their indexes. It does not list all links, because a node has
// several for each container.
func readLinks() (links []hostLink, err error) {
	addrs, err := listAddrs()
	if err != nil {
		return nil, err
	}
	byIndex, needRoutes := map[int]hostLink{}, false
	for _, a := range addrs {
		l, p := byIndex[a.LinkIndex], rtnl.Prefix(a.IPNet)
		if isFloating(a) {
			l.floating = append(l.floating, p.Addr())
		} else {
			l.own = append(l.own, p)
			needRoutes = needRoutes || p.Bits() == 128 && p.Addr().IsGlobalUnicast()
		}
		byIndex[a.LinkIndex] = l
	}
	if needRoutes { // DHCPv6 assigns a /128, and router advertisements provide the subnet
		routes, err := rtnl.Dump(func() ([]netlink.Route, error) { return netlink.RouteList(nil, netlink.FAMILY_V6) })
		if err != nil {
			return nil, fmt.Errorf("list the host's routes: %w", err)
		}
		for _, r := range routes {
			l, dst := byIndex[r.LinkIndex], rtnl.Prefix(r.Dst)
			if r.Gw == nil && r.Type == unix.RTN_UNICAST && dst.Bits() > 0 {
				l.onLink = append(l.onLink, dst)
				byIndex[r.LinkIndex] = l
			}
		}
	}
	for _, index := range slices.Sorted(maps.Keys(byIndex)) {
		l := byIndex[index]
		if !slices.ContainsFunc(l.own, func(p netip.Prefix) bool { return p.Addr().IsGlobalUnicast() }) {
			continue
		}
		link, err := netlink.LinkByIndex(index)
		if errors.As(err, new(netlink.LinkNotFoundError)) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("read interface %d: %w", index, err)
		}
		a := link.Attrs()
		l.Index, l.Name, l.up = index, a.Name, isUp(a.RawFlags)
		l.usable = a.EncapType == "ether" && copy(l.MAC[:], a.HardwareAddr) == len(l.MAC) &&
			a.RawFlags&unix.IFF_NOARP == 0 && !containerLinks.MatchString(a.Name)
		links = append(links, l)
	}
	return links, nil
}

func listAddrs() ([]netlink.Addr, error) {
	addrs, err := rtnl.Dump(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("list the host's addresses: %w", err)
	}
	return addrs, nil
}

// isFloating reports whether a VRRP process has assigned the address.
func isFloating(a netlink.Addr) bool {
	return vxlan.IsFloating(rtnl.Prefix(a.IPNet), uint32(a.ValidLft)) && a.Flags&unix.IFA_F_NOPREFIXROUTE != 0 &&
		a.PreferedLft == 0
}

// findOwned returns the first of the addresses that is the node's own address, and its interface. The address is
// invalid if there is none.
func findOwned(links []hostLink, addrs []netip.Addr) (netip.Addr, hostLink) {
	for _, l := range links {
		for _, p := range l.own {
			if slices.Contains(addrs, p.Addr()) {
				return p.Addr(), l
			}
		}
	}
	return netip.Addr{}, hostLink{}
}

func ownAddressError(addr netip.Addr, link string) error {
	return fmt.Errorf("%s is a node's own address on %s: choose an unused address", addr, link)
}

func isUp(flags uint32) bool {
	const up = unix.IFF_UP | unix.IFF_RUNNING | unix.IFF_LOWER_UP
	return flags&up == up
}

func linkDownError(name string) error {
	return fmt.Errorf("the interface %s is down or has no carrier", name)
}

// subnet returns the link's smallest subnet that contains addr. It is invalid if there is none.
func (l hostLink) subnet(addr netip.Addr) (best netip.Prefix) {
	for _, p := range slices.Concat(l.own, l.onLink) {
		if p.Contains(addr) && p.Bits() > best.Bits() && !p.IsSingleIP() {
			best = p
		}
	}
	return best
}

// chooseLink returns the interface for the addresses, or the reason why there is none. It keeps the current interface
// while that works, because a change causes a failover.
func chooseLink(links []hostLink, addrs []netip.Addr, current int) (best hostLink, err error) {
	err = fmt.Errorf("no Ethernet interface of the node is in the subnet of %s: choose an address in a subnet of the "+
		"node (a cloud server with a /32 address requires the provider's floating IP or load balancer)", addrs[0])
	for _, l := range links {
		subnet := l.subnet(addrs[0])
		if !l.usable || !subnet.IsValid() {
			continue
		}
		if problem := l.check(addrs); problem != nil {
			err = problem
		} else if best.Index == 0 || l.Index == current ||
			best.Index != current && subnet.Bits() > best.subnet(addrs[0]).Bits() {
			best = l
		}
	}
	if best.Index == 0 {
		return best, err
	}
	best.Source = best.subnet(addrs[0]).Addr()
	// RFC 9568 requires a link-local source for IPv6. The subnet of a route is no address of the node.
	for _, p := range best.own {
		if addrs[0].Is6() && p.Addr().Is6() && !best.Source.IsLinkLocalUnicast() {
			best.Source = p.Addr()
		}
	}
	return best, nil
}

// check returns the reason why a link in the subnet of the first address cannot hold the addresses.
func (l hostLink) check(addrs []netip.Addr) error {
	if !l.up {
		return linkDownError(l.Name)
	}
	for _, addr := range addrs {
		subnet := l.subnet(addr).Masked()
		if !subnet.IsValid() {
			return fmt.Errorf("the interface %s is in the subnet of %s but not of %s: "+
				"choose addresses on the same network", l.Name, addrs[0], addr)
		}
		pointToPoint := subnet.Bits() == addr.BitLen()-1
		if !pointToPoint && (addr == subnet.Addr() || addr.Is4() && !subnet.Contains(addr.Next())) {
			return fmt.Errorf("%s is the network or broadcast address of %s: choose another address", addr, subnet)
		}
	}
	return nil
}

func subscribeLinks() (int, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.NETLINK_ROUTE)
	if err != nil {
		return 0, err
	}
	return fd, unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: unix.RTMGRP_LINK})
}

// receiveLinkEvents passes the pending events to handle, and reports whether events were lost.
func receiveLinkEvents(fd int, buffer []byte, handle func(index int, up bool)) (lost bool) {
	for range maxReads {
		n, err := unix.Read(fd, buffer)
		if err != nil {
			return lost || !errors.Is(err, unix.EAGAIN)
		}
		messages, err := syscall.ParseNetlinkMessage(buffer[:n])
		lost = lost || err != nil
		for _, m := range messages {
			if len(m.Data) >= unix.SizeofIfInfomsg && m.Data[0] == unix.AF_UNSPEC { // not about a bridge port
				handle(int(binary.NativeEndian.Uint32(m.Data[4:])),
					m.Header.Type == unix.RTM_NEWLINK && isUp(binary.NativeEndian.Uint32(m.Data[8:])))
			}
		}
	}
	return lost
}
