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
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/ringbuf"
	"github.com/cilium/ebpf/rlimit"

	"shoal/overlay/bpffs"
	"shoal/overlay/netns"
	"shoal/overlay/vxlan"
)

// Links provides access to the node's network interfaces. Namespaces are named as in overlay/vxlan. rtnl.Kernel
// implements it.
type Links interface {
	// RoutesTo returns the link through which the host reaches each address. It omits addresses that are unreachable or
	// that may require encryption.
	RoutesTo(addrs []netip.Addr) (map[netip.Addr]vxlan.Underlay, error)
	// Underlay describes a link of the host. It returns the zero value for a missing or unsupported link.
	Underlay(name string) (vxlan.Underlay, error)
	// Encrypts reports whether an IPsec policy may apply to the host's outgoing traffic.
	Encrypts() (bool, error)
	// Program returns the ID of the program in Shoal's tc ingress or egress filter on a link, or 0 if there is none.
	Program(namespace string, link int, egress bool) (id int, err error)
	// SetProgram atomically sets that filter's program by its file descriptor. -1 removes the filter.
	SetProgram(namespace string, link int, egress bool, program int) error
	// IDOf returns the ID (nsid) of another network namespace in the host's namespace.
	IDOf(namespace string) (int, error)
}

// Config configures a Datapath.
type Config struct {
	// Dir is the directory for the pins. A BPF file system is mounted there on first use.
	Dir string
	// Host is the path of the node's own network namespace, or "" for the namespace of the process.
	Host  string
	Links Links
	// NoTCX attaches the programs as tc filters, as on a kernel without tcx (Linux 6.6).
	NoTCX bool
	// HandOver must set the conntrack state of the TCP connections that eBPF has set up to established. Until then,
	// netfilter treats most of their packets as invalid, because it has not seen the SYN. HandOver is called before
	// such connections move to the slow path. If it is nil, eBPF sets up no connections.
	HandOver func() error
}

// Datapath manages the eBPF programs and maps of one node. It is safe for concurrent use. Calls are serialized.
type Datapath struct {
	cfg         Config
	silentNodes chan netip.Addr

	mu sync.Mutex
	loaded
	preload      preloadState
	attached     map[string]attachedProgram // by pin name
	ownsPrograms bool                       // this process has replaced all programs of the previous process

	// The state after the last Apply.
	last        Desired
	wanted      tables
	written     tables // the content of the maps. It lacks parts of wanted while pending is set
	hooks       []hook
	pending     bool                   // Attach has yet to attach some of the hooks
	host        programConfig          // of the programs that belong to no network
	clientLinks [maxClientLinks]uint32 // the indexes of the NICs on which eBPF accepts clients
	ifindexes   linkIndexes
	underlay    underlay

	frontends       []*Frontend // from the last SetFrontends
	frontendsSynced bool        // the maps contain frontends
}

// loaded contains the maps and programs that the process has loaded.
type loaded struct {
	spec         *ebpf.CollectionSpec
	maps         *bpfMaps        // nil until eBPF programs are first needed
	silence      *ringbuf.Reader // open while maps is
	tcx          bool            // programs are attached with tcx instead of tc filters
	hasConntrack bool            // the kernel has the conntrack kfuncs
	programs     map[programConfig]*ebpf.Program
}

// New returns a Datapath. It does not access the kernel.
func New(cfg Config) *Datapath {
	return &Datapath{cfg: cfg, loaded: loaded{programs: map[programConfig]*ebpf.Program{}},
		attached: map[string]attachedProgram{}, silentNodes: make(chan netip.Addr, silentNodesQueued)}
}

// layout names the directory that contains the pins. It must change whenever the format or meaning of a map changes.
const layout = "7"

func (dp *Datapath) dir() string { return filepath.Join(dp.cfg.Dir, layout) }

// ErrStuck is wrapped by errors after which the eBPF programs may still forward frames with outdated maps.
var ErrStuck = errors.New("the eBPF fast path cannot be stopped")

// Apply reconciles the maps and programs with the desired state, and returns what it changed. Endpoints whose links do
// not exist yet use the slow path. After an error, all traffic uses the slow path, unless the error wraps ErrStuck.
//
// With full, Apply compares with the kernel and attaches all programs. Without full, it assumes that the kernel is as
// the last call left it, and leaves new links to Attach.
func (dp *Datapath) Apply(ctx context.Context, d Desired, full bool) (changes []string, err error) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	if err := ctx.Err(); err != nil { // the process may be exiting, and the programs must keep running
		return nil, err
	}
	if !full {
		if done, err := dp.updatePeers(d); done {
			return nil, dp.stopOnError(err)
		}
	}
	want, hooks, err := dp.plan(d, full)
	if err == nil && dp.maps != nil {
		changes, err = dp.write(want, hooks, full)
		dp.last = d
	}
	return changes, dp.stopOnError(err)
}

// Attach attaches programs to the links that are new since the last full Apply. Each link takes about 10 ms, and uses
// the slow path until then. Attach returns the same errors as Apply.
func (dp *Datapath) Attach(ctx context.Context) error {
	for {
		if err := ctx.Err(); err != nil {
			return err
		}
		if pending, err := dp.attachPending(); err != nil || !pending {
			return err
		}
	}
}

// attachBatchSize is the number of programs that Attach attaches before it releases the lock for other callers.
const attachBatchSize = 5

// attachPending attaches one batch of programs, and reports whether more are pending.
func (dp *Datapath) attachPending() (more bool, err error) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	if !dp.pending {
		return false, nil
	}
	_, err = dp.attach(false, attachBatchSize)
	return dp.pending, dp.stopOnError(err)
}

// stopOnError moves all traffic to the slow path if err is not nil, because the maps may be outdated.
func (dp *Datapath) stopOnError(err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("configure the eBPF fast path: %w", err)
	if stopped := dp.stop(); stopped != nil {
		return errors.Join(err, fmt.Errorf("%w: %w", ErrStuck, stopped))
	}
	return err
}

// SlowPathNodes returns the nodes that the last Apply left on the slow path, because the route to them uses an
// unsupported interface or may require IPsec.
func (dp *Datapath) SlowPathNodes() (nodes []netip.Addr) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	for _, a := range dp.underlay.query.nodes {
		if _, found := dp.underlay.routes[a]; !found {
			nodes = append(nodes, a)
		}
	}
	return nodes
}

// Differences describes what Apply would change.
func (dp *Datapath) Differences(ctx context.Context, d Desired) ([]string, error) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	want, hooks, err := dp.plan(d, true)
	if err != nil || dp.maps == nil {
		return nil, err
	}
	have, err := dp.readTables()
	if err != nil {
		return nil, err
	}
	out, err := dp.frontendDifferences()
	if err != nil {
		return nil, err
	}
	out = append(out, differences(have, dp.withoutUnattached(want, hooks))...)
	for _, h := range hooks {
		if a, ok := dp.attached[h.pinName()]; ok && !a.present() {
			out = append(out, "fast path: attach "+h.pinName())
		}
	}
	return out, nil
}

// plan reads the link indexes and host settings, and computes the wanted map entries and hooks. It leaves dp.maps nil
// if the node needs no programs and has no pins.
func (dp *Datapath) plan(d Desired, full bool) (want tables, hooks []hook, err error) {
	if dp.hasNoPrograms() && (!needsPrograms(d) || dp.preload == preloadRunning) {
		return want, nil, nil
	}
	if err := dp.open(); err != nil {
		return want, nil, err
	}
	if err := dp.findLinks(d, full); err != nil {
		return want, nil, err
	}
	dp.host = hostConfig(d)
	dp.host.layer3Links = dp.underlay.layer3Links
	dp.host.mesh, err = dp.meshConfigFor(d)
	if err != nil {
		return want, nil, err
	}
	if dp.host.mesh == (meshConfig{}) {
		d.Mesh = Mesh{}
	}
	want, hooks = plan(d, dp.ifindexes, dp.underlay.routes)
	return want, hooks, nil
}

// hostConfig returns the load-time constants that are the same for all networks.
func hostConfig(d Desired) (config programConfig) {
	for _, n := range d.Networks {
		if n.FastPath {
			config.vtep, config.vxlanPort = n.Local, htons(n.Port)
		}
	}
	return config
}

func needsPrograms(d Desired) bool {
	for _, n := range d.Networks {
		if n.FastPath {
			return true
		}
	}
	return d.onlyHostMode()
}

// write updates the maps and detaches unwanted programs. With full, it also attaches the wanted programs. It removes
// entries before it adds entries, which is safe because a frame without an entry takes the slow path.
func (dp *Datapath) write(want tables, hooks []hook, full bool) (changes []string, err error) {
	if err := dp.grow(append(dp.maps.tableDemands(want), dp.maps.frontendDemands(dp.frontends)...)); err != nil {
		return nil, err
	}
	have := dp.written
	if full || have.fdb == nil {
		if changes, err = dp.repinMaps(); err != nil {
			return changes, err
		}
		if have, err = dp.readTables(); err != nil {
			return changes, err
		}
	}
	if full || !dp.frontendsSynced {
		corrected, err := dp.repairFrontends()
		changes = append(changes, corrected...)
		if err != nil {
			return changes, err
		}
	}
	if full {
		changes = append(changes, differences(have, want)...)
	}
	next := dp.withoutUnattached(want, hooks)
	dp.written = tables{} // unknown if an error follows
	if needsHandOver(have, next) || dp.clientLinks != dp.host.mesh.clientLinks {
		if err := dp.handOver(); err != nil {
			return changes, err
		}
	}
	dp.clientLinks = dp.host.mesh.clientLinks
	if err := errors.Join(dp.maps.remove(have, next), dp.maps.add(have, next)); err != nil {
		return changes, err
	}
	wasPending := dp.pending
	dp.written, dp.wanted, dp.hooks, dp.pending = next, want, hooks, true
	detached, err := dp.detachUnwanted()
	changes = append(changes, detached...)
	if err != nil || !full {
		return changes, err
	}
	attached, err := dp.attach(true, math.MaxInt)
	if wasPending { // these programs were waiting for Attach, so they are not drift
		return nil, err
	}
	return append(changes, attached...), err
}

// withoutUnattached returns the tables without the FDB entries of the networks and gateway bridge ports whose
// prerequisite programs are not attached yet. Frames for these entries, or their replies, would be lost.
func (dp *Datapath) withoutUnattached(want tables, hooks []hook) tables {
	networks, ports := map[uint32]bool{}, map[uint32]bool{}
	for _, h := range hooks {
		if !h.isPrerequisite() || dp.hasProgram(h) {
			continue
		}
		if h.network == nil {
			ports[uint32(h.index)] = true
		} else {
			networks[toVNI(h.network.VNI)] = true
		}
	}
	if len(networks)+len(ports) > 0 {
		want.fdb = maps.Clone(want.fdb)
		maps.DeleteFunc(want.fdb, func(e bpfFdbKey, to bpfFdbEntry) bool {
			return networks[e.Vni] || e.Vni == gatewayVNI && ports[to.TaskIfindex]
		})
	}
	return want
}

// open mounts the BPF file system, opens the maps and adopts the programs of the previous process, once.
func (dp *Datapath) open() (err error) {
	if dp.maps != nil {
		return nil
	}
	if err := rlimit.RemoveMemlock(); err != nil {
		return err
	}
	if dp.spec, err = loadBpf(); err != nil {
		return err
	}
	if err := bpffs.Mount(dp.cfg.Dir); err != nil {
		return err
	}
	if dp.maps, err = openMaps(dp.spec, dp.dir()); err != nil {
		return fmt.Errorf("open the eBPF maps of the fast path: %w", err)
	}
	dp.tcx = !dp.cfg.NoTCX && dp.probeTCX() == nil
	if err = dp.adopt(); err == nil {
		err = dp.watchSilence()
	}
	if err != nil {
		err = errors.Join(err, dp.maps.Close())
		dp.maps = nil
	}
	return err
}

// findLinks updates the link indexes and the host's routes to other nodes. Without full, it lists the links of a
// namespace only if a wanted link has no known index. A namespace that cannot be read has no links.
func (dp *Datapath) findLinks(d Desired, full bool) (err error) {
	if query := underlayQueryOf(d); full || !query.equal(dp.underlay.query) {
		if dp.underlay, err = readUnderlay(dp.cfg.Links, query); err != nil {
			return err
		}
	}
	found := linkIndexes{}
	for namespace, names := range wantedLinks(d) {
		known := dp.ifindexes[namespace]
		if full || !hasAll(known, names) {
			known = dp.listLinks(namespace)
		}
		found[namespace] = map[string]int{}
		for _, name := range names {
			if index, ok := known[name]; ok {
				found[namespace][name] = index
			}
		}
	}
	dp.ifindexes = found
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

// wantedLinks returns the names of the links that need programs, by namespace.
func wantedLinks(d Desired) map[string][]string {
	namespaces, out := map[string]string{}, map[string][]string{}
	out[""] = append(out[""], d.Mesh.ClientLinks...)
	for _, n := range d.Networks {
		if n.FastPath {
			namespaces[n.ID] = n.Namespace
			out[""] = append(out[""], vxlan.TransitPort(n.ID))
			out[n.Namespace] = append(out[n.Namespace], vxlan.TransitLink, vxlan.BridgeName)
		}
		if n.FastPath && n.Balancer != nil {
			out[""] = append(out[""], vxlan.BalancerPort(n.ID))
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

// inNamespace runs f in a network namespace. As in overlay/vxlan, "" is the node's own namespace.
func (dp *Datapath) inNamespace(namespace string, f func() error) error {
	if namespace == "" {
		namespace = dp.cfg.Host
	}
	return netns.Do(namespace, f)
}

// listLinks returns the indexes of a namespace's links by name.
func (dp *Datapath) listLinks(namespace string) map[string]int {
	out := map[string]int{}
	// The namespace may just have been deleted. It then has no links.
	_ = dp.inNamespace(namespace, func() error {
		links, err := net.Interfaces()
		for _, l := range links {
			out[l.Name] = l.Index
		}
		return err
	})
	return out
}

// Close releases the file descriptors. The programs keep running, but new connections to published ports use the slow
// path.
func (dp *Datapath) Close() error {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	var errs []error
	if dp.maps != nil {
		errs = append(errs, dp.handOver())
	}
	for pin, a := range dp.attached {
		errs = append(errs, a.Close())
		delete(dp.attached, pin)
	}
	errs = append(errs, dp.closePrograms())
	dp.ownsPrograms = false
	if dp.maps != nil {
		errs = append(errs, dp.silence.Close(), dp.maps.Close())
	}
	dp.maps, dp.written, dp.pending, dp.frontendsSynced = nil, tables{}, false, false
	return errors.Join(errs...)
}

// Remove detaches the pinned programs, if any, and unmounts their file system. A tc filter on a task's link may remain
// until the link is deleted. It does nothing, because its maps are empty.
func Remove(cfg Config) error {
	if !bpffs.Mounted(cfg.Dir) {
		return nil
	}
	dp := New(cfg)
	_, err := dp.Apply(context.Background(), Desired{}, true)
	return errors.Join(err, dp.Close(), bpffs.Remove(cfg.Dir))
}
