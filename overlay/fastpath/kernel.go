// Package fastpath is the eBPF datapath for overlay networks and published ports. Its eBPF programs (bpf/programs.c)
// run on task interfaces and on the host's NIC, and have two jobs:
//
//   - Forwarding: they add and remove VXLAN headers, so frames bypass the bridge and the VXLAN device.
//   - Load balancing and NAT: they select a task for each connection to a published port and rewrite its addresses, so
//     the connection bypasses the host's network stack.
//
// The programs use the links, addresses and wire format that overlay/vxlan plans, so nodes with and without the fast
// path can share a cluster. Frames that the programs do not handle, such as ARP, broadcasts and frames with an unknown
// address, use the bridge. So does all traffic while no program is attached. Encrypted networks do not use the fast
// path.
//
// The programs and maps are pinned, so they keep working while Shoal is not running. An upgrade replaces each program
// atomically.
package fastpath

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/rlimit"

	"shoal/overlay/bpffs"
	"shoal/overlay/netns"
	"shoal/overlay/vxlan"
)

// Links knows the node's links. Namespaces are those of overlay/vxlan. rtnl.Kernel implements it.
type Links interface {
	// RoutesTo returns the links by which the host reaches each address. Addresses that it cannot reach, or may reach
	// only with encryption, are missing.
	RoutesTo(addrs []netip.Addr) (map[netip.Addr]vxlan.Underlay, error)
	// Encrypts reports whether the kernel may have to encrypt what the host sends (IPsec).
	Encrypts() (bool, error)
	// Program returns the id of Shoal's program for the frames that arrive at a link, 0 if there is none.
	Program(namespace string, link int) (id int, err error)
	// SetProgram puts a program there by its file descriptor, in one step, or removes it (-1).
	SetProgram(namespace string, link, program int) error
	// IDOf returns the number by which the host knows another namespace. Programs find it by that.
	IDOf(namespace string) (int, error)
}

// Config says where a Kernel works.
type Config struct {
	// Dir is where the programs are kept. A file system is mounted there when they are first needed.
	Dir string
	// Host is the path of the node's own namespace, "" for the process's own.
	Host  string
	Links Links
	// NoTCX makes it do without tcx (Linux 6.6), as on an older kernel.
	NoTCX bool
	// HandOver must make connection tracking take the connections that the programs have opened as established. Until
	// then it takes most of their packets as invalid, because it has not seen the first. It is called before the
	// programs leave such connections to the kernel. If it is nil, they open none.
	HandOver func() error
}

// Kernel has the programs of one node. It is safe for concurrent use; calls wait for each other.
type Kernel struct {
	cfg Config

	mu   sync.Mutex
	maps *programMaps // nil until the programs are first needed
	tcx  bool         // what attaches programs to links; older kernels have filters
	// hasConntrack is set if programs can look connections up.
	hasConntrack bool
	spec         *ebpf.CollectionSpec
	programs     map[settings]*ebpf.Program
	attached     map[string]attached // by pin
	// The following is as the last call left it. last is the desired state that it was given, and written the content
	// of the maps. If pending is set, Attach has yet to attach the programs of hooks, and to complete the maps to
	// wanted.
	last    Desired
	written tables
	wanted  tables
	hooks   []hook
	pending bool
	host    settings               // of the programs that belong to no network
	links   [clientLinksMax]uint32 // by which the programs take the packets of clients
	at      indexes
	nodes   []netip.Addr
	routes  map[netip.Addr]vxlan.Underlay // to nodes
	// frontends are those that Balance was given last. balanced is set while the maps have them.
	frontends []*Frontend
	balanced  bool
}

// New returns a Kernel. It changes nothing before Apply.
func New(cfg Config) *Kernel {
	return &Kernel{cfg: cfg, programs: map[settings]*ebpf.Program{}, attached: map[string]attached{}}
}

// layout is the name of the directory that has the pins. A change of the maps in bpf/ needs another name.
const layout = "4"

func (k *Kernel) dir() string { return filepath.Join(k.cfg.Dir, layout) }

// ErrStuck is wrapped by errors after which the programs may still carry frames to where endpoints were before.
var ErrStuck = errors.New("the eBPF fast path cannot be stopped")

// Apply makes the programs carry what is desired, and returns what it changed. What has no link yet is left to the
// bridges. So are all frames after an error, unless that is ErrStuck. Without full it relies on what the last call left
// in the kernel, and leaves new links to Attach.
func (k *Kernel) Apply(ctx context.Context, d Desired, full bool) (changes []string, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err := ctx.Err(); err != nil { // the process may be about to end, and the programs are to go on
		return nil, err
	}
	if !full {
		if done, err := k.updatePeers(d); done {
			return nil, k.stopAfter(err)
		}
	}
	want, hooks, err := k.plan(d, full)
	if err == nil && k.maps != nil {
		changes, err = k.write(want, hooks, full)
		k.last = d
	}
	return changes, k.stopAfter(err)
}

// Attach puts programs at the links that are new since the last full Apply. The kernel takes some 10 ms for each, and
// until then their frames take the way over the bridges. It returns the same errors as Apply.
func (k *Kernel) Attach(ctx context.Context) error {
	for {
		if err := ctx.Err(); err != nil {
			return err
		}
		if pending, err := k.attachPending(); err != nil || !pending {
			return err
		}
	}
}

// attachedAtOnce is how many programs Attach puts in place before other callers get their turn.
const attachedAtOnce = 5

// attachPending puts some programs in place, and reports whether more are pending.
func (k *Kernel) attachPending() (more bool, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.pending {
		return false, nil
	}
	_, err = k.attach(false, attachedAtOnce)
	return k.pending, k.stopAfter(err)
}

// stopAfter leaves all frames to the bridges after an error.
func (k *Kernel) stopAfter(err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("configure the eBPF fast path: %w", err)
	if stopped := k.stop(); stopped != nil {
		return errors.Join(err, fmt.Errorf("%w: %w", ErrStuck, stopped))
	}
	return err
}

// Unreached returns the nodes for which frames take the way over the bridges, as the last Apply left it: the host
// reaches them without Ethernet, or may have to encrypt what it sends.
func (k *Kernel) Unreached() (nodes []netip.Addr) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, a := range k.nodes {
		if _, found := k.routes[a]; !found {
			nodes = append(nodes, a)
		}
	}
	return nodes
}

// Differences describes what Apply would change.
func (k *Kernel) Differences(ctx context.Context, d Desired) ([]string, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	want, hooks, err := k.plan(d, true)
	if err != nil || k.maps == nil {
		return nil, err
	}
	have, err := k.readTables()
	if err != nil {
		return nil, err
	}
	out, err := k.frontendDifferences()
	if err != nil {
		return nil, err
	}
	out = append(out, differences(have, k.served(want, hooks))...)
	for _, h := range hooks {
		if a, there := k.attached[h.pin()]; there && !a.present() {
			out = append(out, "fast path: attach "+h.pin())
		}
	}
	return out, nil
}

// plan finds the links and plans. If the node has no use for programs and never had, it leaves maps nil.
func (k *Kernel) plan(d Desired, full bool) (want tables, hooks []hook, err error) {
	if !needed(d) && !bpffs.Mounted(k.cfg.Dir) {
		return want, nil, nil
	}
	if err := k.open(); err != nil {
		return want, nil, err
	}
	if err := k.findLinks(d, full); err != nil {
		return want, nil, err
	}
	k.host = hostSettings(d)
	if k.host.mesh, err = k.meshOf(d); err != nil {
		return want, nil, err
	}
	if k.host.mesh == (mesh{}) {
		d.Mesh = Mesh{}
	}
	want, hooks = plan(d, k.at, k.routes)
	return want, hooks, nil
}

// hostSettings returns the constants that are the same for all networks.
func hostSettings(d Desired) (s settings) {
	for _, n := range d.Networks {
		if n.Shortcut {
			s.self, s.port = n.Local, toPort(n.Port)
		}
	}
	return s
}

func needed(d Desired) bool {
	for _, n := range d.Networks {
		if n.Shortcut {
			return true
		}
	}
	return d.onlyHostMode()
}

// write removes entries that are not wanted, and adds others. With full it attaches the programs, too. A frame without
// an entry takes the way over the bridge.
func (k *Kernel) write(want tables, hooks []hook, full bool) (changes []string, err error) {
	have := k.written
	if full || have.ways == nil {
		if changes, err = k.pin(); err != nil {
			return changes, err
		}
		if have, err = k.readTables(); err != nil {
			return changes, err
		}
	}
	if full || !k.balanced {
		corrected, err := k.repairFrontends()
		if changes = append(changes, corrected...); err != nil {
			return changes, err
		}
	}
	if full {
		changes = append(changes, differences(have, want)...)
	}
	now := k.served(want, hooks)
	k.written = tables{}
	if leavesConnections(have, now) || k.links != k.host.mesh.links {
		if err := k.handOver(); err != nil {
			return changes, err
		}
	}
	k.links = k.host.mesh.links
	if err := errors.Join(k.maps.remove(have, now), k.maps.add(have, now)); err != nil {
		return changes, err
	}
	late := k.pending // Attach has not been called for the last change
	k.written, k.wanted, k.hooks, k.pending = now, want, hooks, true
	detached, err := k.detachOthers()
	if changes = append(changes, detached...); err != nil || !full {
		return changes, err
	}
	attached, err := k.attach(true, math.MaxInt)
	if late { // nobody else has detached these
		return nil, err
	}
	return append(changes, attached...), err
}

// served returns the tables without the ways of networks that lack a program at their shortcut, and without those to
// ports of the gateway bridge that lack theirs: nobody would take the frames, or their answers.
func (k *Kernel) served(want tables, hooks []hook) tables {
	networks, ports := map[uint32]bool{}, map[uint32]bool{}
	for _, h := range hooks {
		switch a, there := k.attached[h.pin()]; {
		case !h.relays() || there && a.fits(h):
		case h.network == nil:
			ports[uint32(h.index)] = true
		default:
			networks[toVNI(h.network.VNI)] = true
		}
	}
	if len(networks)+len(ports) > 0 {
		want.ways = maps.Clone(want.ways)
		maps.DeleteFunc(want.ways, func(e programEndpoint, to programDestination) bool {
			return networks[e.Vni] || e.Vni == gatewayVNI && ports[to.Port]
		})
	}
	return want
}

// open mounts the file system and opens the maps, once.
func (k *Kernel) open() (err error) {
	if k.maps != nil {
		return nil
	}
	if err := rlimit.RemoveMemlock(); err != nil {
		return err
	}
	if k.spec, err = loadProgram(); err != nil {
		return err
	}
	if err := bpffs.Mount(k.cfg.Dir); err != nil {
		return err
	}
	if k.maps, err = openMaps(k.spec, k.dir()); err != nil {
		return fmt.Errorf("open the eBPF maps of the fast path: %w", err)
	}
	k.tcx = !k.cfg.NoTCX && k.probeTCX() == nil
	if err := k.adopt(); err != nil {
		err = errors.Join(err, k.maps.Close())
		k.maps = nil
		return err
	}
	return nil
}

// findLinks finds the indexes of links, and the host's routes to other nodes. It keeps what it found before if every
// wanted link was wanted then and there, unless full is set. A namespace that cannot be read has no links.
func (k *Kernel) findLinks(d Desired, full bool) (err error) {
	if full || !slices.Equal(k.nodes, d.Nodes) {
		if k.routes, err = k.cfg.Links.RoutesTo(d.Nodes); err != nil {
			return fmt.Errorf("find the routes to other nodes: %w", err)
		}
		dropAmbiguous(k.routes)
		k.nodes = d.Nodes
	}
	at := indexes{}
	for namespace, names := range wantedLinks(d) {
		now := k.at[namespace]
		if full || !hasAll(now, names) {
			now = k.list(namespace)
		}
		at[namespace] = map[string]int{}
		for _, name := range names {
			if index, there := now[name]; there {
				at[namespace][name] = index
			}
		}
	}
	k.at = at
	return nil
}

func hasAll[K comparable, V any](m map[K]V, keys []K) bool {
	for _, key := range keys {
		if _, ok := m[key]; !ok {
			return false
		}
	}
	return true
}

// wantedLinks returns the links that have programs, by namespace.
func wantedLinks(d Desired) map[string][]string {
	namespaces, out := map[string]string{}, map[string][]string{}
	out[""] = append(out[""], d.Mesh.ClientLinks...)
	for _, n := range d.Networks {
		if n.Shortcut {
			namespaces[n.ID] = n.Namespace
			out[""] = append(out[""], vxlan.ShortcutPort(n.ID))
			out[n.Namespace] = append(out[n.Namespace], vxlan.ShortcutLink, vxlan.BridgeName)
		}
	}
	for _, i := range hostModeInterfaces(d) {
		out[""] = append(out[""], vxlan.TaskPort(i.task, i.Interface))
	}
	for _, s := range d.Sandboxes {
		for _, i := range s.Interfaces {
			if namespace, ok := namespaces[i.NetworkID]; ok {
				out[namespace] = append(out[namespace], vxlan.TaskPort(s.ID, i))
			}
		}
	}
	return out
}

// inNamespace runs f in a namespace of overlay/vxlan's model, where "" is the node's own.
func (k *Kernel) inNamespace(namespace string, f func() error) error {
	if namespace == "" {
		namespace = k.cfg.Host
	}
	return netns.Do(namespace, f)
}

// list returns the indexes of a namespace's links by name.
func (k *Kernel) list(namespace string) map[string]int {
	out := map[string]int{}
	// The namespace may just have been deleted. Then nothing is wanted there any more.
	_ = k.inNamespace(namespace, func() error {
		links, err := net.Interfaces()
		for _, l := range links {
			out[l.Name] = l.Index
		}
		return err
	})
	return out
}

// Close releases what the process holds. The programs go on, but leave new connections to published ports to the
// kernel.
func (k *Kernel) Close() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	var errs []error
	if k.maps != nil {
		errs = append(errs, k.handOver())
	}
	for pin, a := range k.attached {
		errs = append(errs, a.Close())
		delete(k.attached, pin)
	}
	for s, p := range k.programs {
		errs = append(errs, p.Close())
		delete(k.programs, s)
	}
	if k.maps != nil {
		errs = append(errs, k.maps.Close())
	}
	k.maps, k.written, k.pending, k.balanced = nil, tables{}, false, false
	return errors.Join(errs...)
}

// Remove detaches the programs that a Kernel keeps, and unmounts their file system. It is no error if there are none. A
// filter of a task's link may stay as long as that link; without entries in the maps it does nothing.
func Remove(cfg Config) error {
	if !bpffs.Mounted(cfg.Dir) {
		return nil
	}
	k := New(cfg)
	_, err := k.Apply(context.Background(), Desired{}, true)
	return errors.Join(err, k.Close(), bpffs.Remove(cfg.Dir))
}
