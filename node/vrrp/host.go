package vrrp

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/node/sidecar"
	"shoal/overlay/floating"
	"shoal/overlay/rtnl"
)

// maxReads bounds the messages that one round of the loop reads from a socket, so that a flood cannot stop the timers.
const maxReads = 512

// host implements floating.Host. It uses packet sockets, which the host's firewall does not filter. The process's mutex
// guards it.
type host struct {
	logger *slog.Logger
	// sockets has the packet socket, and for IPv6 also the socket that is a member of the multicast group.
	sockets map[socketKey][]int
	// renewed is the time of the last request on renew, and sendFailed that of the last log line about a lost frame.
	renewed, sendFailed time.Time
	renew               chan struct{}

	// assigning guards assigned, and orders the changes of addresses in the kernel.
	assigning sync.Mutex
	assigned  map[assignment]bool
}

type socketKey struct {
	index     int
	etherType uint16
}

type assignment struct {
	index int
	addr  netip.Addr
}

func newHost(logger *slog.Logger) *host {
	h := &host{
		logger: logger, sockets: map[socketKey][]int{}, renew: make(chan struct{}, 1), assigned: map[assignment]bool{},
	}
	go func() {
		for range h.renew {
			h.renewAll()
		}
	}()
	return h
}

// listen opens the sockets that an election for the addresses requires.
func (h *host) listen(index int, addrs []netip.Addr) error {
	for _, addr := range addrs {
		etherTypes := []uint16{floating.EtherTypeIPv6}
		if addr.Is4() {
			etherTypes = []uint16{floating.EtherTypeIPv4, floating.EtherTypeARP}
		}
		for _, etherType := range etherTypes {
			key := socketKey{index, etherType}
			if h.sockets[key] != nil {
				continue
			}
			fds, err := openSocket(key, addr)
			if err != nil {
				sidecar.CloseAll(fds)
				return fmt.Errorf("the node failed to open a packet socket: %w", err)
			}
			h.sockets[key] = fds
		}
	}
	return nil
}

// openSocket binds to one interface and one EtherType, so that the kernel runs the filter for no other traffic. The
// caller must close the descriptors, also after an error.
func openSocket(key socketKey, addr netip.Addr) (fds []int, err error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	group, mac := floating.Group(addr)
	membership := unix.PacketMreq{Ifindex: int32(key.index), Type: unix.PACKET_MR_MULTICAST, Alen: uint16(len(mac))}
	copy(membership.Address[:], mac[:])
	program := filter(key.etherType)
	const controlPriority = 7 // TC_PRIO_CONTROL
	err = errors.Join(
		unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER,
			&unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PRIORITY, controlPriority),
		unix.SetsockoptPacketMreq(fd, unix.SOL_PACKET, unix.PACKET_ADD_MEMBERSHIP, &membership),
		unix.Bind(fd, &unix.SockaddrLinklayer{
			Ifindex: key.index, Protocol: binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, key.etherType)),
		}))
	if err != nil || addr.Is4() {
		return []int{fd}, err
	}
	// Switches always flood the IPv4 group, but may forward the IPv6 group only to hosts that report it with MLD.
	member, err := unix.Socket(unix.AF_INET6, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return []int{fd}, err
	}
	return []int{fd, member}, unix.SetsockoptIPv6Mreq(member, unix.IPPROTO_IPV6, unix.IPV6_JOIN_GROUP,
		&unix.IPv6Mreq{Multiaddr: group.As16(), Interface: uint32(key.index)})
}

// filter returns a classic BPF program that accepts ARP, VRRP and neighbor advertisements.
func filter(etherType uint16) []unix.SockFilter {
	load := func(offset uint32) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: 14 + offset}
	}
	skip := func(value uint32, ifEqual, otherwise uint8) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: value, Jt: ifEqual, Jf: otherwise}
	}
	accept, drop := unix.SockFilter{Code: unix.BPF_RET, K: 1 << 16}, unix.SockFilter{Code: unix.BPF_RET}
	switch etherType {
	case floating.EtherTypeIPv4:
		return []unix.SockFilter{load(9), skip(floating.ProtocolVRRP, 0, 1), accept, drop}
	case floating.EtherTypeIPv6:
		return []unix.SockFilter{
			load(6), skip(floating.ProtocolVRRP, 3, 0), skip(floating.ProtocolICMPv6, 0, 3),
			load(40), skip(floating.NeighborAdvertisement, 0, 1), accept, drop,
		}
	}
	return []unix.SockFilter{accept}
}

func (h *host) closeUnused(used map[int]bool) {
	for key, fds := range h.sockets {
		if !used[key.index] {
			delete(h.sockets, key)
			go sidecar.CloseAll(fds) // closing a packet socket waits for an RCU grace period
		}
	}
}

// receive passes the pending packets to handle.
func (h *host) receive(buffer []byte, handle func(index int, p floating.Packet)) {
	for key, fds := range h.sockets {
		for range maxReads {
			n, from, err := unix.Recvfrom(fds[0], buffer, 0)
			if err != nil { // no packet is pending, or the interface is down
				break
			}
			// The socket also receives the frames of the interface's VLANs.
			link, ok := from.(*unix.SockaddrLinklayer)
			if !ok || link.Ifindex != key.index || link.Pkttype == unix.PACKET_OTHERHOST {
				continue
			}
			if packet, ok := floating.Parse(buffer[:n]); ok {
				handle(key.index, packet)
			}
		}
	}
}

// Send implements floating.Host.
func (h *host) Send(link floating.Link, frame []byte) {
	_, err := unix.Write(h.sockets[socketKey{link.Index, binary.BigEndian.Uint16(frame[12:])}][0], frame)
	if err != nil && time.Since(h.sendFailed) > time.Minute {
		h.sendFailed = time.Now()
		h.logger.Warn("failed to send a frame for a floating address", "interface", link.Name, "error", err)
	}
}

// Assign implements floating.Host.
func (h *host) Assign(link floating.Link, addrs []netip.Addr) error {
	h.assigning.Lock()
	defer h.assigning.Unlock()
	for _, addr := range addrs {
		a := assignment{link.Index, addr}
		err := netlink.AddrAdd(a.request())
		if errors.Is(err, unix.EEXIST) { // from an earlier process, or the node's own address since the last scan
			if h.hostOwned()[a] {
				return ownAddressError(addr, link.Name)
			}
			err = netlink.AddrReplace(a.request())
		}
		if err != nil {
			return fmt.Errorf("the node failed to add %s to %s: %w", addr, link.Name, err)
		}
		h.assigned[a] = true
	}
	return nil
}

// Unassign implements floating.Host.
func (h *host) Unassign(link floating.Link, addrs []netip.Addr) {
	h.forget(link, addrs)
	owned := h.hostOwned()
	for _, addr := range addrs {
		if owned[assignment{link.Index, addr}] {
			continue
		}
		err := netlink.AddrDel(assignment{link.Index, addr}.request())
		if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) && !errors.Is(err, unix.ENODEV) {
			h.logger.Warn("failed to remove a floating address, which will expire", "address", addr, "error", err)
		}
	}
}

// hostOwned returns the node's own addresses that the kernel would confuse with an assignment. A renewal would make
// such an address expire. IPv4 addresses with different prefix lengths are distinct, but IPv6 addresses are not.
func (h *host) hostOwned() map[assignment]bool {
	addrs, err := listAddrs()
	if err != nil {
		h.logger.Warn("failed to check for the node's own addresses", "error", err)
	}
	owned := map[assignment]bool{}
	for _, a := range addrs {
		if p := rtnl.Prefix(a.IPNet); !isFloating(a) && (p.IsSingleIP() || p.Addr().Is6()) {
			owned[assignment{a.LinkIndex, p.Addr()}] = true
		}
	}
	return owned
}

// forget ends the renewal of the addresses.
func (h *host) forget(link floating.Link, addrs []netip.Addr) {
	h.assigning.Lock()
	defer h.assigning.Unlock()
	for _, addr := range addrs {
		delete(h.assigned, assignment{link.Index, addr})
	}
}

// renewIfDue starts a renewal. Only the loop calls it, so the addresses expire if the loop is stuck. The loop does not
// wait for the result, because the kernel's lock for network changes is busy while containers start and stop.
func (h *host) renewIfDue(now time.Time) {
	if now.Sub(h.renewed) > floating.Lifetime/3-floating.Interval {
		h.renewed = now
		trigger(h.renew)
	}
}

func (h *host) renewAll() {
	h.assigning.Lock()
	all := slices.Collect(maps.Keys(h.assigned))
	h.assigning.Unlock()
	if len(all) == 0 {
		return
	}
	owned := h.hostOwned()
	for _, a := range all {
		h.assigning.Lock()
		if h.assigned[a] && !owned[a] {
			if err := netlink.AddrReplace(a.request()); err != nil {
				h.logger.Warn("failed to renew a floating address", "address", a.addr, "error", err)
			}
		}
		h.assigning.Unlock()
	}
}

// request describes an address that the host never selects as a source. An IPv6 address is deprecated. An IPv4 address
// is in no subnet and the source of no route.
func (a assignment) request() (netlink.Link, *netlink.Addr) {
	bits := a.addr.BitLen()
	addr := &netlink.Addr{
		IPNet: &net.IPNet{IP: a.addr.AsSlice(), Mask: net.CIDRMask(bits, bits)},
		Flags: unix.IFA_F_NOPREFIXROUTE, ValidLft: int(floating.Lifetime / time.Second), PreferedLft: 0,
	}
	if a.addr.Is6() {
		addr.Flags |= unix.IFA_F_NODAD
	}
	return &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: a.index}}, addr
}
