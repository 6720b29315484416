package nsmonitor

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net/netip"
	"unsafe"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
	"shoal/overlay/vxlan"
)

// watch is the subscription to one namespace.
type watch struct {
	path            string
	id              netns.ID
	route, nftables int      // netlink sockets, or -1
	notified        bool     // a notification has arrived since the last check
	sysctls         []string // the values at the last check
	files           netns.Sysctls
}

// routeGroups are the multicast groups of rtnetlink(7) that announce configuration changes. The group for neighbors
// also announces changes to the forwarding databases of bridges and VXLAN devices.
var routeGroups = []int{
	unix.RTNLGRP_LINK, unix.RTNLGRP_NEIGH, unix.RTNLGRP_TC,
	unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV4_RULE,
	unix.RTNLGRP_IPV6_IFADDR, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_IPV6_RULE,
}

func openWatch(path string) (*watch, error) {
	id, exists := netns.Identify(path)
	if path != "" && !exists {
		return nil, fs.ErrNotExist
	}
	w := &watch{path: path, id: id, route: -1, nftables: -1, notified: true}
	err := netns.Do(path, func() (err error) {
		if w.route, err = subscribe(unix.NETLINK_ROUTE, routeGroups...); err != nil {
			return fmt.Errorf("subscribe to rtnetlink: %w", err)
		}
		if w.nftables, err = subscribe(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES); err != nil {
			return fmt.Errorf("subscribe to nftables: %w", err)
		}
		return nil
	})
	if err != nil {
		w.close()
		return nil, err
	}
	return w, nil
}

// subscribe returns a non-blocking netlink socket that is a member of the groups, or -1 with an error.
func subscribe(protocol int, groups ...int) (int, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, protocol)
	if err != nil {
		return -1, err
	}
	address := unix.SockaddrNetlink{Family: unix.AF_NETLINK}
	for _, group := range groups {
		address.Groups |= 1 << (group - 1)
	}
	if err := unix.Bind(fd, &address); err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

func (w *watch) sockets() [2]int { return [2]int{w.route, w.nftables} }

func (w *watch) close() {
	w.files.Close()
	for _, fd := range w.sockets() {
		if fd >= 0 {
			_ = unix.Close(fd) // Linux releases the descriptor even after an error
		}
	}
}

// isReplaced reports whether the path no longer refers to the watched namespace.
func (w *watch) isReplaced() bool {
	if w.path == "" {
		return false
	}
	id, exists := netns.Identify(w.path)
	return !exists || id != w.id
}

// receiveMax limits the datagrams that one call reads from a socket, so that a process that keeps changing its
// namespace cannot block the caller. It exceeds the capacity of a socket with the default buffer size.
const receiveMax = 4096

// receive empties one of the sockets. It reads only the beginning of each datagram, and the kernel discards the rest.
func (w *watch) receive(fd int) {
	var head [256]byte // enough for a whole address message
	for range receiveMax {
		n, err := unix.Read(fd, head[:])
		if errors.Is(err, unix.EAGAIN) {
			return
		}
		// The usual error is ENOBUFS, which means that the socket was full and the kernel dropped notifications.
		if err != nil || fd != w.route || !isLearnedNeighbor(head[:n]) && !isFloatingRenewal(head[:n]) {
			w.notified = true
		}
	}
	w.notified = true
}

// isLearnedNeighbor reports whether an rtnetlink message is about an entry that the kernel learned from traffic. ARP
// and bridges update such entries all the time. A neighbor message that a process caused contains its port ID.
func isLearnedNeighbor(head []byte) bool {
	if len(head) < unix.SizeofNlMsghdr+unix.SizeofNdMsg {
		return false
	}
	const learned = unix.NUD_INCOMPLETE | unix.NUD_REACHABLE | unix.NUD_STALE | unix.NUD_DELAY | unix.NUD_PROBE
	kind := binary.NativeEndian.Uint16(head[unsafe.Offsetof(unix.NlMsghdr{}.Type):])
	sender := binary.NativeEndian.Uint32(head[unsafe.Offsetof(unix.NlMsghdr{}.Pid):])
	state := binary.NativeEndian.Uint16(head[unix.SizeofNlMsghdr+unsafe.Offsetof(unix.NdMsg{}.State):])
	return (kind == unix.RTM_NEWNEIGH || kind == unix.RTM_DELNEIGH) && sender == 0 && state != 0 && state&^learned == 0
}

// isFloatingRenewal reports whether an rtnetlink message assigns a floating address. Its holder does that every second.
func isFloatingRenewal(message []byte) bool {
	const attributes = unix.SizeofNlMsghdr + unix.SizeofIfAddrmsg
	if len(message) < attributes ||
		binary.NativeEndian.Uint16(message[unsafe.Offsetof(unix.NlMsghdr{}.Type):]) != unix.RTM_NEWADDR {
		return false
	}
	list, err := netlink.UnmarshalAttributes(message[attributes:])
	if err != nil {
		return false
	}
	var addr netip.Addr
	valid := uint32(math.MaxUint32)
	for _, a := range list {
		switch {
		case a.Type == unix.IFA_ADDRESS:
			addr, _ = netip.AddrFromSlice(a.Data) // an invalid address is not floating
		case a.Type == unix.IFA_CACHEINFO && len(a.Data) >= unix.SizeofIfaCacheinfo:
			valid = binary.NativeEndian.Uint32(a.Data[unsafe.Offsetof(unix.IfaCacheinfo{}.Valid):])
		}
	}
	bits := message[unix.SizeofNlMsghdr+unsafe.Offsetof(unix.IfAddrmsg{}.Prefixlen)]
	return vxlan.IsFloating(netip.PrefixFrom(addr, int(bits)), valid)
}
