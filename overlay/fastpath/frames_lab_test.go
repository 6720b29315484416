//go:build lab

package fastpath

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The subtests share the loaded program, and use separate client ports.
func TestLabEntryNode(t *testing.T) {
	e := newEntryNode(t)
	for name, test := range map[string]func(entryNode){
		"CountsTCPOptionsOfGSOPackets": countsTCPOptions,
		"DropsCorruptPackets":          dropsCorruptPackets,
		"IncrementsOuterID":            incrementsOuterID,
		"ForgetsRemovedPorts":          forgetsRemovedPorts,
		"StopsWithoutFDBEntry":         stopsWithoutFDBEntry,
		"KeepsRepliesInOrder":          keepsRepliesInOrder,
	} {
		t.Run(name, func(t *testing.T) { test(entryNode{t, e.dp, e.namespace, e.config}) })
	}
}

func countsTCPOptions(e entryNode) {
	for i, a := range addressPlans {
		largest := int(e.config.mesh.mtu) - []int{20, 40}[i] - tcpHeaderSize
		for size, want := range map[int]int{largest: forwarded, largest + 1: slowPath} {
			frame := newFrame(a.client, a.host, size, localPort, synFlag, make([]byte, 2*size))
			if got, _ := e.receive(clientLink, size, frame); got != want {
				e.Errorf("segments of %d bytes from %s: result %d, want %d", size, a.client, got, want)
			}
		}
	}
}

// WireGuard marks checksums as verified. It may carry a request to the task's node, or a reply to the client.
func dropsCorruptPackets(e entryNode) {
	vpn := e
	vpn.config.layer3Links[0] = clientLink
	port := 2000
	for _, a := range addressPlans {
		for protocol, flags := range map[string][2]byte{"UDP": {}, "TCP": {synFlag, synFlag | ackFlag}} {
			for _, size := range []int{1, 95, 96, 97, 119, 120, 121, 1200} { // around the end of a chunk of 128 bytes
				payload := bytes.Repeat([]byte{7}, size)
				for _, c := range []struct{ fromEnd, change, want int }{
					{1, 0, forwarded}, {1, 1, dropped}, {size, 1, dropped},
				} {
					check := func(what string, node entryNode, link int, frame []byte) {
						frame[len(frame)-c.fromEnd] += byte(c.change)
						if got, _ := node.receive(link, 0, frame); got != c.want {
							e.Fatalf("%s %s of %d bytes (%s), %+v: got %d", protocol, what, size, a.client, c, got)
						}
					}
					port++
					check("request", e, clientLink, newFrame(a.client, a.host, port, remotePort, flags[0], payload))
					if a.client.Is4() || e.dp.tcx { // older kernels leave IPv6 to the VXLAN device
						check("reply", vpn, nodeLink, a.reply(port, flags[1], payload))
					}
				}
			}
		}
	}
}

// GRO merges datagrams without the DF flag only if their IDs are consecutive.
func incrementsOuterID(e entryNode) {
	for _, a := range addressPlans {
		var ids []uint16
		for range 3 {
			_, out := e.receive(clientLink, 0, newFrame(a.client, a.host, 3000, remotePort, 0, nil))
			ids = append(ids, binary.BigEndian.Uint16(out[18:]))
		}
		if !slices.Equal(ids, []uint16{ids[0], ids[0] + 1, ids[0] + 2}) {
			e.Errorf("the packets of %s have the outer IDs %d", a.client, ids)
		}
	}
}

// A reply must follow a coalesced reply of its flow through the VXLAN device, and only for a short time.
func keepsRepliesInOrder(e entryNode) {
	const port, otherPort = 4000, 4001
	a := addressPlans[0]
	reply := func(port, gsoSize int) int {
		result, _ := e.receive(nodeLink, gsoSize, a.reply(port, ackFlag, make([]byte, 1000)))
		return result
	}
	eventually := func(what string, ok func() bool) {
		for deadline := time.Now().Add(time.Minute); !ok(); time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				e.Fatal("timed out waiting until", what)
			}
		}
	}
	for _, port := range []int{port, otherPort} {
		e.receive(clientLink, 0, newFrame(a.client, a.host, port, remotePort, synFlag, nil))
	}
	// A busy machine may pause the test for longer than the program remembers the flow.
	eventually("a single reply takes the path of a coalesced reply", func() bool {
		coalesced, single := reply(port, 500), reply(port, 0)
		if reply(otherPort, 0) != forwarded {
			e.Fatal("another flow has left the fast path")
		}
		return single == coalesced
	})
	eventually("the flow returns to the fast path", func() bool { return reply(port, 0) == forwarded })
}

// A cached decision skips the lookup of the port, so a new lease must invalidate it.
func forgetsRemovedPorts(e entryNode) {
	const port = 6000
	a := addressPlans[0]
	request := newFrame(a.client, a.host, port, remotePort, 0, nil)
	e.receive(clientLink, 0, request)
	e.receive(nodeLink, 0, a.reply(port, 0, nil))
	if got, _ := e.receive(clientLink, 0, request); got != forwarded {
		e.Fatalf("result %d for an open flow", got)
	}
	var flags uint8
	ports, key := e.dp.maps.Ports, publishedKey(unix.IPPROTO_UDP, netip.AddrPortFrom(a.host, remotePort))
	e.must(ports.LookupAndDelete(key, &flags), e.dp.maps.setLease(time.Hour))
	defer func() { e.must(ports.Put(key, flags)) }()
	if got, _ := e.receive(clientLink, 0, request); got != slowPath {
		e.Errorf("result %d after the port was removed", got)
	}
}

// clearPinnedFDBs relies on this.
func stopsWithoutFDBEntry(e entryNode) {
	const port = 7000
	a := addressPlans[0]
	e.receive(clientLink, 0, newFrame(a.client, a.host, port, remotePort, 0, nil))
	var entry bpfFdbEntry
	balancer := bpfFdbKey{Vni: toVNI(1), Mac: entryMAC}
	e.must(e.dp.maps.Ways.LookupAndDelete(balancer, &entry))
	without, _ := e.receive(nodeLink, 0, a.reply(port, 0, nil))
	e.must(e.dp.maps.Ways.Put(balancer, entry))
	if with, _ := e.receive(nodeLink, 0, a.reply(port, 0, nil)); without != slowPath || with != forwarded {
		e.Errorf("result %d without the entry of the load balancer, and %d with it", without, with)
	}
}
