package netfilter

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
)

// Tracked is a tracked flow with its traffic.
type Tracked struct {
	Flow
	// Sent counts the direction of the flow's first packet, Received the other one. Both stay zero for flows that
	// began before the namespace counted traffic.
	Sent, Received Traffic
	// Zone distinguishes flows that have the same addresses and ports.
	Zone uint16
	// Ended means that a TCP connection is closed and only remembered.
	Ended bool
	// Unseen means that a program has entered a TCP connection, and the kernel has seen none of its segments. It takes
	// all but the client's SYN and plain ACKs as invalid.
	Unseen bool
	// Carried means that programs may carry its packets past the namespace's stack.
	Carried bool
	// Opening means that the kernel has seen nothing of a TCP connection but the client's SYN. A refused one is
	// never listed so: the kernel forgets it with the reset.
	Opening bool
	// Replied means that the server has sent a packet.
	Replied bool
}

// Traffic counts packets, and bytes with their IP headers.
type Traffic struct{ Packets, Bytes uint64 }

// The attributes of a flow (enum ctattr_type and the like of
// linux/netfilter/nfnetlink_conntrack.h).
const (
	ctaOriginal, ctaReply, ctaProtoInfo        = 1, 2, 4
	ctaStatus, ctaMark                         = 3, 8
	ctaCountersOriginal, ctaCountersReply      = 9, 10
	ctaID, ctaZone                             = 12, 18
	ctaTupleIP, ctaTupleProto, ctaTupleZone    = 1, 2, 3
	ctaSource4, ctaDest4, ctaSource6, ctaDest6 = 1, 2, 3, 4
	ctaProtoNumber, ctaSourcePort, ctaDestPort = 1, 2, 3
	ctaPackets, ctaBytes                       = 1, 2
	ctaTCP, ctaTCPState                        = 1, 1

	ctChange, ctGet, ctDelete = 0, 1, 2 // IPCTNL_MSG_CT_NEW, IPCTNL_MSG_CT_GET, IPCTNL_MSG_CT_DELETE

	statusSeenReply = 2 // IPS_SEEN_REPLY

	tcpNone, tcpSynSent, tcpEstablished = 0, 1, 3 // enum tcp_conntrack
	tcpLastAck, tcpTimeWait, tcpEnd     = 6, 7, 8
)

// Flows returns the tracked flows of a namespace, of both families, with one dump of the table. It reads no table if
// the namespace has no flows.
func Flows(namespace string) (out []Tracked, err error) {
	err = withFlows(namespace, func(_ *netlink.Conn, messages []netlink.Message) error {
		out = make([]Tracked, 0, len(messages))
		for _, m := range messages {
			if t, err := parseFlow(m.Data); err == nil {
				out = append(out, t)
			}
		}
		return nil
	})
	return out, err
}

// withFlows calls f with a connection to the table and the messages of the namespace's flows. It does not call f if
// there are no flows.
func withFlows(namespace string, f func(*netlink.Conn, []netlink.Message) error) error {
	if n, err := flowCount(namespace); err != nil || n == 0 {
		return err
	}
	config := &netlink.Config{}
	if namespace != "" {
		ns, err := os.Open(namespace)
		if err != nil {
			return fmt.Errorf("open network namespace: %w", err)
		}
		defer ns.Close()
		config.NetNS = int(ns.Fd())
	}
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, config)
	if err != nil {
		return fmt.Errorf("open conntrack in namespace %q: %w", namespace, err)
	}
	defer conn.Close()
	messages, err := conn.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_CTNETLINK<<8 | ctGet, Flags: netlink.Request | netlink.Dump},
		Data:   []byte{unix.AF_UNSPEC, unix.NFNETLINK_V0, 0, 0},
	})
	if err != nil {
		return fmt.Errorf("list conntrack entries in namespace %q: %w", namespace, err)
	}
	return f(conn, messages)
}

// flowCount returns the number of flows in the namespace, 0 if the kernel does not track flows there.
func flowCount(namespace string) (n int, err error) {
	err = netns.Do(namespace, func() error {
		raw, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_count")
		if errors.Is(err, os.ErrNotExist) {
			return nil
		}
		if err == nil {
			n, err = strconv.Atoi(strings.TrimSpace(string(raw)))
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("count conntrack entries in namespace %q: %w", namespace, err)
	}
	return n, nil
}

// errShort is the error for a truncated message.
var errShort = errors.New("the conntrack message is too short")

const attributeHeader = 4 // struct nlattr

// attributes calls f with the data of each attribute of a message. It returns false if the message is truncated.
func attributes(b []byte, f func(kind uint16, data []byte)) bool {
	return wholeAttributes(b, func(kind uint16, whole []byte) {
		f(kind, whole[attributeHeader:binary.NativeEndian.Uint16(whole)])
	})
}

// wholeAttributes calls f with each attribute of a message, including its header and padding.
func wholeAttributes(b []byte, f func(kind uint16, whole []byte)) bool {
	const align = 3 // what a length is rounded up to
	for len(b) >= attributeHeader {
		size, kind := int(binary.NativeEndian.Uint16(b)), binary.NativeEndian.Uint16(b[2:])
		if size < attributeHeader || size > len(b) {
			return false
		}
		padded := min((size+align)&^align, len(b))
		f(kind&^(unix.NLA_F_NESTED|unix.NLA_F_NET_BYTEORDER), b[:padded])
		b = b[padded:]
	}
	return len(b) == 0
}

// parseFlow parses one message. It may run for a hundred thousand flows, so it allocates nothing.
func parseFlow(msg []byte) (t Tracked, err error) {
	const header = 4 // struct nfgenmsg
	if len(msg) < header {
		return t, errShort
	}
	var original, reply tuple
	whole := attributes(msg[header:], func(kind uint16, data []byte) {
		switch kind {
		case ctaOriginal:
			original.parse(data)
		case ctaReply:
			reply.parse(data)
		case ctaCountersOriginal:
			t.Sent.parse(data)
		case ctaCountersReply:
			t.Received.parse(data)
		case ctaZone:
			t.Zone = number16(data)
		case ctaStatus:
			t.Replied = len(data) == 4 && binary.BigEndian.Uint32(data)&statusSeenReply != 0
		case ctaProtoInfo:
			state, isTCP := tcpState(data)
			t.Ended = t.Ended || state == tcpLastAck || state == tcpTimeWait || state == tcpEnd
			t.Unseen, t.Opening = isTCP && state == tcpNone, state == tcpSynSent
		case ctaMark:
			const closed = MarkClosedByClient | MarkClosedByServer
			if len(data) == 4 {
				mark := binary.BigEndian.Uint32(data)
				t.Ended, t.Carried = t.Ended || mark&closed == closed, mark&MarkFastPath != 0
			}
		}
	})
	if !whole {
		return t, errShort
	}
	if original.zone != 0 {
		t.Zone = original.zone
	}
	t.Flow = Flow{Protocol: original.protocol, Source: original.source(), Dest: original.dest(), Server: reply.source(),
		SNAT: reply.dest().Addr()}
	return t, nil
}

// tuple is one direction of a flow.
type tuple struct {
	src, dst         netip.Addr
	srcPort, dstPort uint16
	protocol         byte
	zone             uint16
}

func (t *tuple) source() netip.AddrPort { return netip.AddrPortFrom(t.src, t.srcPort) }
func (t *tuple) dest() netip.AddrPort   { return netip.AddrPortFrom(t.dst, t.dstPort) }

func (t *tuple) parse(b []byte) {
	attributes(b, func(kind uint16, data []byte) {
		switch kind {
		case ctaTupleIP:
			attributes(data, func(kind uint16, data []byte) {
				a, _ := netip.AddrFromSlice(data)
				switch kind {
				case ctaSource4, ctaSource6:
					t.src = a
				case ctaDest4, ctaDest6:
					t.dst = a
				}
			})
		case ctaTupleProto:
			attributes(data, func(kind uint16, data []byte) {
				switch kind {
				case ctaProtoNumber:
					t.protocol = number8(data)
				case ctaSourcePort:
					t.srcPort = number16(data)
				case ctaDestPort:
					t.dstPort = number16(data)
				}
			})
		case ctaTupleZone:
			t.zone = number16(data)
		}
	})
}

func (t *Traffic) parse(b []byte) {
	attributes(b, func(kind uint16, data []byte) {
		switch {
		case len(data) != 8:
		case kind == ctaPackets:
			t.Packets = binary.BigEndian.Uint64(data)
		case kind == ctaBytes:
			t.Bytes = binary.BigEndian.Uint64(data)
		}
	})
}

// tcpState returns the state of a connection (enum tcp_conntrack).
func tcpState(b []byte) (state byte, isTCP bool) {
	attributes(b, func(kind uint16, data []byte) {
		if kind != ctaTCP {
			return
		}
		attributes(data, func(kind uint16, data []byte) {
			if kind == ctaTCPState {
				state, isTCP = number8(data), true
			}
		})
	})
	return state, isTCP
}

// number8 and number16 return the number in b, 0 if b has another size.
func number8(b []byte) byte {
	if len(b) != 1 {
		return 0
	}
	return b[0]
}

func number16(b []byte) uint16 {
	if len(b) != 2 {
		return 0
	}
	return binary.BigEndian.Uint16(b)
}

// Flow is one tracked flow.
type Flow struct {
	Protocol byte // IPPROTO_*
	Source   netip.AddrPort
	Dest     netip.AddrPort // as the client sent it
	Server   netip.AddrPort // the source of the replies
	SNAT     netip.Addr     // the destination of the replies
}

// DeleteFlows deletes the namespace's tracked flows that match, so that the kernel treats their next packet as the
// first of a new flow. It returns how many it deleted. The kernel keeps the flows of all namespaces in one table and
// walks the whole table for each dump, so DeleteFlows reads both families at once, and reads nothing if the namespace
// has no flows.
func DeleteFlows(namespace string, match func(Flow) bool) (forgotten int, err error) {
	forgotten, err = changeFlows(namespace, ctDelete, nil, func(t Tracked) bool { return match(t.Flow) })
	if err != nil {
		return forgotten, fmt.Errorf("delete conntrack entries in namespace %q: %w", namespace, err)
	}
	return forgotten, nil
}

// DeleteUnanswered is DeleteFlows for the TCP connections whose SYN has had no reply. It is no error if the namespace
// is gone.
func DeleteUnanswered(namespace string, match func(Flow) bool) error {
	_, err := changeFlows(namespace, ctDelete, nil,
		func(t Tracked) bool { return (t.Opening || t.Unseen) && !t.Replied && match(t.Flow) })
	if err != nil && netns.Exists(namespace) {
		return fmt.Errorf("delete conntrack entries in namespace %q: %w", namespace, err)
	}
	return nil
}

// EstablishChained makes the kernel take the open connections that are Unseen in the namespace inner as established:
// there, and in the namespace outer, which leads them to it. It is no error if inner is gone.
func EstablishChained(outer, inner string) error {
	if !netns.Exists(inner) {
		return nil
	}
	flows, err := Flows(inner)
	unseen := map[[2]netip.AddrPort]bool{}
	for _, t := range flows {
		if t.Unseen && !t.Ended {
			unseen[[2]netip.AddrPort{t.Source, t.Dest}] = true
		}
	}
	if len(unseen) == 0 {
		return err
	}
	return errors.Join(
		establish(outer, func(t Tracked) bool { return unseen[[2]netip.AddrPort{t.Source, t.Server}] }),
		establish(inner, func(t Tracked) bool { return unseen[[2]netip.AddrPort{t.Source, t.Dest}] }))
}

// EstablishCarried makes the kernel take those open connections as established that are Unseen in a namespace, and that
// programs lead from there straight to their server.
func EstablishCarried(namespace string) error {
	return establish(namespace, func(t Tracked) bool { return t.Carried && !t.Ended })
}

// establish makes the kernel take the namespace's Unseen connections that match as established.
func establish(namespace string, match func(Tracked) bool) error {
	state := netlink.NewAttributeEncoder()
	state.Nested(ctaProtoInfo, func(info *netlink.AttributeEncoder) error {
		info.Nested(ctaTCP, func(tcp *netlink.AttributeEncoder) error {
			tcp.Uint8(ctaTCPState, tcpEstablished)
			return nil
		})
		return nil
	})
	change, err := state.Encode()
	if err == nil {
		_, err = changeFlows(namespace, ctChange, change, func(t Tracked) bool { return t.Unseen && match(t) })
	}
	if err != nil {
		return fmt.Errorf("mark conntrack entries as established in namespace %q: %w", namespace, err)
	}
	return nil
}

// changeFlows sends a request with further attributes for each flow that matches, and returns for how many.
func changeFlows(namespace string, request netlink.HeaderType, more []byte, match func(Tracked) bool) (n int,
	err error) {
	err = withFlows(namespace, func(conn *netlink.Conn, messages []netlink.Message) error {
		for _, m := range messages {
			t, err := parseFlow(m.Data)
			if err != nil || !match(t) {
				continue
			}
			_, err = conn.Execute(netlink.Message{
				Header: netlink.Header{Type: unix.NFNL_SUBSYS_CTNETLINK<<8 | request,
					Flags: netlink.Request | netlink.Acknowledge},
				Data: append(flowIdentity(m.Data), more...),
			})
			switch {
			case err == nil:
				n++
			case !errors.Is(err, unix.ENOENT): // ENOENT: it ended by itself
				return fmt.Errorf("update the conntrack entry from %s to %s: %w", t.Source, t.Dest, err)
			}
		}
		return nil
	})
	return n, err
}

// flowIdentity reduces a flow's message to the attributes that identify the flow: its original direction with that
// direction's zone, its zone, and its number. The number distinguishes it from a later flow with the same addresses
// and ports.
func flowIdentity(msg []byte) []byte {
	const header = 4 // struct nfgenmsg
	out := slices.Clone(msg[:header])
	wholeAttributes(msg[header:], func(kind uint16, whole []byte) {
		if kind == ctaOriginal || kind == ctaZone || kind == ctaID {
			out = append(out, whole...)
		}
	})
	return out
}
