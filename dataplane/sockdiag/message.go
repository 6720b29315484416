package sockdiag

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"unsafe"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
)

// Sets of socket states. Those of UDP are closed unless they are connected.
const (
	listening = 1 << unix.BPF_TCP_LISTEN
	closed    = 1 << unix.BPF_TCP_CLOSE
	accepted  = 1<<unix.BPF_TCP_SYN_RECV | 1<<unix.BPF_TCP_ESTABLISHED | 1<<unix.BPF_TCP_CLOSE_WAIT
	sending   = 1<<unix.BPF_TCP_FIN_WAIT1 | 1<<unix.BPF_TCP_LAST_ACK | 1<<unix.BPF_TCP_CLOSING
	connected = 1<<unix.BPF_TCP_ESTABLISHED | 1<<unix.BPF_TCP_SYN_SENT | 1<<unix.BPF_TCP_FIN_WAIT1 |
		1<<unix.BPF_TCP_FIN_WAIT2 | 1<<unix.BPF_TCP_CLOSE_WAIT | 1<<unix.BPF_TCP_LAST_ACK | 1<<unix.BPF_TCP_CLOSING
)

// request is struct inet_diag_req_v2 of linux/inet_diag.h.
type request struct {
	Family, Protocol uint8
	Extensions       uint8 // which attributes to answer with: bit 0 stands for the first
	_                uint8
	States           uint32
	ID               socketID
}

// answer is struct inet_diag_msg. Attributes follow it.
type answer struct {
	Family, State, Timer, Retransmits uint8
	ID                                socketID
	Expires                           uint32
	ReceiveQueue, SendQueue           uint32 // bytes; for a listener connections
	User, Inode                       uint32
}

// socketID is struct inet_diag_sockid. Addresses of IPv4 have the first 4 bytes.
type socketID struct {
	LocalPort, PeerPort [2]byte // big-endian
	Local, Peer         [16]byte
	Interface           uint32
	Cookie              [2]uint32 // the lower half first
}

const (
	tcpInfoAttribute = 2  // INET_DIAG_INFO
	markAttribute    = 15 // INET_DIAG_MARK
)

func encode(r request) []byte {
	return bytes.Clone(unsafe.Slice((*byte)(unsafe.Pointer(&r)), unsafe.Sizeof(r)))
}

// decode reads a structure of the kernel's. What a kernel leaves out is 0, and what it has beyond T is not read.
func decode[T answer | unix.TCPInfo](b []byte) (t T) {
	copy(unsafe.Slice((*byte)(unsafe.Pointer(&t)), unsafe.Sizeof(t)), b)
	return t
}

// dial returns a connection to the sock_diag of the namespace at path.
func dial(path string) (conn *netlink.Conn, err error) {
	err = netns.Do(path, func() error {
		conn, err = netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
		return err
	})
	return conn, err
}

// list returns the sockets of the protocols in the namespace at path that are in one of the states.
func list(path string, states uint32, protocols ...byte) ([]Socket, error) {
	conn, err := dial(path)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return dump(conn, states, protocols...)
}

// dump returns the sockets of the protocols that are in one of the states. With an error, it returns those that the
// kernel has listed.
func dump(conn *netlink.Conn, states uint32, protocols ...byte) (all []Socket, err error) {
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		for _, protocol := range protocols {
			sockets, failed := dumpFamily(conn, states, family, protocol)
			all, err = append(all, sockets...), errors.Join(err, failed)
		}
	}
	return all, err
}

// dumpFamily is dump for one address family and one protocol. For connected TCP sockets, the kernel walks the hash
// table that all namespaces of the machine share.
func dumpFamily(conn *netlink.Conn, states uint32, family, protocol byte) (sockets []Socket, err error) {
	r := request{Family: family, Protocol: protocol, Extensions: 1 << (tcpInfoAttribute - 1), States: states}
	messages, err := conn.Execute(netlink.Message{Data: encode(r), Header: netlink.Header{
		Type: unix.SOCK_DIAG_BY_FAMILY, Flags: netlink.Request | netlink.Dump}})
	if err != nil {
		return nil, fmt.Errorf("list sockets: %w", err)
	}
	for _, m := range messages {
		if len(m.Data) >= int(unsafe.Sizeof(answer{})) {
			sockets = append(sockets, parse(r, m.Data))
		}
	}
	return sockets, nil
}

// parse returns the socket in an answer to r.
func parse(r request, b []byte) Socket {
	a := decode[answer](b)
	r.ID = a.ID
	s := Socket{
		Cookie: uint64(a.ID.Cookie[1])<<32 | uint64(a.ID.Cookie[0]), Inode: a.Inode, key: r,
		Local: addrPort(a.Family, a.ID.Local, a.ID.LocalPort), Peer: addrPort(a.Family, a.ID.Peer, a.ID.PeerPort),
		listens: a.State == unix.BPF_TCP_LISTEN, Fresh: a.State == unix.BPF_TCP_SYN_RECV,
	}
	if s.listens {
		s.backlogRoom = max(int(a.SendQueue), 1) - int(a.ReceiveQueue) // a backlog of 0 still admits one connection
	}
	attributes, err := netlink.NewAttributeDecoder(b[unsafe.Sizeof(a):])
	if err != nil {
		return s
	}
	for attributes.Next() {
		if attributes.Type() == markAttribute {
			s.mark = attributes.Uint32()
		}
		if attributes.Type() == tcpInfoAttribute && r.Protocol == unix.IPPROTO_TCP && !s.listens {
			info := decode[unix.TCPInfo](attributes.Bytes())
			s.Sent = Traffic{Packets: uint64(info.Segs_out), Bytes: info.Bytes_acked}
			s.Received = Traffic{Packets: uint64(info.Segs_in), Bytes: info.Bytes_received}
			s.Fresh = info.Bytes_sent == 0 && uint64(a.ReceiveQueue) >= info.Bytes_received
		}
	}
	return s
}

func addrPort(family uint8, addr [16]byte, port [2]byte) netip.AddrPort {
	at := netip.AddrFrom16(addr).Unmap()
	if family == unix.AF_INET {
		at = netip.AddrFrom4([4]byte(addr[:4]))
	}
	return netip.AddrPortFrom(at, binary.BigEndian.Uint16(port[:]))
}
