// Package netsync reconciles a node's network with the desired state that node/plan computes. It collects the
// assignments, the local tasks and the endpoint records, and applies the resulting plan to interfaces, load balancers,
// firewall rules and DNS records. It also creates and deletes the tasks' network namespaces. A single loop does all of
// this, so the kernel never holds parts of two desired states for long.
//
// The package never computes the desired state itself, and it changes the kernel only through the interfaces that it
// declares.
//
// When only services or endpoints change, the reconciler recomputes just the affected services, and updates the kernel
// without first reading the kernel's state. It reuses the same Go object for each unchanged service, so the load
// balancer drivers and the DNS server can find the changed services by comparing pointers.
//
// The loop also looks for changes by other processes (drift):
//
//   - For links, routes and nftables, it compares only the namespaces that sent a netlink notification.
//   - It reads the sysctls of the host and of networks every 30 seconds, and after any notification. The kernel
//     announces changes to forwarding and rp_filter.
//   - It compares IPVS and WireGuard completely, because they send no notifications.
//   - It samples the eBPF programs and maps, because comparing one task's maps takes about 5 ms with 1,000 services. A
//     difference starts a complete comparison. It checks their pins, and the routes and conntrack timeouts that they
//     copy, every 30 seconds and after a notification from the host's namespace.
//   - Every five minutes, it compares the host, all networks and the next 32 tasks.
//
// In an overloaded cluster of more than ten nodes, a node whose own updates are slow collects changes for up to a
// second, and looks for drift as rarely as every 30 seconds (overload.go).
//
// A node normally repairs drift within two seconds. It checks less often from 2,000 remote endpoints and services, and
// every 30 seconds from 15,000. The kernel does not report changes to eBPF objects. The samples reveal an emptied
// shared map or a detached program within two seconds, and cover one task's maps every two seconds. A single changed
// entry in a shared map can remain for five minutes. Drift, which serves netctl drift, does not rely on samples.
//
// The loop makes its changes in a fixed order, so that no load balancer selects a backend that the node cannot reach
// yet:
//
//  1. Remove backends that must receive no new connections.
//  2. Leave the elections for removed floating addresses, while their firewall rules still exist.
//  3. Update the inbound rules of network policy, so that a new interface is never unprotected.
//  4. Update network interfaces and VXLAN forwarding entries.
//  5. Update the egress rules of network policy, and close the connections that the new rules deny.
//  6. Update NAT rules, load balancers and the eBPF datapath.
//  7. Update the HTTP proxy and DNS records.
//  8. Join the elections for floating addresses, whose firewall rules now exist, and claim the LAN addresses of tasks.
package netsync

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/dataplane/porthold"
	"shoal/dataplane/relay"
	"shoal/dataplane/ruleset"
	"shoal/dns/server"
	"shoal/node/denials"
	"shoal/node/plan"
	"shoal/node/resolver"
	"shoal/overlay/endpoint"
	"shoal/overlay/fastpath"
	"shoal/overlay/nsmonitor"
	"shoal/overlay/vxlan"
	"shoal/overlay/wireguard"
)

// Overlay reads and changes links, addresses, routes and forwarding entries.
type Overlay interface {
	// Read returns the kernel's state in all namespaces of Shoal and of desired. Namespaces that it cannot read are
	// listed in Actual.Unread.
	Read(ctx context.Context, desired vxlan.Desired) (vxlan.Actual, error)
	// Apply executes the operations. After a failure it skips only the operations that depend on the failed one. Each
	// failure is a *vxlan.OpError in the returned error.
	Apply(ctx context.Context, ops []vxlan.Op) error
	// ReadWireGuard returns the state of the WireGuard namespace at path, which is empty if there is none.
	ReadWireGuard(path string) (vxlan.Namespace, error)
}

// Firewall programs the firewalls of namespaces. hostfirewall.Driver implements it.
type Firewall interface {
	// Differences describes the changes that would make the namespace's firewall equal to f.
	Differences(ctx context.Context, f hostfirewall.Firewall) ([]string, error)
	// Apply makes the namespace's firewall equal to f and returns how many objects changed.
	Apply(ctx context.Context, f hostfirewall.Firewall) (changed int, err error)
	// ApplyOutbound applies only the host's rules for outbound gateways.
	ApplyOutbound(ctx context.Context, o *hostfirewall.Outbound) error
	// Tracks reports whether the namespace has a firewall that uses connection tracking.
	Tracks(namespace string) (bool, error)
	// PortMappings returns the port mappings that the namespace has.
	PortMappings(ctx context.Context, namespace string) ([]hostfirewall.PortMapping, error)
}

// HostLinks reads the settings of the host's own links.
type HostLinks interface {
	// HostLinks returns all of them.
	HostLinks() (vxlan.HostLinks, error)
	// BridgesFiltered reports whether frames on the host's bridges pass its IP filters.
	BridgesFiltered() (bool, error)
}

// Source provides what the network is planned from, and is told how much of it the kernel has.
type Source interface {
	// View returns the current endpoint table.
	View() *endpoint.View
	// AssignedObjects returns what the managers sent to this node, and Revision the revision of the newest assignment.
	// A changed object is another one, not the same with other content.
	AssignedObjects() ([]*api.Network, []*api.Service, []*api.Node)
	Revision() uint64
	// Applied is called after the kernel was brought in line with the view and the revision, except on the networks in
	// held, where it may still follow older ones. These are given by id, or by the name of their namespace once they
	// are removed. "" stands for the node's own host ports.
	Applied(v *endpoint.View, revision uint64, held ...string)
}

// Config of a Syncer. These fields are optional: Bridges, HostLinks, HostRouting, HostRules, Encryption, Namespaces,
// Monitor, PortHolder, DeleteUnanswered, DeleteFlows, Policies, Proxy, HTTP, Floating, Claims, LastResponse, Responds,
// DNSSettings, Report, Programmed and Resync.
type Config struct {
	Dir     string // the syncer's own directory
	Self    plan.Self
	Source  Source
	Overlay Overlay
	// Bridges returns the networks that the node has by itself, sorted by id. A changed one is another pointer.
	Bridges func() []*api.Network
	// HostLinks replaces the values in Self. Without it, ports that are published on chosen addresses only are not
	// published at all.
	HostLinks   HostLinks
	HostRouting HostRouting
	// SelectGateway returns the subnet for the gateway bridge. It is called before the bridge gets its first task.
	// If it is nil, the subnet in Self stays.
	SelectGateway func() (netip.Prefix, error)
	// HostRules is nil on a host without other firewalls, such as a simulated one.
	HostRules HostRules
	// Encryption returns the node's keys, or the reason why it cannot encrypt; nil means that it cannot. The syncer
	// fills in Encryption.Live.
	Encryption func() plan.Encryption
	// FastPath is nil on a node whose frames take the way over the bridges.
	FastPath FastPath
	Balancer lb.Driver
	Firewall Firewall
	// Policies is nil on a simulated node.
	Policies Policies
	// Namespaces defaults to the kernel's namespaces, with a Monitor and a PortHolder for them. Without a Monitor,
	// every full step compares all namespaces.
	Namespaces Namespaces
	Monitor    Monitor
	PortHolder PortHolder
	// DeleteUnanswered defaults to netfilter.DeleteUnanswered for the kernel's namespaces.
	DeleteUnanswered func(namespace string, match func(netfilter.Flow) bool) error
	// DeleteFlows defaults to netfilter.DeleteFlows likewise.
	DeleteFlows func(namespace string, match func(netfilter.Flow) bool) (int, error)
	Names       Names
	// Proxy is nil on a simulated node. HTTP is nil outside a cluster.
	Proxy Proxy
	HTTP  HTTPSource
	// Floating is nil outside a cluster and on a simulated node.
	Floating Floating
	// Claims requires Floating and LastResponse.
	Claims Claims
	// LastResponse returns when a node's daemon last answered a ping, and sends it another ping.
	LastResponse func(nodeID string) time.Time
	// Responds reports whether the machine of a silent node still responds, and sends it another ping.
	Responds func(nodeID string) bool
	// DNSSettings returns how the name server answers a task, apart from the task's networks. If nil, no task has DNS
	// settings.
	DNSSettings func(t *api.Task) server.Task
	// Report replaces the conditions that one check has found.
	Report func(check string, conditions []api.Condition)
	// Programmed is called with the time from the arrival of a change on this node until its kernel had it.
	Programmed func(took time.Duration)
	Logger     *slog.Logger
	// Resync is the time between two full steps, which look for drift (2 s).
	Resync time.Duration
	// Overloaded reports whether daemons wait long for a CPU. It may be nil.
	Overloaded func() bool
}

// Syncer maintains the network of one node.
type Syncer struct {
	cfg       Config
	loop      *loop
	addresses *addresses
	relays    relay.Set
	denials   denialLog

	mu     sync.Mutex
	locals map[string]*local
	// selfManaged contains the paths of the configured namespaces that a container with NET_ADMIN uses.
	selfManaged map[string]bool
	// directNodes are those that SetDirectNodes was given last.
	directNodes []netip.Addr

	// stepping is acquired while a step runs and while a namespace is deleted, since a step that still had it
	// in its plan would create it again.
	stepping *semaphore.Weighted

	// Only the step uses the following: what is in the kernel, when the last full step ran, and how many
	// steps in a row each namespace has failed.
	applied  appliedState
	fullSync time.Time
	suspects suspects
	pace     pace
	throttle throttle
	thorough bool // a full step compares forwarding entries and balancers too
	failing  map[string]int
	// hostLinks are the host's links as they were read last. unmeasured is set while that fails.
	hostLinks    vxlan.HostLinks
	routingRules []vxlan.HostRoutingRule
	overlaps     []string // as reportOverlaps reported them last
	unmeasured   bool
	livePeers    map[string]map[wireguard.Key]bool
	changed      bool // this step changes the desired state
	planned      planned
	current      compiled
	repairs      repairs
	ports        hostPorts
	held         heldPorts
	hostRules    hostRules
	lastServices *lastServices
	failedNodes  map[string]bool
	lan          lanState
	gateways     gateways

	// nodeFailed receives a value when a node has become unreachable.
	nodeFailed chan struct{}
	// newLinks gets a value when programs may have to be put at new links.
	newLinks chan struct{}
	// preloads gets the state for which the first eBPF programs must be loaded.
	preloads chan fastpath.Desired
}

// local is a task of this node that has a network namespace.
type local struct {
	plan.Local
	// dnsConfig is the configuration that the task's name server accepted last.
	dnsConfig resolver.Task
}

// compiled is the desired state that was compiled last. Readers outside the loop use it.
type compiled struct {
	sync.Mutex
	out           plan.Output
	encryptionErr error // of the last change to the WireGuard namespace
	proxyErr      error // of the last update of the HTTP proxy
	fastPathErr   error // of the last change to the fast path
}

// New returns a Syncer. Nothing is applied before Run.
func New(cfg Config) (*Syncer, error) {
	if cfg.Resync == 0 {
		cfg.Resync = 2 * time.Second
	}
	if cfg.Namespaces == nil {
		cfg.Namespaces, cfg.PortHolder = kernelNamespaces{}, &porthold.Set{}
		cfg.Monitor = &nsmonitor.Monitor{SysctlInterval: pollInterval, Underlays: []string{""}}
		cfg.DeleteUnanswered, cfg.DeleteFlows = netfilter.DeleteUnanswered, netfilter.DeleteFlows
	}
	if cfg.Encryption == nil {
		cfg.Encryption = func() plan.Encryption { return plan.Encryption{Unavailable: "WireGuard is not configured"} }
	}
	if cfg.Bridges == nil {
		cfg.Bridges = func() []*api.Network { return nil }
	}
	if cfg.Report == nil {
		cfg.Report = func(string, []api.Condition) {}
	}
	a, err := loadAddresses(filepath.Join(cfg.Dir, "gateway.json"), cfg.Self.Gateway())
	if err != nil {
		cfg.Logger.Warn("failed to load the gateway bridge addresses, assigning new addresses", "error", err)
	}
	s := &Syncer{cfg: cfg, addresses: a, locals: map[string]*local{}, stepping: semaphore.NewWeighted(1),
		applied: newAppliedState(), failing: map[string]int{}, newLinks: make(chan struct{}, 1),
		nodeFailed: make(chan struct{}, 1), preloads: make(chan fastpath.Desired, 1),
		selfManaged: map[string]bool{}, suspects: suspects{all: cfg.Monitor == nil, namespaces: map[string]bool{}}}
	s.lan.created = map[vxlan.LinkID]int64{}
	s.denials.departed = map[overlayAddr]*endpoint.Record{}
	if s.denials.Log, err = denials.Open(filepath.Join(cfg.Dir, "denials.json")); err != nil {
		cfg.Logger.Warn("failed to load the denied connections, starting a new log", "error", err)
	}
	if s.lastServices, err = loadLastServices(filepath.Join(cfg.Dir, "policies.json")); err != nil {
		cfg.Logger.Warn("failed to load the network policies of removed services", "error", err)
	}
	s.throttle.overloaded = cfg.Overloaded
	s.loop = newLoop(loopConfig{
		Name: "network", Step: s.step, Resync: cfg.Resync, Succeeded: s.reportProgrammed, Pause: s.throttle.batchPause,
		BackoffMax: 2 * time.Second, // each step tells the VRRP process that the daemon runs
	})
	return s, nil
}

// Run applies the desired state until ctx ends. It leaves the kernel state and the name servers in place.
func (s *Syncer) Run(ctx context.Context) {
	var watching sync.WaitGroup
	defer watching.Wait()
	if s.cfg.Monitor != nil {
		defer s.cfg.Monitor.Close()
	}
	if s.cfg.PortHolder != nil {
		defer s.cfg.PortHolder.Release(nil)
	}
	if s.cfg.HostRules != nil {
		watching.Go(func() { s.watchHostRules(ctx) })
	}
	if s.cfg.FastPath != nil {
		watching.Go(func() { s.attachPrograms(ctx) })
	}
	if s.cfg.DeleteUnanswered != nil {
		watching.Go(func() { s.rebalanceUnanswered(ctx) })
	}
	if s.cfg.Policies != nil {
		watching.Go(func() { s.collectDenials(ctx) })
	}
	s.loop.Run(ctx)
	_ = s.relays.Apply(nil) // only opening a port can fail
}

// Trigger starts a step soon. Call it when assignments or endpoint records have changed.
func (s *Syncer) Trigger() { s.loop.Trigger() }

// Status returns the status of the loop.
func (s *Syncer) Status() LoopStatus { return s.loop.Status() }

// NamespacePath returns the path at which a task's namespace is mounted.
func (s *Syncer) NamespacePath(taskID string) string {
	return filepath.Join(s.cfg.Self.NamespaceDir, "task-"+taskID)
}

// Self returns the node's data as the plan uses them now.
func (s *Syncer) Self() plan.Self {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cfg.Self
}

// FillChecksums makes the kernel compute the checksums of tunnelled packets in software. This also holds for later
// runs of the daemon, until the node's namespaces are deleted.
func (s *Syncer) FillChecksums() {
	s.mu.Lock()
	s.cfg.Self.SoftwareChecksums = true
	s.mu.Unlock()
	s.loop.Trigger()
}

// restoreChecksums restores SoftwareChecksums from the kernel, where an earlier run has set it.
func (s *Syncer) restoreChecksums(actual vxlan.Actual) {
	link := actual.Namespaces[s.Self().ProbeNamespace()].Links[vxlan.TunnelName(api.ProbeVNI)]
	if link.SoftwareChecksums && !s.Self().SoftwareChecksums {
		s.FillChecksums()
	}
}

// Desired returns the desired state that was compiled last.
func (s *Syncer) Desired() plan.Output {
	s.current.Lock()
	defer s.current.Unlock()
	return s.current.out
}

// Clear removes all links, tables and namespaces of Shoal from the kernel, when the node leaves its cluster. Run must
// have returned.
func (s *Syncer) Clear(ctx context.Context) error {
	var errs []error
	if err := s.deleteOutboundLink(ctx); err != nil {
		errs = append(errs, fmt.Errorf("delete the tunnel for outbound gateways: %w", err))
	} else if _, err := s.cfg.Firewall.Apply(ctx, hostfirewall.Firewall{}); err != nil {
		errs = append(errs, fmt.Errorf("update the NAT rules in %s: %w", namespaceLabel(""), err))
	}
	if s.cfg.Policies != nil {
		if _, err := s.cfg.Policies.ApplyEgress(ctx, nil); err != nil {
			errs = append(errs, fmt.Errorf("remove the egress rules of the network policy: %w", err))
		}
	}
	if s.cfg.HostRules != nil {
		if _, err := s.cfg.HostRules.Apply(ctx, ruleset.Allowed{}); err != nil {
			errs = append(errs, fmt.Errorf("update the host's firewall rules: %w", err))
		}
	}
	errs = append(errs, s.readHostRouting(), s.applyHostRouting(hostfirewall.Firewall{}))
	if s.cfg.FastPath != nil {
		if _, err := s.cfg.FastPath.Apply(ctx, fastpath.Desired{}, true); err != nil {
			errs = append(errs, err)
		}
	}
	actual, err := s.cfg.Overlay.Read(ctx, vxlan.Desired{})
	if err == nil {
		err = s.cfg.Overlay.Apply(ctx, vxlan.Plan(vxlan.Desired{}, actual))
	}
	_, sweepErr := s.cfg.Namespaces.Sweep(s.cfg.Self.NamespaceDir, func(string) bool { return false })
	return errors.Join(append(errs, err, sweepErr)...)
}
