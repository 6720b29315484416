package nsmonitor

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// source is a kind of socket on which the kernel announces changes.
type source struct {
	name string
	// open returns a non-blocking socket, or -1 with an error.
	open func() (int, error)
	// isChange examines the beginning of a datagram. If it is nil, every datagram announces a change.
	isChange func(head []byte) bool
	// underlayOnly marks the sources for Monitor.Underlays. A kernel without IPsec or IPv6 may lack them.
	underlayOnly bool
}

// routeGroups are the multicast groups of rtnetlink(7) that announce configuration changes. The group for neighbors
// also announces changes to the forwarding databases of bridges and VXLAN devices. The netconf groups announce a few
// sysctls, such as forwarding and rp_filter.
var routeGroups = []int{
	unix.RTNLGRP_LINK, unix.RTNLGRP_NEIGH, unix.RTNLGRP_TC,
	unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV4_RULE, unix.RTNLGRP_IPV4_NETCONF,
	unix.RTNLGRP_IPV6_IFADDR, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_IPV6_RULE, unix.RTNLGRP_IPV6_NETCONF,
}

// These constants are from linux/xfrm.h, RFC 792 and RFC 4443.
const (
	xfrmGroupExpire, xfrmGroupPolicy         = 2, 4
	icmpUnreachable, icmpFragmentationNeeded = 3, 4
	icmp6PacketTooBig                        = 2
)

var sources = []source{
	{
		name:     "rtnetlink",
		open:     func() (int, error) { return subscribe(unix.NETLINK_ROUTE, routeGroups...) },
		isChange: func(head []byte) bool { return !isLearnedNeighbor(head) && !isFloatingRenewal(head) },
	},
	{name: "nftables", open: func() (int, error) { return subscribe(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES) }},
	{
		name: "IPsec policies", underlayOnly: true,
		open: func() (int, error) { return subscribe(unix.NETLINK_XFRM, xfrmGroupExpire, xfrmGroupPolicy) },
	},
	// The kernel does not announce a learned path MTU, but it passes the ICMP message to raw sockets.
	{name: "ICMP errors", underlayOnly: true, open: listenICMP, isChange: isFragmentationNeeded},
	{name: "ICMPv6 errors", underlayOnly: true, open: listenICMP6},
}

func rawSocket(family, protocol int, configure func(fd int) error) (int, error) {
	fd, err := unix.Socket(family, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, protocol)
	if err != nil {
		return -1, fmt.Errorf("open a socket: %w", err)
	}
	if err := configure(fd); err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

// subscribe returns a netlink socket that is a member of the groups.
func subscribe(protocol int, groups ...int) (int, error) {
	address := unix.SockaddrNetlink{Family: unix.AF_NETLINK}
	for _, group := range groups {
		address.Groups |= 1 << (group - 1)
	}
	return rawSocket(unix.AF_NETLINK, protocol, func(fd int) error { return unix.Bind(fd, &address) })
}

func listenICMP() (int, error) {
	return rawSocket(unix.AF_INET, unix.IPPROTO_ICMP, func(fd int) error {
		return unix.SetsockoptInt(fd, unix.SOL_RAW, unix.ICMP_FILTER, ^(1 << icmpUnreachable)) // the types to block
	})
}

func listenICMP6() (int, error) {
	var blocked unix.ICMPv6Filter
	for i := range blocked.Data {
		blocked.Data[i] = ^uint32(0)
	}
	blocked.Data[0] &^= 1 << icmp6PacketTooBig
	return rawSocket(unix.AF_INET6, unix.IPPROTO_ICMPV6, func(fd int) error {
		return unix.SetsockoptICMPv6Filter(fd, unix.SOL_ICMPV6, unix.ICMPV6_FILTER, &blocked)
	})
}

func isFragmentationNeeded(packet []byte) bool {
	if len(packet) == 0 {
		return false
	}
	icmp := packet[min(4*int(packet[0]&0xf), len(packet)):] // after the IPv4 header
	return len(icmp) >= 2 && icmp[0] == icmpUnreachable && icmp[1] == icmpFragmentationNeeded
}

// isUnsupported reports whether a socket failed because the kernel lacks its protocol.
func isUnsupported(err error) bool {
	return errors.Is(err, unix.EPROTONOSUPPORT) || errors.Is(err, unix.EAFNOSUPPORT)
}
