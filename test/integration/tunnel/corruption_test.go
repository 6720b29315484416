//go:build lab

package tunnel

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// datagram returns a UDP header and a payload, with a checksum that the kernel does not have to complete.
func datagram(from, to netip.AddrPort, payload []byte) []byte {
	length := uint16(8 + len(payload))
	var header []byte
	for _, field := range []uint16{from.Port(), to.Port(), length, 0} {
		header = binary.BigEndian.AppendUint16(header, field)
	}
	sum := uint32(length) + 17
	words := slices.Concat(from.Addr().AsSlice(), to.Addr().AsSlice(), header, payload, []byte{0})
	for i := 0; i+1 < len(words); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(words[i:]))
	}
	binary.BigEndian.PutUint16(header[6:], 0xffff-uint16(sum%0xffff))
	return append(header, payload...)
}

// dropsCorruptPackets sends pairs of a corrupt and an intact datagram to a published port. With the WireGuard module,
// a corrupt datagram that passes the entry node is echoed. With wireguard-go, the task's kernel counts it.
func (c *cluster) dropsCorruptPackets(client, entry lab.Host, server echoTask) {
	to := netip.AddrPortFrom(entry.Public, server.port)
	var socket, raw net.Conn
	c.must(netns.Do(client.NamespacePath(), func() error {
		var udpErr, rawErr error
		socket, udpErr = net.Dial("udp4", to.String())
		raw, rawErr = net.Dial("ip4:udp", to.Addr().String())
		return errors.Join(udpErr, rawErr)
	}))
	defer socket.Close()
	defer raw.Close()
	from := netip.MustParseAddrPort(socket.LocalAddr().String())
	for _, size := range []int{1, 119, 120, 121, 248, 1200} {
		payload := bytes.Repeat([]byte{byte(size)}, size)
		intact := datagram(from, to, payload)
		corrupt := slices.Clone(intact)
		corrupt[len(corrupt)-1]++
		_, corruptErr := raw.Write(corrupt)
		_, intactErr := raw.Write(intact)
		reply := make([]byte, 2000)
		c.must(corruptErr, intactErr, socket.SetReadDeadline(time.Now().Add(labtest.Within(5*time.Second))))
		if n, err := socket.Read(reply); err != nil || !bytes.Equal(reply[:n], payload) {
			c.Fatalf("the echo of %d bytes is %x: %v", size, reply[:n], err)
		}
	}
	const checksumErrors = `awk '/^Udp: [0-9]/ { print $8 }' /proc/net/snmp`
	if count := c.sh(client, fmt.Sprintf("nsenter --net=%s %s", server.namespace, checksumErrors)); count != "0" {
		c.Errorf("%s corrupt datagrams have reached the task", count)
	}
}
