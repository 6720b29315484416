//go:build lab

package fastpath_test

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
)

// Several datagrams are sent with one call, as in QUIC. The kernel keeps them in one GSO packet as long as it can.
func TestLabUDPGSO(t *testing.T) { forEachAttachMode(t, testDatagrams) }

func testDatagrams(t *testing.T, noTCX bool) {
	h := pair(t, noTCX, true, true)
	for _, to := range h {
		for _, addr := range addrs(to.number, 2) {
			at := netip.AddrPortFrom(addr, echoPort)
			to.echo(to.task(2), at)
			h[0].meets(h[0].task(1), at)
			h[0].sendAtOnce(h[0].task(1), at)
		}
	}
}

// sendAtOnce sends datagrams with one call and waits for the echo of each.
func (h *host) sendAtOnce(namespace string, to netip.AddrPort) {
	h.Helper()
	h.sendBatches(namespace, to, 20)
}

// sendBatches is sendAtOnce for several calls on one socket, each with so many datagrams.
func (h *host) sendBatches(namespace string, to netip.AddrPort, counts ...int) {
	h.Helper()
	const size = 1200
	var conn net.Conn
	h.must(netns.Do(namespace, func() (err error) { conn, err = net.Dial("udp", to.String()); return err }))
	defer conn.Close()
	raw, err := conn.(*net.UDPConn).SyscallConn()
	h.must(err)
	h.must(raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_UDP, unix.UDP_SEGMENT, size) }))
	h.must(err)
	h.must(conn.SetDeadline(time.Now().Add(2 * time.Second)))
	for _, count := range counts {
		_, err = conn.Write(make([]byte, count*size))
		h.must(err)
		for i := range count {
			if n, err := conn.Read(make([]byte, 1<<16)); err != nil || n != size {
				h.Errorf("%s: of datagram %d of %d, %d of %d bytes came back: %v", to, i+1, count, n, size, err)
				return
			}
		}
	}
}
