package sim

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/lb/lbfake"
	"shoal/dns/zone"
	"shoal/node/daemon"
	"shoal/node/plan"
	"shoal/node/resolver"
	"shoal/node/runtime"
	"shoal/node/runtime/fake"
	"shoal/overlay/vxlan"
	"shoal/overlay/vxlan/vxlantest"
)

// machine is what of a host outlives its daemon: kernel and containers. It
// implements what the syncer needs of a kernel, and like one it refuses to
// balance or translate in a namespace that is not there.
type machine struct {
	runtime  *fake.Runtime
	balancer *lbfake.Driver
	names    names
	addr     netip.Addr // of its only link
	// applied is told of every change of a balancer.
	applied func(before, after lb.Desired)

	mu           sync.Mutex
	kernel       *vxlantest.Kernel
	translations map[string]hostfirewall.Firewall
	// broken are the namespaces in which no balancer can be changed.
	broken map[string]bool
	// beforeApply, if set, is called before every update of a balancer. It may block to delay the reconcile loop.
	beforeApply func()
}

// host is the machine as the daemon takes it.
func (m *machine) host(underlay sockets) daemon.Host {
	m.addr = underlay.own
	return daemon.Host{
		Runtime: m.runtime, Balancer: balancer{m}, Why: "the simulation has no other", Firewall: translator{m},
		Namespaces: namespaces{m},
		OpenKernel: func(string) (daemon.Kernel, error) { return overlay{m}, nil },
		StartNames: func() (daemon.Names, error) { return &m.names, nil },
		Underlay:   underlay, Unsupported: daemon.Unsupported{Encryption: errNoWireGuard},
	}
}

var errNoWireGuard = errors.New("the simulation's kernel has no WireGuard")

func newMachine() *machine {
	m := &machine{runtime: fake.New(fake.Config{Images: []string{"shoal/whoami:latest", "shoal/whoami:v2"}})}
	m.names.machine = m
	m.reboot()
	return m
}

// reboot ends every process and empties the kernel.
func (m *machine) reboot() {
	m.runtime.KillAll()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.names.zone.Store(nil)
	m.kernel, m.balancer, m.translations = vxlantest.New(), lbfake.New(), map[string]hostfirewall.Firewall{}
}

// hasLocked says whether a namespace exists.
func (m *machine) hasLocked(path string) bool {
	if path == "" {
		return true
	}
	for _, p := range m.kernel.Namespaces() {
		if p == path {
			return true
		}
	}
	return false
}

// dropLocked takes away what went with namespaces that are gone.
func (m *machine) dropLocked(before []string) {
	for _, p := range before {
		if !m.hasLocked(p) {
			m.balancer.Flush(p)
			delete(m.translations, p)
		}
	}
}

// overlay is the machine's kernel for links and entries.
type overlay struct{ *machine }

// Read implements netsync.Overlay.
func (o overlay) Read(ctx context.Context, d vxlan.Desired) (vxlan.Actual, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.kernel.Read(ctx, d)
}

// Apply implements netsync.Overlay.
func (o overlay) Apply(ctx context.Context, ops []vxlan.Op) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	before := o.kernel.Namespaces()
	defer o.dropLocked(before)
	return o.kernel.Apply(ctx, ops)
}

// ReadWireGuard implements netsync.Overlay.
func (o overlay) ReadWireGuard(path string) (vxlan.Namespace, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.kernel.ReadWireGuard(path)
}

// HostLinks implements daemon.Kernel.
func (o overlay) HostLinks() (vxlan.HostLinks, error) {
	return vxlan.HostLinks{{Name: "eth0", MTU: 1500, Up: true, Addrs: []netip.Addr{o.addr}}}, nil
}

// BridgesFiltered implements daemon.Kernel.
func (overlay) BridgesFiltered() (bool, error) { return false, nil }

// Close implements daemon.Kernel; what is in the kernel stays.
func (overlay) Close() error { return nil }

// balancer is the machine's lb.Driver.
type balancer struct{ *machine }

func (b balancer) driver(namespace string) (*lbfake.Driver, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.hasLocked(namespace) {
		return nil, fmt.Errorf("namespace %s: %w", namespace, fs.ErrNotExist)
	}
	return b.machine.balancer, nil
}

// Name implements lb.Driver.
func (b balancer) Name() string { return "fake" }

// Tables implements lb.Driver.
func (b balancer) Traits() lb.Traits { return lb.Traits{} }

func (b balancer) Tables() lb.Tables { return lbfake.New().Tables() }

// Supports implements lb.Driver.
func (b balancer) Supports(a lb.Algorithm) error { return lbfake.New().Supports(a) }

// Read implements lb.Driver.
func (b balancer) Read(ctx context.Context, namespace string) (lb.Desired, error) {
	d, err := b.driver(namespace)
	if err != nil {
		return lb.Desired{}, err
	}
	return d.Read(ctx, namespace)
}

// breakDown makes every change of the balancer in a namespace fail, from now on.
func (m *machine) breakDown(namespace string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.broken = map[string]bool{namespace: true}
}

// Apply implements lb.Driver.
func (b balancer) Apply(ctx context.Context, desired lb.Desired, options ...lb.Option) (int, error) {
	d, err := b.driver(desired.Namespace)
	if err != nil {
		return 0, err
	}
	b.mu.Lock()
	broken, beforeApply := b.broken[desired.Namespace], b.beforeApply
	b.mu.Unlock()
	if beforeApply != nil {
		beforeApply()
	}
	if broken {
		return 0, fmt.Errorf("change the balancer in %s: %w", desired.Namespace, syscall.ENOMEM)
	}
	before, err := d.Read(ctx, desired.Namespace)
	if err != nil {
		return 0, err
	}
	n, err := d.Apply(ctx, desired, options...)
	if err == nil && n > 0 {
		b.applied(before, desired)
	}
	return n, err
}

// translator is the machine's netsync.Firewall.
type translator struct{ *machine }

// Differences implements netsync.Firewall.
func (t translator) Differences(_ context.Context, desired hostfirewall.Firewall) ([]string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.hasLocked(desired.Namespace) {
		return nil, fmt.Errorf("namespace %s: %w", desired.Namespace, fs.ErrNotExist)
	}
	if have := t.translations[desired.Namespace]; !reflect.DeepEqual(have, desired) {
		return []string{fmt.Sprintf("%+v instead of %+v", have, desired)}, nil
	}
	return nil, nil
}

// forwards returns the ports that a namespace forwards.
func (m *machine) forwards(namespace string) []hostfirewall.PortMapping {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.translations[namespace].PortMappings
}

// Apply implements netsync.Firewall.
func (t translator) Apply(_ context.Context, desired hostfirewall.Firewall) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.hasLocked(desired.Namespace) {
		return 0, fmt.Errorf("namespace %s: %w", desired.Namespace, fs.ErrNotExist)
	}
	t.translations[desired.Namespace] = desired
	return 1, nil
}

// ApplyOutbound implements netsync.Firewall.
func (t translator) ApplyOutbound(_ context.Context, o *hostfirewall.Outbound) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	host := t.translations[""]
	host.Outbound = o
	t.translations[""] = host
	return nil
}

// Tracks implements netsync.Firewall.
func (t translator) Tracks(namespace string) (bool, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f, there := t.translations[namespace]
	return there && !f.Untracked, nil
}

// PortMappings implements netsync.Firewall.
func (t translator) PortMappings(_ context.Context, namespace string) ([]hostfirewall.PortMapping, error) {
	return t.forwards(namespace), nil
}

// namespaces are the machine's netsync.Namespaces. Sockets are real ones of the
// machine that the simulation runs on: 127.0.0.11 is an address there too.
type namespaces struct{ *machine }

// Create implements netsync.Namespaces.
func (n namespaces) Create(path string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.hasLocked(path) {
		return fmt.Errorf("create namespace %s: %w", path, fs.ErrExist)
	}
	n.kernel.AddSandbox(path)
	return nil
}

// Delete implements netsync.Namespaces.
func (n namespaces) Delete(path string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	before := n.kernel.Namespaces()
	n.kernel.Vanish(path)
	n.dropLocked(before)
	return nil
}

// Exists implements netsync.Namespaces.
func (n namespaces) Exists(path string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return path != "" && n.hasLocked(path)
}

// Sweep implements netsync.Namespaces.
func (n namespaces) Sweep(dir string, keep func(string) bool) (removed []string, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	before := n.kernel.Namespaces()
	for _, p := range before {
		if filepath.Dir(p) == dir && !keep(p) {
			n.kernel.Vanish(p)
			removed = append(removed, p)
		}
	}
	n.dropLocked(before)
	return removed, nil
}

func (n namespaces) must(path string) error {
	if !n.Exists(path) {
		return fmt.Errorf("namespace %s: %w", path, fs.ErrNotExist)
	}
	return nil
}

// Serve implements netsync.Names; nobody asks it.
func (n *names) Serve(_ context.Context, t resolver.Task) (uint16, error) {
	return namesPort, namespaces{n.machine}.must(t.Namespace)
}

// namesPort is where no name server listens.
const namesPort = 5353

// Drop implements netsync.Names.
func (n *names) Drop(context.Context, string) error { return nil }

// Lookups implements netsync.Names. No task here has egress rules.
func (*names) Lookups(context.Context, string, []netip.Addr) (resolver.Lookups, error) {
	return resolver.Lookups{}, nil
}

// SetNames implements netsync.Names.
func (n *names) SetNames(_ context.Context, m zone.Model) error {
	n.zone.Store(zone.Build(m))
	return nil
}

// Counts implements daemon.Names; nobody asked anything.
func (n *names) Counts(context.Context) (resolver.Counts, error) { return resolver.Counts{}, nil }

// Close implements daemon.Names; the name server goes on.
func (n *names) Close() {}

// Quit implements daemon.Names.
func (n *names) Quit() error {
	n.zone.Store(nil)
	return nil
}

func (n *names) addrs(networks []string, name string) []netip.Addr {
	z := n.zone.Load()
	if z == nil {
		return nil
	}
	addrs, _ := z.Addrs(networks, name)
	return addrs
}

// names is the name server of a host.
type names struct {
	machine *machine
	zone    atomic.Pointer[zone.Zone]
}

// Dial implements netsync.Namespaces: a task's program accepts as long as it runs.
func (n namespaces) Dial(ctx context.Context, path, _, address string) (net.Conn, error) {
	if err := n.must(path); err != nil {
		return nil, err
	}
	id := api.ContainerID(filepath.Base(path)[len("task-"):])
	if st, err := n.runtime.Get(ctx, id); err != nil || st.State != runtime.Running {
		return nil, fmt.Errorf("dial %s in %s: connection refused", address, path)
	}
	near, far := net.Pipe()
	return near, far.Close()
}

// UnreadConnections implements netsync.Namespaces: connections take no time here.
func (n namespaces) UnreadConnections(path string) (int, error) { return 0, n.must(path) }

// ProxiedConnections implements netsync.Namespaces: a simulated host runs no proxy.
func (n namespaces) ProxiedConnections(path string, _ []uint16) (int, error) { return 0, n.must(path) }

// Listeners implements netsync.Namespaces: a simulated host runs nothing but its tasks.
func (n namespaces) Listeners(string) ([]plan.Listener, error) { return nil, nil }

// Program implements netsync.Namespaces.
func (n namespaces) Program(uint32) string { return "another process" }

// flush empties a balancer behind the syncer's back.
func (m *machine) flush(namespace string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.balancer.Flush(namespace)
}

// links lists every link that is not a loopback.
func (m *machine) links() (out []vxlan.LinkID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range m.kernel.Links() {
		namespace, name, _ := strings.Cut(l, " ")
		out = append(out, vxlan.LinkID{Namespace: namespace, Name: name})
	}
	return out
}

// deleteLink deletes a link behind the syncer's back; one that is gone is no error.
func (m *machine) deleteLink(l vxlan.LinkID) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.kernel.Apply(context.Background(), []vxlan.Op{vxlan.DelLink{LinkID: l}})
}
