package gossip

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// rawUDP reads and writes without telling Go's scheduler, which is safe because the socket never blocks. An ordinary
// system call wakes the runtime's monitor thread, which then polls every 20 µs until the process is idle again. That
// costs more than the probe for which the process woke up.
type rawUDP struct {
	*net.UDPConn
	raw syscall.RawConn
	is4 bool
}

func withRawCalls(c *net.UDPConn, at netip.Addr) net.PacketConn {
	raw, err := c.SyscallConn()
	if err != nil || at.Zone() != "" || at.IsUnspecified() { // package net handles zones and dual-stack sockets
		return c
	}
	return rawUDP{c, raw, at.Unmap().Is4()}
}

// sockaddr has room for sockaddr_in and sockaddr_in6, which start with the family and the port.
type sockaddr [unix.SizeofSockaddrInet6]byte

func (c rawUDP) ip(s *sockaddr) []byte {
	if c.is4 {
		return s[unsafe.Offsetof(unix.RawSockaddrInet4{}.Addr):][:net.IPv4len]
	}
	return s[unsafe.Offsetof(unix.RawSockaddrInet6{}.Addr):][:net.IPv6len]
}

// ReadFrom implements net.PacketConn.
func (c rawUDP) ReadFrom(b []byte) (int, net.Addr, error) {
	var from sockaddr
	n, err := retry(c.raw.Read, func(fd uintptr) (uintptr, uintptr, syscall.Errno) {
		size := uint32(len(from))
		return unix.RawSyscall6(unix.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), 0,
			uintptr(unsafe.Pointer(&from)), uintptr(unsafe.Pointer(&size)))
	})
	if err != nil {
		return 0, nil, fmt.Errorf("read a UDP packet: %w", err)
	}
	return n, &net.UDPAddr{IP: c.ip(&from), Port: int(binary.BigEndian.Uint16(from[2:]))}, nil
}

// WriteTo implements net.PacketConn. Its errors have the type that memberlist treats as a failure of the peer.
func (c rawUDP) WriteTo(b []byte, addr net.Addr) (int, error) {
	target, ok := addr.(*net.UDPAddr)
	if !ok || target.Zone != "" || (target.IP.To4() != nil) != c.is4 {
		return c.UDPConn.WriteTo(b, addr)
	}
	var to sockaddr
	family, ip := uint16(unix.AF_INET6), target.IP
	if c.is4 {
		family, ip = unix.AF_INET, ip.To4()
	}
	binary.NativeEndian.PutUint16(to[:], family)
	binary.BigEndian.PutUint16(to[2:], uint16(target.Port))
	copy(c.ip(&to), ip)
	n, err := retry(c.raw.Write, func(fd uintptr) (uintptr, uintptr, syscall.Errno) {
		return unix.RawSyscall6(unix.SYS_SENDTO, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), 0,
			uintptr(unsafe.Pointer(&to)), uintptr(len(to)))
	})
	if err != nil {
		return 0, &net.OpError{Op: "write", Net: "udp", Source: c.LocalAddr(), Addr: addr, Err: err}
	}
	return n, nil
}

// retry repeats a system call whenever the socket becomes ready, until the call no longer fails with EAGAIN.
func retry(whenReady func(func(uintptr) bool) error, call func(fd uintptr) (_, _ uintptr, _ syscall.Errno)) (int, error) {
	var n uintptr
	var errno syscall.Errno
	err := whenReady(func(fd uintptr) bool {
		n, _, errno = call(fd)
		return errno != unix.EAGAIN
	})
	if err == nil && errno != 0 {
		err = errno
	}
	return int(n), err
}
