// Package sockdiag queries the sockets of a network namespace with sock_diag(7). It reports listening sockets, open
// connections, and connections whose data the application has not read yet.
//
// The Abort functions close connections, and Reconnect reconnects datagram sockets. No other function changes anything.
package sockdiag

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Socket is a socket of TCP or UDP.
type Socket struct {
	// Cookie identifies the socket among all of the machine (SO_COOKIE). The kernel never uses one again.
	Cookie uint64
	// Local is the socket's own address, Peer the one that it is connected to.
	Local, Peer netip.AddrPort
	// Inode identifies the socket among the open files of programs.
	Inode uint32
	// Fresh means that a TCP connection is not complete, or that the program has neither sent nor read anything yet. It
	// may not even know that it is connected.
	Fresh bool
	// Sent and Received count what has passed over a TCP connection.
	Sent, Received Traffic

	listens     bool
	backlogRoom int     // the connections that a listener can still queue
	mark        uint32  // SO_MARK. The kernel reports it only to a process with CAP_NET_ADMIN.
	key         request // names the socket to the kernel
}

// Traffic counts packets, and bytes without headers and without what was sent again.
type Traffic struct{ Packets, Bytes uint64 }

// UnreadConnections counts the connections to listening sockets in the namespace at path whose program has not read
// from the client yet: the handshake is not complete, or all data that has arrived is unread. It does not count
// connections on which the program has sent data, because there the server speaks first. It returns an error if the
// namespace is gone or the kernel has no sock_diag for TCP.
func UnreadConnections(path string) (count int, err error) {
	sockets, err := list(path, listening|accepted, unix.IPPROTO_TCP)
	if err != nil {
		return 0, fmt.Errorf("list tcp sockets in network namespace %q: %w", path, err)
	}
	return countUnread(sockets), nil
}

func countUnread(sockets []Socket) int {
	return countAccepted(sockets, func(s Socket) bool { return s.Fresh })
}

// Clients counts the open connections to listening TCP sockets in the namespace at path, without those from the
// namespace itself, such as its health checks.
func Clients(path string) (int, error) {
	sockets, err := list(path, listening|accepted, unix.IPPROTO_TCP)
	if err != nil {
		return 0, fmt.Errorf("list tcp sockets in network namespace %q: %w", path, err)
	}
	return countAccepted(sockets, func(s Socket) bool {
		return !s.listens && !s.Peer.Addr().IsLoopback() && s.Peer.Addr() != s.Local.Addr()
	}), nil
}

// Unfinished counts the matching TCP connections in the namespace at path that are open, or that the application has
// closed before the peer received all data.
func Unfinished(path string, match func(Socket) bool) (count int, err error) {
	sockets, err := list(path, accepted|sending, unix.IPPROTO_TCP)
	if err != nil {
		return 0, fmt.Errorf("list tcp sockets in network namespace %q: %w", path, err)
	}
	for _, s := range sockets {
		if match(s) {
			count++
		}
	}
	return count, nil
}

// countAccepted counts the sockets that have the port of a listener, and match.
func countAccepted(sockets []Socket, match func(Socket) bool) (count int) {
	listeners := map[uint16]bool{}
	for _, s := range sockets {
		if s.listens {
			listeners[s.Local.Port()] = true
		}
	}
	for _, s := range sockets {
		if listeners[s.Local.Port()] && match(s) {
			count++
		}
	}
	return count
}

// Connected returns the connected sockets of the protocols (unix.IPPROTO_TCP and _UDP) in the namespace at path.
func Connected(path string, protocols ...byte) ([]Socket, error) {
	sockets, err := list(path, connected, protocols...)
	if err != nil {
		return nil, fmt.Errorf("list connections in network namespace %q: %w", path, err)
	}
	return sockets, nil
}

// Abort aborts the connected sockets in the namespace at path for which doomed returns true. Their programs get the
// error ECONNABORTED, and the peers of TCP connections a reset.
func Abort(path string, doomed func(Socket) bool) error {
	conn, err := dial(path)
	if err == nil {
		defer conn.Close()
		var all []Socket
		all, err = dump(conn, connected, unix.IPPROTO_TCP, unix.IPPROTO_UDP)
		for _, s := range all {
			if doomed(s) {
				err = errors.Join(err, destroy(conn, s))
			}
		}
	}
	if err != nil {
		return fmt.Errorf("abort connections in network namespace %q: %w", path, err)
	}
	return nil
}

func destroy(conn *netlink.Conn, s Socket) error {
	_, err := conn.Execute(netlink.Message{Data: encode(s.key), Header: netlink.Header{
		Type: unix.SOCK_DESTROY, Flags: netlink.Request | netlink.Acknowledge}})
	if errors.Is(err, unix.ENOENT) { // it has closed meanwhile
		return nil
	}
	return err
}

// AbortTCP is Abort for TCP sockets only.
func AbortTCP(path string, doomed func(Socket) bool) error {
	return Abort(path, func(s Socket) bool { return s.key.Protocol == unix.IPPROTO_TCP && doomed(s) })
}

// AbortAccepted is AbortTCP for the connections to listening ports. The namespace's outbound connections stay open.
func AbortAccepted(path string, doomed func(Socket) bool) error {
	conn, err := dial(path)
	if err == nil {
		defer conn.Close()
		for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
			err = errors.Join(err, abortAccepted(conn, family, doomed))
		}
	}
	if err != nil {
		return fmt.Errorf("abort connections in network namespace %q: %w", path, err)
	}
	return nil
}

// abortAccepted lists no connections if the family has no listener. An accepted socket has the family of its listener,
// even if the client uses IPv4 and the listener uses IPv6.
func abortAccepted(conn *netlink.Conn, family byte, doomed func(Socket) bool) error {
	listeners, err := dumpFamily(conn, listening, family, unix.IPPROTO_TCP)
	if len(listeners) == 0 {
		return err
	}
	ports := map[uint16]bool{}
	for _, s := range listeners {
		ports[s.Local.Port()] = true
	}
	sockets, err := dumpFamily(conn, connected, family, unix.IPPROTO_TCP)
	for _, s := range sockets {
		if ports[s.Local.Port()] && doomed(s) {
			err = errors.Join(err, destroy(conn, s))
		}
	}
	return err
}
