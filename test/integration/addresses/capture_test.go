//go:build lab

package addresses

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
)

// packet is an IP or ARP packet that an interface has received.
type packet struct {
	at       time.Time
	link     string
	from, to netip.Addr
	head     []byte // the beginning of the frame's payload
}

// resetFrom returns the sender of a TCP reset, or the zero value for any other packet.
func (p packet) resetFrom() netip.AddrPort {
	const flagsOffset, resetFlag = 13, 0x04
	protocol, segment := p.head[9], p.head[20:] // no packet in the lab has IP options
	if p.from.Is6() {
		protocol, segment = p.head[6], p.head[40:]
	}
	if protocol != unix.IPPROTO_TCP || segment[flagsOffset]&resetFlag == 0 {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(p.from, binary.BigEndian.Uint16(segment))
}

// capture records the packets that the interfaces of a namespace receive, and that keep accepts. The returned function
// ends the capture, and fails the test if the kernel has dropped a packet.
func (c *cluster) capture(namespace string, keep func(packet) bool) (stop func() []packet) {
	c.Helper()
	var fd int
	names := map[int]string{}
	c.must(netns.Do(namespace, func() error {
		links, err := net.Interfaces()
		for _, l := range links {
			names[l.Index] = l.Name
		}
		all := binary.NativeEndian.Uint16([]byte{0, unix.ETH_P_ALL})
		if err == nil {
			fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, int(all))
		}
		return err
	}))
	c.must(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 64<<20),
		unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1))
	ended, result := make(chan struct{}), make(chan []packet)
	go func() { result <- readPackets(fd, names, keep, ended) }()
	stop = sync.OnceValue(func() []packet {
		close(ended)
		packets := <-result
		stats, err := unix.GetsockoptTpacketStats(fd, unix.SOL_PACKET, unix.PACKET_STATISTICS)
		if err := errors.Join(err, unix.Close(fd)); err != nil || stats.Drops > 0 {
			c.Errorf("the capture is incomplete: %+v %v", stats, err)
		}
		return packets
	})
	c.Cleanup(func() { stop() })
	return stop
}

func readPackets(fd int, names map[int]string, keep func(packet) bool, ended <-chan struct{}) (packets []packet) {
	for isLast := false; ; {
		var frame [74]byte                           // the headers of Ethernet, IPv6 and TCP
		_, from, _ := unix.Recvfrom(fd, frame[:], 0) // it fails if no packet is pending
		link, received := from.(*unix.SockaddrLinklayer)
		switch {
		case !received && isLast:
			return packets
		case !received:
			select {
			case <-ended:
				isLast = true
			case <-time.After(5 * time.Millisecond):
			}
			continue
		}
		p, body := packet{at: time.Now(), link: names[link.Ifindex], head: frame[14:]}, frame[14:]
		switch binary.BigEndian.Uint16(frame[12:]) {
		case unix.ETH_P_IP:
			p.from, p.to = netip.AddrFrom4([4]byte(body[12:])), netip.AddrFrom4([4]byte(body[16:]))
		case unix.ETH_P_IPV6:
			p.from, p.to = netip.AddrFrom16([16]byte(body[8:])), netip.AddrFrom16([16]byte(body[24:]))
		case unix.ETH_P_ARP:
			p.from = netip.AddrFrom4([4]byte(body[14:]))
		}
		if p.from.IsValid() && keep(p) {
			packets = append(packets, p)
		}
	}
}
