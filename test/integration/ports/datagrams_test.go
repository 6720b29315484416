//go:build lab

package ports

import (
	"bytes"
	"net"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const datagramPort = 8096

// TestLabDatagrams sends small, fragmented and GSO datagrams through a published port.
func TestLabDatagrams(t *testing.T) {
	n := newNode(t)
	for _, addr := range own { // a larger packet would be lost until the client has learned the overlay's MTU
		n.sh(n.lan, "ip route add %s dev br0 mtu 1450", addr)
	}
	for _, offloads := range []string{"gro off", "gro on rx-udp-gro-forwarding on", "tx off rx off gso off gro off"} {
		n.sh("", "ethtool -K up0 %s", offloads)
		n.sh(n.h2, "ethtool -K up0 %s", offloads)
		n.each(offloads, func(n node, six bool) { datagrams(n, six, "") })
	}
	// A veth pair without offloads segments the datagrams and completes their checksums. The rules then corrupt the
	// datagrams that consist of the letter C, and drop the first fragment of those that consist of the letter L.
	n.sh(n.lan, `ip link add sent type veth peer name received; ethtool -K sent tx off; ethtool -K h1 tso off
		ip link add br1 up type bridge; ip link set h1 master br1
		ip link set sent master br0 up; ip link set received master br1 up
		nft 'table bridge damage { chain c { type filter hook forward priority 0
			iifname received udp dport %d @th,800,8 0x43 @th,800,8 set 0; udp dport %[1]d @th,800,8 0x4c drop; }; }'`,
		datagramPort)
	for _, offloads := range []string{"gro off", "tx on rx on gso on gro on"} {
		n.sh("", "ethtool -K up0 %s", offloads)
		n.each("bad link with "+offloads, func(n node, six bool) { datagrams(n, six, "CL") })
	}
}

// datagrams precedes each intact datagram with a datagram for each letter in damaged. Only intact datagrams may return.
func datagrams(n node, six bool, damaged string) {
	for _, task := range []string{"near", "far"} {
		n.publish([]string{task}, nil, datagramPort)
		c := n.open("udp", newClient(six), at(six, datagramPort))
		raw, err := c.Conn.(*net.UDPConn).SyscallConn()
		n.must(err)
		for _, tt := range []struct{ size, count int }{{5000, 1}, {201, 1}, {1423, 1}, {1473, 1}, {1200, 10}} {
			if tt.count > 1 {
				n.must(raw.Control(func(fd uintptr) {
					n.must(unix.SetsockoptInt(int(fd), unix.SOL_UDP, unix.UDP_SEGMENT, tt.size))
				}))
			}
			var want []byte
			for _, letter := range []byte(damaged + "x") {
				want = slices.Concat([]byte("echo"), bytes.Repeat([]byte{letter}, tt.size-len("echo")))
				_, err := c.Write(bytes.Repeat(want, tt.count))
				n.must(err)
			}
			n.must(c.SetReadDeadline(time.Now().Add(patient())))
			for range tt.count {
				got := make([]byte, 1<<16)
				if size, err := c.Read(got); err != nil || !bytes.Equal(got[:size], want) {
					n.Fatalf("%+v to %s: received %d bytes, %.100q: %v", tt, task, size, got[:size], err)
				}
			}
		}
	}
}
