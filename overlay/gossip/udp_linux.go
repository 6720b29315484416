package gossip

import (
	"encoding/binary"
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

// message is struct mmsghdr of recvmmsg(2).
type message struct {
	header unix.Msghdr
	length uint32
}

// readEach implements packetReader. It requests two packets in each call. Receiving fewer shows that the socket is
// empty, which saves the call that would fail with EAGAIN.
func (c rawUDP) readEach(receive func(packet []byte, from net.Addr) (more bool)) error {
	var messages [2]message
	var senders [len(messages)]sockaddr
	var buffers [len(messages)][]byte
	for i := range messages {
		buffers[i] = make([]byte, packetBytesMax)
		messages[i].header = unix.Msghdr{Name: &senders[i][0], Iov: &unix.Iovec{Base: &buffers[i][0]}, Iovlen: 1}
		messages[i].header.Iov.SetLen(packetBytesMax)
	}
	var errno syscall.Errno
	// Read calls the function again after each new packet, including a packet that arrived during the previous call.
	err := c.raw.Read(func(fd uintptr) (done bool) {
		for n := uintptr(len(messages)); n == uintptr(len(messages)); {
			for i := range messages {
				messages[i].header.Namelen = unix.SizeofSockaddrInet6
			}
			n, _, errno = unix.RawSyscall6(unix.SYS_RECVMMSG, fd, uintptr(unsafe.Pointer(&messages)), n, 0, 0, 0)
			if errno != 0 {
				return errno != unix.EAGAIN
			}
			for i := range n {
				from := senders[i]
				sender := &net.UDPAddr{IP: c.ip(&from), Port: int(binary.BigEndian.Uint16(from[2:]))}
				if !receive(buffers[i][:messages[i].length], sender) {
					return true
				}
			}
		}
		return false
	})
	if err == nil && errno != 0 {
		return errno
	}
	return err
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
	var errno syscall.Errno
	err := c.raw.Write(func(fd uintptr) (done bool) {
		_, _, errno = unix.RawSyscall6(unix.SYS_SENDTO, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))),
			uintptr(len(b)), 0, uintptr(unsafe.Pointer(&to)), uintptr(len(to)))
		return errno != unix.EAGAIN
	})
	if err == nil && errno != 0 {
		err = errno
	}
	if err != nil {
		return 0, &net.OpError{Op: "write", Net: "udp", Source: c.LocalAddr(), Addr: addr, Err: err}
	}
	return len(b), nil
}
