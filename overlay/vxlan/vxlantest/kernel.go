// Package vxlantest provides an in-memory kernel for tests that plan and apply overlay/vxlan operations.
//
// It rejects the same operations as the real kernel: a duplicate link name, a VNI or port in use, a master that is not
// a bridge, an entry on a missing link, and a route on a link that is down or through an unreachable gateway.
//
// It also has the same side effects. Deleting one end of a veth pair deletes the other end. Deleting a namespace
// deletes the tunnels whose sockets it contains. Deleting a link deletes its ports, addresses, entries and routes.
// Deleting the primary IPv4 address of a subnet deletes its secondary addresses.
package vxlantest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"shoal/overlay/vxlan"
	"shoal/overlay/wireguard"
)

// overlayPrefix is the prefix of the file names of overlay namespaces. It distinguishes them from sandboxes.
const overlayPrefix = "net-"

// Kernel is one node's kernel. It is not safe for concurrent use.
type Kernel struct {
	spaces map[string]*space
	index  int
	// Refuse, if not nil, returns the error of an operation, nil to execute it.
	Refuse func(vxlan.Op) error
	// FailAt, if above 0, makes the FailAt-th operation from now fail with Failure and ends Apply, as a crash of the
	// process would.
	FailAt  int
	Failure error
	// Unreadable holds the errors of namespaces that cannot be read, by path.
	Unreadable map[string]error
	// Reads counts the reads of each namespace, by path.
	Reads map[string]int
}

type space struct {
	overlay bool
	links   map[string]*link
	sysctls map[string]string
	rules   []vxlan.Rule
}

type link struct {
	vxlan.LinkID
	vxlan.Link
	peer *link
}

// New returns a kernel that has only the node's own namespace.
func New() *Kernel {
	k := &Kernel{spaces: make(map[string]*space), Unreadable: map[string]error{}, Reads: map[string]int{}}
	k.addSpace("")
	return k
}

func (k *Kernel) addSpace(path string) {
	name := filepath.Base(path)
	overlay := strings.HasPrefix(name, overlayPrefix) || name == wireguard.Namespace
	s := &space{overlay: overlay, links: make(map[string]*link), sysctls: make(map[string]string)}
	for _, key := range append(vxlan.HostSysctls(), vxlan.OverlaySysctls()...) {
		s.sysctls[key] = "?" // any value of the machine
	}
	k.spaces[path] = s
	if path != "" {
		k.addLink(vxlan.LinkID{Namespace: path, Name: "lo"}, vxlan.Link{Kind: vxlan.KindLoopback})
	}
}

func (k *Kernel) addLink(at vxlan.LinkID, l vxlan.Link) *link {
	k.index++
	l.Index = k.index
	added := &link{LinkID: at, Link: l}
	k.spaces[at.Namespace].links[at.Name] = added
	return added
}

// AddSandbox creates a task's namespace, as the agent does.
func (k *Kernel) AddSandbox(path string) { k.addSpace(path) }

// Vanish deletes a namespace with everything in it, as a person could.
func (k *Kernel) Vanish(path string) {
	s := k.spaces[path]
	if s == nil || path == "" {
		return
	}
	for _, l := range slices.Collect(maps.Values(s.links)) {
		k.delLink(l)
	}
	delete(k.spaces, path)
	for _, s := range k.spaces { // tunnels go with their sockets
		for _, l := range slices.Collect(maps.Values(s.links)) {
			if l.Kind == vxlan.KindVXLAN && l.Tunnel.Underlay == path {
				k.delLink(l)
			}
		}
	}
}

// Read returns the same as rtnl.Kernel.Read.
func (k *Kernel) Read(_ context.Context, desired vxlan.Desired) (vxlan.Actual, error) {
	sandboxes := map[string][]vxlan.Interface{"": nil}
	for _, s := range desired.Sandboxes {
		sandboxes[s.Namespace] = s.Interfaces
	}
	out := vxlan.Actual{Namespaces: make(map[string]vxlan.Namespace)}
	for path, s := range k.spaces {
		wanted, known := sandboxes[path]
		if !s.overlay && !known {
			continue
		}
		if err := k.Unreadable[path]; err != nil {
			if out.Unread == nil {
				out.Unread = map[string]error{}
			}
			out.Unread[path] = err
			continue
		}
		k.Reads[path]++
		out.Namespaces[path] = s.read(owns(path, s.overlay, wanted))
	}
	return out, nil
}

// ReadWireGuard returns the same as rtnl.Kernel.ReadWireGuard.
func (k *Kernel) ReadWireGuard(path string) (vxlan.Namespace, error) {
	if k.spaces[path] == nil {
		return vxlan.Namespace{}, nil
	}
	return k.spaces[path].read(vxlan.OwnsOverlayLink), k.Unreadable[path]
}

func (s *space) read(owns func(kind, name string) bool) vxlan.Namespace {
	ns := vxlan.Namespace{
		Overlay: s.overlay,
		Links:   make(map[string]vxlan.Link),
		Sysctls: maps.Clone(s.sysctls),
		Rules:   slices.Clone(s.rules),
	}
	for name, l := range s.links {
		if owns(l.Kind, name) {
			ns.Links[name] = l.copy()
		}
	}
	return ns
}

func owns(path string, overlay bool, wanted []vxlan.Interface) func(kind, name string) bool {
	switch {
	case path == "":
		return vxlan.OwnsHostLink
	case overlay:
		return vxlan.OwnsOverlayLink
	}
	return func(kind, name string) bool { return vxlan.OwnsSandboxLink(kind, name, wanted) }
}

func (l *link) copy() vxlan.Link {
	out := l.Link
	if l.peer != nil {
		out.PeerIndex = l.peer.Index
	}
	out.Addrs, out.Routes = slices.Clone(l.Addrs), slices.Clone(l.Routes)
	out.Forward, out.Static, out.Neighbors = slices.Clone(l.Forward), slices.Clone(l.Static), slices.Clone(l.Neighbors)
	out.Peers = slices.Clone(l.Peers)
	return out
}

// Apply executes the operations. It skips those that depend on a failed one.
func (k *Kernel) Apply(_ context.Context, ops []vxlan.Op) error {
	var failed vxlan.Failed
	for _, op := range ops {
		if failed.Blocks(op) {
			continue
		}
		if k.FailAt > 0 {
			if k.FailAt--; k.FailAt == 0 {
				return errors.Join(append(failed.Errs(), &vxlan.OpError{Op: op, Err: k.Failure})...)
			}
		}
		var err error
		if k.Refuse != nil {
			err = k.Refuse(op)
		}
		if err == nil {
			err = k.apply(op)
		}
		if err != nil {
			failed.Add(op, err)
		}
	}
	return errors.Join(failed.Errs()...)
}

// Links returns every link of the node except loopbacks as "path name", sorted.
func (k *Kernel) Links() (out []string) {
	for path, s := range k.spaces {
		for name, l := range s.links {
			if l.Kind != vxlan.KindLoopback {
				out = append(out, path+" "+name)
			}
		}
	}
	slices.Sort(out)
	return out
}

// Namespaces returns the sorted paths of all namespaces except the node's own.
func (k *Kernel) Namespaces() (out []string) {
	for path := range k.spaces {
		if path != "" {
			out = append(out, path)
		}
	}
	slices.Sort(out)
	return out
}

func (k *Kernel) find(at vxlan.LinkID) (*link, error) {
	s := k.spaces[at.Namespace]
	if s == nil {
		return nil, fmt.Errorf("namespace %q: %w", at.Namespace, fs.ErrNotExist)
	}
	if l := s.links[at.Name]; l != nil {
		return l, nil
	}
	return nil, fmt.Errorf("link %q in namespace %q: %w", at.Name, at.Namespace, fs.ErrNotExist)
}

// checkNewName reports, as an error, why a link with that name cannot be created.
func (k *Kernel) checkNewName(at vxlan.LinkID) error {
	s := k.spaces[at.Namespace]
	switch {
	case s == nil:
		return fmt.Errorf("namespace %q: %w", at.Namespace, fs.ErrNotExist)
	case len(at.Name) == 0 || len(at.Name) > 15 || strings.ContainsAny(at.Name, "/ "):
		return fmt.Errorf("link name %q: %w", at.Name, fs.ErrInvalid)
	case s.links[at.Name] != nil:
		return fmt.Errorf("link %q in namespace %q: %w", at.Name, at.Namespace, fs.ErrExist)
	}
	return nil
}

func (k *Kernel) delLink(l *link) {
	s := k.spaces[l.Namespace]
	if s.links[l.Name] != l {
		return
	}
	delete(s.links, l.Name)
	for _, other := range s.links {
		if other.Master == l.Name {
			other.leave()
		}
	}
	if l.peer != nil {
		k.delLink(l.peer)
	}
}

// leave removes a port from its bridge.
func (l *link) leave() { l.Master, l.Port, l.Static = "", vxlan.Port{}, nil }

// sameSubnet reports whether the kernel treats two IPv4 addresses as one subnet.
func sameSubnet(a, b netip.Prefix) bool { return a.Addr().Is4() && a.Masked() == b.Masked() }
