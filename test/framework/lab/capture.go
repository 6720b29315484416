package lab

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
)

// Flow identifies IP packets that a host sent. The ports are 0 except for TCP and UDP.
type Flow struct {
	Protocol uint8
	From, To netip.AddrPort
	// WireGuard is set for UDP packets that start with the header of a WireGuard message.
	WireGuard bool
}

// Capture records the packets that a host sends to its router or to a neighbor, before any NAT. The kernel buffers up
// to captureBuffer bytes between two calls of Flows. ClearKernel ends the capture.
type Capture struct{ fd int }

const (
	captureBuffer = 256 << 20
	captureLength = 96
)

// Capture starts a capture at the other end of a host's link. The caller must close it.
func (l *Lab) Capture(h Host) (*Capture, error) {
	c := &Capture{}
	err := netns.Do(Host{Namespace: l.lan()}.NamespacePath(), func() error {
		link, err := net.InterfaceByName(h.Name)
		if err != nil {
			return err
		}
		c.fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		all := binary.NativeEndian.Uint16([]byte{0, unix.ETH_P_ALL})
		err = errors.Join(unix.SetsockoptInt(c.fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, captureBuffer/2),
			unix.SetsockoptInt(c.fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1),
			unix.Bind(c.fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: link.Index}))
		if err != nil {
			return errors.Join(err, c.Close())
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("capture the packets of %s: %w", h.Name, err)
	}
	return c, nil
}

// Close ends the capture.
func (c *Capture) Close() error { return unix.Close(c.fd) }

// Flows returns the number of packets in each flow since the previous call. It fails if the kernel dropped a packet.
func (c *Capture) Flows() (map[Flow]int, error) {
	flows := map[Flow]int{}
	for {
		var frame [captureLength]byte
		_, err := unix.Read(c.fd, frame[:])
		if errors.Is(err, unix.EAGAIN) {
			break
		}
		// The socket reports ENETDOWN once after a power cut, and continues when the link is up.
		if err != nil && !errors.Is(err, unix.ENETDOWN) {
			return nil, fmt.Errorf("read the capture: %w", err)
		}
		if flow, ok := parseFlow(frame); ok {
			flows[flow]++
		}
	}
	stats, err := unix.GetsockoptTpacketStats(c.fd, unix.SOL_PACKET, unix.PACKET_STATISTICS)
	if err == nil && stats.Drops > 0 {
		err = fmt.Errorf("the capture lost %d packets", stats.Drops)
	}
	return flows, err
}

// parseFlow parses the start of an Ethernet frame. It ignores IPv4 fragments after the first.
func parseFlow(frame [captureLength]byte) (f Flow, ok bool) {
	var from, to netip.Addr
	var payload []byte
	switch ip := frame[14:]; binary.BigEndian.Uint16(frame[12:]) {
	case unix.ETH_P_IP:
		from, to = netip.AddrFrom4([4]byte(ip[12:])), netip.AddrFrom4([4]byte(ip[16:]))
		f.Protocol, payload, ok = ip[9], ip[4*(ip[0]&15):], binary.BigEndian.Uint16(ip[6:])&0x1fff == 0
	case unix.ETH_P_IPV6:
		from, to = netip.AddrFrom16([16]byte(ip[8:])), netip.AddrFrom16([16]byte(ip[24:]))
		f.Protocol, payload, ok = ip[6], ip[40:], true
	}
	var fromPort, toPort uint16
	if f.Protocol == unix.IPPROTO_TCP || f.Protocol == unix.IPPROTO_UDP {
		fromPort, toPort = binary.BigEndian.Uint16(payload), binary.BigEndian.Uint16(payload[2:])
		messageType := binary.LittleEndian.Uint32(payload[8:])
		f.WireGuard = f.Protocol == unix.IPPROTO_UDP && messageType >= 1 && messageType <= 4
	}
	f.From, f.To = netip.AddrPortFrom(from, fromPort), netip.AddrPortFrom(to, toPort)
	return f, ok
}
