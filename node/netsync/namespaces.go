package netsync

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"

	"shoal/dataplane/lb"
	"shoal/dataplane/sockdiag"
	"shoal/node/plan"
	"shoal/overlay/netns"
)

// Namespaces creates the tasks' network namespaces and dials from inside them. The path identifies a namespace.
type Namespaces interface {
	// Create makes an empty namespace. It returns fs.ErrExist if the path exists.
	Create(path string) error
	// Delete removes a namespace. A missing one is no error.
	Delete(path string) error
	Exists(path string) bool
	// Sweep deletes every namespace in dir for which keep returns false.
	Sweep(dir string, keep func(path string) bool) (removed []string, err error)
	// Dial connects from inside the namespace, where the socket stays. The address must be numeric.
	Dial(ctx context.Context, path, network, address string) (net.Conn, error)
	// UnreadConnections counts the clients that are connected to the namespace's listening TCP sockets and from which
	// the program has read nothing yet.
	UnreadConnections(path string) (int, error)
	// ProxiedConnections counts the connections from the ingress namespaces of all nodes to the ports.
	ProxiedConnections(path string, ports []uint16) (int, error)
	// Listeners returns the sockets in the namespace, "" for the host's, that take connections or datagrams. Program
	// names a program that has such a socket.
	Listeners(path string) ([]plan.Listener, error)
	Program(inode uint32) string
}

// kernelNamespaces implements Namespaces with the kernel's.
type kernelNamespaces struct{}

func (kernelNamespaces) Create(path string) error { return netns.Create(path) }
func (kernelNamespaces) Delete(path string) error { return netns.Delete(path) }
func (kernelNamespaces) Exists(path string) bool  { return netns.Exists(path) }

func (kernelNamespaces) Sweep(dir string, keep func(path string) bool) ([]string, error) {
	return netns.Sweep(dir, keep)
}

func (kernelNamespaces) Dial(ctx context.Context, path, network, address string) (net.Conn, error) {
	return netns.Dial(ctx, path, network, address)
}

func (kernelNamespaces) UnreadConnections(path string) (int, error) {
	return sockdiag.UnreadConnections(path)
}

func (kernelNamespaces) ProxiedConnections(path string, ports []uint16) (int, error) {
	return sockdiag.Unfinished(path, func(s sockdiag.Socket) bool {
		return plan.IsEntryAddr(s.Peer.Addr()) && slices.Contains(ports, s.Local.Port())
	})
}

func (kernelNamespaces) Program(inode uint32) string { return sockdiag.Program(inode) }

func (kernelNamespaces) Listeners(path string) (out []plan.Listener, err error) {
	found, err := sockdiag.Listeners(path)
	if errors.Is(err, sockdiag.ErrNotListed) {
		err = nil // then ports are published unchecked
	}
	for _, l := range found {
		out = append(out, plan.Listener{Protocol: lb.Protocol(l.Protocol), At: l.At, Inode: l.Inode})
	}
	slices.SortFunc(out, func(a, b plan.Listener) int {
		return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Inode, b.Inode))
	})
	return out, err
}
