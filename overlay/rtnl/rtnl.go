// Package rtnl reads and changes the kernel's network configuration through rtnetlink. It reads the links, addresses,
// routes, FDB entries, neighbors and sysctls that Shoal owns, and applies the operations that overlay/vxlan plans. It
// keeps a netlink socket open in each namespace, so a thread has to switch namespaces only to access /proc/sys.
//
// The package owns these objects:
//
//   - In overlay namespaces, every link, address and entry of a kind that overlay/vxlan plans.
//   - In the WireGuard namespace, every link.
//   - On the host, the links whose names overlay/vxlan generates.
//   - In a task's namespace, the veth ends ethN.
//   - In all namespaces, only the routes with Shoal's protocol number.
//
// Read needs four netlink dumps and a few small files for an overlay namespace, and three dumps for a sandbox. That
// takes about 0.2 ms per namespace and grows linearly with the number of peers (30 ms for 5,000). With vxlan.PlanPeers,
// endpoint changes need no Read.
//
// The package makes no decisions, and uses a clock only for bounded retries.
package rtnl

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/vishvananda/netlink"

	"shoal/overlay/netns"
	"shoal/overlay/vxlan"
)

// protocol marks Shoal's routes and rules (rtm_protocol; according to rtnetlink(7) users may choose any number above
// RTPROT_STATIC).
const protocol = 83

// Config selects the namespaces of a Kernel.
type Config struct {
	// Host is the path of the node's own namespace, "" for the process's own.
	Host string
	// Directory contains the overlay namespaces and the WireGuard namespace. Shoal owns the latter, and those whose
	// file name starts with Prefix, even if no network uses them any more.
	Directory string
	Prefix    string // "net-" when empty
}

// Kernel reads and changes one node's kernel. It is safe for concurrent use; calls wait for each other.
type Kernel struct {
	config Config

	mu     sync.Mutex
	spaces map[string]*nsConn // by path as in vxlan.Actual
	// underlays holds the paths of the namespaces that may contain tunnels' sockets.
	underlays map[string]bool
}

// New returns a Kernel. It fails if the node's own namespace cannot be opened. Call Close to close the sockets.
func New(config Config) (*Kernel, error) {
	if config.Prefix == "" {
		config.Prefix = "net-"
	}
	k := &Kernel{config: config, spaces: make(map[string]*nsConn), underlays: map[string]bool{"": true}}
	if _, err := k.open(""); err != nil {
		return nil, fmt.Errorf("open the host network namespace: %w", err)
	}
	return k, nil
}

// Close closes all sockets and namespace handles. It does not undo applied changes.
func (k *Kernel) Close() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	for path := range k.spaces {
		k.drop(path)
	}
	return nil
}

// Read returns the actual state that Plan needs for desired: the node's own namespace, all overlay namespaces (wanted
// or left over) and the sandboxes in desired. Namespaces that it cannot read are in Unread; only for the node's own
// namespace it returns an error instead.
func (k *Kernel) Read(ctx context.Context, desired vxlan.Desired) (vxlan.Actual, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	paths, err := k.scope(desired)
	if err != nil {
		return vxlan.Actual{}, err
	}
	k.underlays = map[string]bool{"": true}
	for _, n := range desired.Networks {
		k.underlays[n.Underlay] = true
	}
	actual := vxlan.Actual{Namespaces: make(map[string]vxlan.Namespace, len(paths))}
	for path, of := range paths {
		if err := ctx.Err(); err != nil {
			return vxlan.Actual{}, fmt.Errorf("read network namespaces: %w", err)
		}
		ns, exists, err := k.read(path, of)
		switch {
		case err != nil && of.kind == host:
			return vxlan.Actual{}, fmt.Errorf("read the host network namespace: %w", err)
		case err != nil:
			if actual.Unread == nil {
				actual.Unread = map[string]error{}
			}
			actual.Unread[path] = err
			k.drop(path) // the next Read opens new sockets
		case exists:
			actual.Namespaces[path] = ns
		}
	}
	k.forget(paths)
	return actual, nil
}

// kind is the kind of a namespace. It determines which objects in it Shoal owns.
type kind int

const (
	host kind = iota
	overlay
	sandbox
	encrypting // the WireGuard namespace
)

// place is a namespace to read.
type place struct {
	kind
	wanted []vxlan.Interface // of a sandbox
}

// scope returns the namespaces to read by path.
func (k *Kernel) scope(desired vxlan.Desired) (map[string]place, error) {
	paths := map[string]place{"": {kind: host}}
	if k.config.Directory != "" {
		found, err := netns.List(k.config.Directory)
		if err != nil {
			return nil, err
		}
		for _, path := range found {
			if k.overlay(path) {
				paths[path] = place{kind: overlay}
			}
		}
	}
	for _, n := range desired.Networks {
		paths[n.Namespace] = place{kind: overlay}
	}
	if path := desired.WireGuard.Namespace; path != "" {
		paths[path] = place{kind: encrypting}
	}
	for _, s := range desired.Sandboxes {
		paths[s.Namespace] = place{sandbox, s.Interfaces}
	}
	return paths, nil
}

// dumpsAtMost bounds the repetitions of an interrupted dump. The kernel interrupts a dump if the table changes
// meanwhile.
const dumpsAtMost = 20

// Dump repeats a read until the kernel reports a consistent result.
func Dump[T any](read func() (T, error)) (out T, err error) {
	for range dumpsAtMost {
		out, err = read()
		if !errors.Is(err, netlink.ErrDumpInterrupted) {
			return out, err
		}
	}
	return out, err
}

// replyTimeout limits the wait for one answer of the kernel.
const replyTimeout = 10 * time.Second
