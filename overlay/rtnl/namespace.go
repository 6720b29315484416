package rtnl

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
	"shoal/overlay/wireguard"
)

// nsConn is an open namespace with netlink sockets inside it.
type nsConn struct {
	ns      *netns.Handle
	socket  *nl.SocketHandle // for requests that the netlink library does not offer
	netlink *netlink.Handle
	// index caches the links' indexes during one Apply.
	index       map[string]int
	sysctlFiles netns.Sysctls
}

// file returns the file of a namespace path in the model.
func (k *Kernel) file(path string) string {
	if path == "" {
		return k.config.Host
	}
	return path
}

// overlay reports whether a path is that of an overlay namespace or of the WireGuard namespace.
func (k *Kernel) overlay(path string) bool {
	name := filepath.Base(path)
	return filepath.Dir(path) == filepath.Clean(k.config.Directory) &&
		(name == wireguard.Namespace || strings.HasPrefix(name, k.config.Prefix))
}

// open returns the namespace at path. It uses the cached one if path still refers to the same namespace. If there is
// none, the error is fs.ErrNotExist. open then keeps the sockets of a deleted overlay namespace for deleteOldLinks.
func (k *Kernel) open(path string) (*nsConn, error) {
	file := k.file(path)
	cached := k.spaces[path]
	if file != "" {
		id, exists := netns.Identify(file)
		if cached != nil && id != cached.ns.ID() && (exists || !k.overlay(path)) {
			k.drop(path)
			cached = nil
		}
		if !exists {
			return nil, fs.ErrNotExist
		}
	}
	if cached != nil {
		return cached, nil
	}
	s, err := openConn(file)
	if err != nil {
		return nil, err
	}
	k.spaces[path] = s
	return s, nil
}

func openConn(file string) (*nsConn, error) {
	ns, err := netns.Open(file)
	if err != nil {
		return nil, err
	}
	s := &nsConn{ns: ns, index: make(map[string]int)}
	err = ns.Do(func() error {
		var err error
		if s.netlink, err = netlink.NewHandle(unix.NETLINK_ROUTE); err != nil {
			return err
		}
		socket, err := nl.Subscribe(unix.NETLINK_ROUTE)
		if err != nil {
			return err
		}
		s.socket = &nl.SocketHandle{Socket: socket}
		timeout := unix.NsecToTimeval(replyTimeout.Nanoseconds())
		return errors.Join(s.netlink.SetSocketTimeout(replyTimeout),
			socket.SetSendTimeout(&timeout), socket.SetReceiveTimeout(&timeout))
	})
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *nsConn) close() {
	if s.netlink != nil {
		s.netlink.Close()
	}
	if s.socket != nil {
		s.socket.Close()
	}
	s.sysctlFiles.Close()
	s.ns.Close()
}

// drop closes a namespace's sockets and handle, so that they do not keep it alive.
func (k *Kernel) drop(path string) {
	if s := k.spaces[path]; s != nil {
		s.close()
		delete(k.spaces, path)
	}
}

// forget drops the namespaces that are neither in keep nor an underlay.
func (k *Kernel) forget(keep map[string]place) {
	for path := range k.spaces {
		if _, ok := keep[path]; !ok && !k.underlays[path] {
			k.drop(path)
		}
	}
}

// deleteOldLinks prepares for a new namespace at path. If an older one was deleted but is still open here,
// deleteOldLinks deletes its links now. Otherwise the kernel would do it some time later, and a vxlan link occupies its
// VNI until then.
func (k *Kernel) deleteOldLinks(path string) {
	s := k.spaces[path]
	if s == nil || netns.Exists(k.file(path)) {
		return
	}
	if links, err := Dump(s.netlink.LinkList); err == nil {
		for _, link := range links {
			_ = s.netlink.LinkDel(link) // the rest is deleted with the namespace
		}
	}
	k.drop(path)
}
