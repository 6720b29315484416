//go:build linux

// Package hostfirewall owns the firewall and the address translation of a namespace besides balancing. Its four jobs:
//
//   - port mapping: published ports, redirects and masquerading (nat.go, snat.go)
//   - protection of the data path: which links lead to networks, and who may send VXLAN (guard.go, forwarded.go)
//   - anti-spoofing: a task sends from its own addresses only (antispoof.go), and only replies on the ingress network
//     (meshfilter.go)
//   - return path: replies go back by the node at which the client entered (return.go)
//
// Most tasks need only a redirect and the return path, and get both without connection tracking (untracked.go).
//
// A Firewall is the whole desired state. The driver computes from it what each of Shoal's tables should contain, and
// compares that with what the kernel has: sets by their elements, everything else by the rules themselves. It does so
// unless nftables reports that nobody has changed a table since the last comparison. It changes only what differs, in
// one transaction for each table, while tracked flows go on.
//
// It does not balance; dataplane/nft and dataplane/ipvs do. It does not switch forwarding on; overlay/vxlan plans that.
package hostfirewall

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/dataplane/returnpath"
)

// Driver programs firewalls with nftables. Its methods may be called concurrently. Calls for the same namespace are
// serialised.
type Driver struct {
	locks  netfilter.Locks
	memory netfilter.Memory[Firewall]
}

// New returns a driver. Call Probe to learn whether the kernel supports it.
func New() *Driver { return &Driver{} }

// tables returns what each table of the namespace should contain. The first one has the translation.
func (f Firewall) tables() []netfilter.Table {
	var redirects []Redirect
	if f.Untracked {
		redirects, f = f.Redirects, Firewall{}
	}
	return append([]netfilter.Table{natTable(f), redirectTable(redirects), snatTable(f), meshFilterTable(f.MeshFilter),
		antiSpoofTable(f.BridgePorts, f.EntryPrefix)}, returnTables(f.ReturnPath)...)
}

// Differences describes the changes that would make the namespace's firewall equal to f.
func (d *Driver) Differences(ctx context.Context, f Firewall) (out []string, err error) {
	f, err = f.normalize()
	if err != nil {
		return nil, err
	}
	defer d.locks.Lock(f.Namespace)()
	c, err := netfilter.Open(f.Namespace)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	for _, t := range f.tables() {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		differs, err := c.Compare(ctx, t)
		if err != nil {
			return nil, err
		}
		out = append(out, describe(t, differs)...)
	}
	programs, err := programDifferences(f)
	return append(out, programs...), err
}

// Apply makes the namespace's firewall equal to f and returns how many objects changed. Each table changes in one
// transaction. Flows to a port that now leads elsewhere are cut. After an error, a part of f may have been applied.
func (d *Driver) Apply(ctx context.Context, f Firewall) (changed int, err error) {
	f, err = f.normalize()
	if err != nil {
		return 0, err
	}
	defer d.locks.Lock(f.Namespace)()
	programs, err := programDifferences(f)
	if err == nil && len(programs) > 0 && !f.Untracked {
		err = prepareTracking(ctx, f)
	}
	if err == nil {
		changed, err = d.applyChangedTables(ctx, f)
	}
	if err != nil || len(programs) == 0 {
		return changed, err
	}
	lb.ReportDrift(ctx, programs...)
	return changed + len(programs), returnpath.Apply(f.Namespace, f.ReplyOnlyLink, f.Untracked)
}

func (d *Driver) applyChangedTables(ctx context.Context, f Firewall) (changed int, err error) {
	if last, _, ok := d.memory.Get(f.Namespace); ok && reflect.DeepEqual(last, f) {
		return 0, routeLoopback(f)
	}
	before, err := netfilter.Generation(f.Namespace)
	if err != nil {
		return 0, err
	}
	if changed, err = applyTables(ctx, f); err == nil && changed == 0 {
		d.memory.Set(f.Namespace, f, before, 0)
	}
	return changed, err
}

func applyTables(ctx context.Context, f Firewall) (changed int, err error) {
	c, err := netfilter.Open(f.Namespace)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	tables := f.tables()
	differs, err := write(ctx, c, tables[0])
	if err != nil {
		return 0, fmt.Errorf("translate in namespace %q: %w", f.Namespace, err)
	}
	changed = differs.Len()
	// Links may carry loopback addresses only after the table keeps other hosts from them.
	errs := []error{forgetForwards(f, tables[0], differs), routeLoopback(f)}
	for _, t := range tables[1:] {
		differs, err := write(ctx, c, t)
		if err != nil {
			errs = append(errs, fmt.Errorf("filter in namespace %q: %w", f.Namespace, err))
			continue
		}
		changed += differs.Len()
	}
	return changed, errors.Join(errs...)
}

// write makes the kernel's table equal to t and returns what was different.
func write(ctx context.Context, c *netfilter.Conn, t netfilter.Table) (netfilter.Difference, error) {
	if err := ctx.Err(); err != nil {
		return netfilter.Difference{}, err
	}
	differs, err := c.Compare(ctx, t)
	if err != nil || differs.Len() == 0 {
		return differs, err
	}
	lb.ReportDrift(ctx, describe(t, differs)...)
	return differs, c.Write(t, differs)
}
