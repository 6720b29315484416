// Package socklb implements the lb.Driver "ebpf", a socket load balancer that selects a backend when a socket connects.
//
// eBPF programs (socklb.c) on the cgroup hooks of connect(2), sendmsg(2), recvmsg(2) and getpeername(2) replace the
// frontend address with a backend address, while the application still sees the frontend address. Packets are sent
// directly to the backend and need no NAT or connection tracking.
//
// This works only for TCP and UDP sockets in the load balancing namespace itself (lb.Desired.FromSockets). An nftables
// table replies to pings and sends SCTP to a single backend. For namespaces that forward traffic, lb.Selector chooses
// another driver.
//
// The programs and maps are pinned in the driver's own BPF file system, so they keep working while Shoal is not
// running. Each driver instance has separate programs and maps that handle only its namespaces, so several nodes can
// share a machine.
//
// When a backend is removed, its connections are aborted and its connected datagram sockets move to another backend.
package socklb

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// Driver is an lb.Driver on socket hooks. Its methods may be called concurrently. Calls for the same namespace are
// serialised.
type Driver struct {
	dir    string
	layout string
	locks  netfilter.Locks

	mu      sync.Mutex
	hooks   *hooks             // nil until the first call
	applied map[string]applied // by namespace
	meter   meter
	closed  closed
	last    lastChange

	// background runs the second attempts to abort new connections, and the removals of tables.
	background sync.WaitGroup
	// removing serializes the removals, each of which blocks a thread.
	removing sync.Mutex
}

// New returns a driver that keeps its programs in a file system at dir, which it mounts when it is first used.
func New(dir string) *Driver { return &Driver{dir: dir, layout: layout, applied: map[string]applied{}} }

// Name is the driver's name.
const Name = "ebpf"

// Name is "ebpf".
func (d *Driver) Name() string { return Name }

// Tables returns the map that has the tables of all namespaces, and the maps of nftables for what does not pass the
// hooks.
func (d *Driver) Tables() lb.Tables {
	const table, others = "bpf tables", "inet " + Table + " " + othersMap
	return lb.Tables{OnePort: [2]string{table, table}, EveryPort: [2]string{table, table},
		Ping: "inet " + Table + " ping", PingNeedsBackend: true, Others: [2]string{others + "4", others + "6"}}
}

// Traits says that the hooks see sockets, and no packets.
func (d *Driver) Traits() lb.Traits { return lb.Traits{SocketsOnly: true} }

// Supports returns nil for rr, wrr, sh and mh, and an error with the reason for all others.
func (d *Driver) Supports(a lb.Algorithm) error {
	if _, ok := algorithms[a]; ok || a == "" {
		return nil
	}
	if a == lb.LeastConn || a == lb.WeightedLeastConn {
		return fmt.Errorf("ebpf does not support the algorithm %q, because it does not count open connections per "+
			"backend", a)
	}
	return fmt.Errorf("ebpf does not support the unknown algorithm %q", a)
}

// Read returns what the namespace balances.
func (d *Driver) Read(_ context.Context, namespace string) (lb.Desired, error) {
	defer d.locks.Lock(namespace)()
	h, err := d.open()
	if err != nil {
		return lb.Desired{}, err
	}
	t, err := h.openTable(namespace)
	if err != nil {
		return lb.Desired{}, err
	}
	defer t.close()
	if t.kernel == nil {
		return lb.Desired{Namespace: namespace}, nil
	}
	have, _ := t.decode()
	return have, nil
}

// Apply makes the namespace balance the desired state and returns how many objects changed. It ends the flows to
// servers that are no longer backends of their frontend, and keeps those to draining ones.
func (d *Driver) Apply(ctx context.Context, desired lb.Desired, options ...lb.Option) (int, error) {
	defer d.locks.Lock(desired.Namespace)()
	if !desired.FromSockets && len(desired.Services) > 0 {
		return 0, fmt.Errorf("configure load balancing in namespace %q: eBPF socket hooks cannot balance forwarded "+
			"traffic", desired.Namespace)
	}
	compare := !slices.Contains(options, lb.Incremental)
	h, err := d.open()
	if err == nil && compare {
		err = d.closed.sweep(h, time.Now()) // the next call goes on without
	}
	if err != nil {
		return 0, err
	}
	removed := 0
	if len(desired.Services) == 0 {
		// The next driver needs connection tracking, so the table that switches it off goes before the hooks.
		if removed, _, err = applyOthers(ctx, desired, tracking{}); err != nil {
			return removed, err
		}
	}
	a, changed, err := d.applyOwn(ctx, h, desired, options)
	changed = max(changed, removed)
	if err != nil {
		return changed, fmt.Errorf("configure socket load balancing in namespace %q: %w", desired.Namespace, err)
	}
	defer func() { d.remember(a) }()
	if a.others.hasLayout(desired) {
		// The update fails if another process has changed the table. The table is then read and repaired below.
		err := a.others.update(&d.last, desired, slices.Contains(options, lb.KeepFlows))
		if err == nil && (!compare || a.others.isCurrent(desired)) {
			return changed, nil
		}
	}
	a.others = others{}
	others, err := a.others.apply(ctx, desired)
	return max(changed, others), err
}

// update writes the set elements of the services that have changed, without reading the table. Most changes of
// backends change no element, and then update does not access nftables.
func (o *others) update(last *lastChange, desired lb.Desired, keepFlows bool) error {
	if len(desired.Services) == 0 { // the table does not exist
		return nil
	}
	c, err := last.between(o.balances, desired)
	if err != nil {
		return err
	}
	if err := writeOthersChange(desired.Namespace, c.Change, o.tracking.sctp); err != nil {
		return err
	}
	o.balances = desired
	if o.tracking.sctp && !keepFlows && removesBackend(c.Ops) {
		return forgetOthers(desired)
	}
	return nil
}

// apply makes nftables balance what does not pass the hooks, and nothing else.
func (o *others) apply(ctx context.Context, desired lb.Desired) (int, error) {
	generation, err := netfilter.Generation(desired.Namespace)
	if err != nil {
		return 0, err
	}
	needs := trackingOf(desired)
	changed, final, err := applyOthers(ctx, desired, needs)
	if err != nil {
		return changed, err
	}
	*o = others{done: true, balances: desired, tracking: needs}
	if final && changed == 0 {
		o.generation = generation
	}
	return changed, nil
}

// check returns an error for the first service that the hooks do not balance.
func (d *Driver) check(desired lb.Desired) error {
	for _, s := range desired.Services {
		if err := d.Supports(s.Algorithm); err != nil {
			return fmt.Errorf("load balance %s: %w", s.Frontend, err)
		}
		if s.Protocol == lb.SCTP {
			return fmt.Errorf("load balance %s: eBPF socket hooks do not support SCTP", s.Frontend)
		}
	}
	return nil
}

// applyOwn makes the hooks balance the desired state in the namespace, and returns how they then do. After an
// error the next call reads the namespace.
func (d *Driver) applyOwn(ctx context.Context, h *hooks, desired lb.Desired, options []lb.Option) (
	applied, int, error) {
	a, attached, err := d.recall(h, desired.Namespace, !slices.Contains(options, lb.Incremental))
	if err != nil {
		return applied{}, attached, err
	}
	read := a.isRead()
	changed, err := d.follow(ctx, &a, desired, slices.Contains(options, lb.KeepFlows))
	if err == nil && read {
		err = h.takeOver(a.cookie)
	}
	if err != nil {
		a.close()
		return applied{}, attached + changed, err
	}
	return a, attached + changed, nil
}

// follow writes the difference to the desired state, and ends the flows that it made stale unless keepFlows is set.
func (d *Driver) follow(ctx context.Context, a *applied, desired lb.Desired, keepFlows bool) (changed int, err error) {
	between := d.last.between
	if a.isRead() { // no other namespace has the same lists
		between = compare
	}
	c, err := between(a.balances, desired)
	if err == nil {
		err = d.check(c.After)
	}
	if err == nil {
		err = ctx.Err()
	}
	if err != nil {
		return 0, err
	}
	a.balances = desired
	ops := c.Ops
	if len(ops) == 0 && a.intact {
		if !a.isRead() {
			return 0, nil
		}
		// Whoever wrote the table may have ended before its old flows did, to any frontend.
		ops = nil
		for _, s := range desired.Services {
			ops = append(ops, lb.Op{Kind: lb.AddService, Service: lb.Service{Frontend: s.Frontend}})
		}
		return 0, d.endStale(a.hooks, a.cookie, desired, ops)
	}
	if a.isRead() {
		lb.ReportDrift(ctx, ops...)
	}
	err = errFull
	if a.intact {
		err = a.write(c.update())
	} else {
		lb.ReportDrift(ctx, "replace the eBPF map of the socket load balancer, which was modified externally")
	}
	if errors.Is(err, errFull) {
		err = a.replace(desired)
	}
	if a.intact = true; err != nil || keepFlows {
		return len(ops), err
	}
	return max(len(ops), 1), d.endStale(a.hooks, a.cookie, desired, ops)
}

// open mounts the file system and loads the programs, once.
func (d *Driver) open() (*hooks, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.hooks != nil {
		return d.hooks, nil
	}
	h, err := openHooks(d.dir, d.layout)
	if err != nil {
		return nil, fmt.Errorf("load the eBPF socket load balancer: %w", err)
	}
	d.hooks = h
	return h, nil
}

// Close releases what the process holds. The programs go on.
func (d *Driver) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.background.Wait()
	for _, a := range d.applied {
		a.close()
	}
	clear(d.applied)
	if d.hooks == nil {
		return nil
	}
	err := errors.Join(d.meter.stop(), d.hooks.close())
	d.hooks = nil
	return err
}
