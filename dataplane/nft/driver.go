// Package nft balances with nftables, as lb.Driver "nft".
//
// Balancing uses one table per namespace, "inet shoal_lb". The number of rules that a packet passes does not depend
// on the number of services: a verdict map leads each frontend to the service's own chain, and that chain picks a
// server by number from the service's own map. A change of one backend is a small transaction that touches only this
// service. If others have damaged the table, the driver changes back what differs, in one transaction, while tracked
// flows go on.
//
// Whatever the driver needs to read the state back is in the elements, or in comments where the kernel has no field for
// it. It remembers what it wrote only as long as nftables reports that nobody has changed a table of the namespace
// since.
package nft

import (
	"context"
	"fmt"
	"slices"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// Driver is an lb.Driver on nftables. Its methods may be called concurrently. Calls for the
// same namespace are serialised.
type Driver struct {
	locks  netfilter.Locks
	memory netfilter.Memory[lb.Desired]
}

// New returns a driver. Call Probe to learn whether the kernel supports it.
func New() *Driver { return &Driver{} }

// Name is "nft".
func (d *Driver) Name() string { return "nft" }

// Traits returns none: connection tracking has the flows.
func (d *Driver) Traits() lb.Traits { return lb.Traits{} }

// Tables returns the maps of frontends and the chain that masquerades.
func (d *Driver) Tables() lb.Tables {
	const table = "inet " + Table + " "
	return lb.Tables{
		OnePort:    [2]string{table + portFrontends + "4", table + portFrontends + "6"},
		EveryPort:  [2]string{table + anyFrontends + "4", table + anyFrontends + "6"},
		Masquerade: table + "postrouting",
	}
}

// Supports returns nil for rr, wrr, sh and mh, and an error with the reason for all others.
func (d *Driver) Supports(a lb.Algorithm) error {
	switch a {
	case "", lb.RoundRobin, lb.WeightedRoundRobin, lb.SourceHash, lb.Maglev:
		return nil
	case lb.LeastConn, lb.WeightedLeastConn:
		return fmt.Errorf("nft cannot balance by %q: nftables does not count the connections of a server", a)
	}
	return fmt.Errorf("nft cannot balance by %q: no such algorithm", a)
}

// Read returns what the namespace's table balances: nothing if a part of the table is damaged.
func (d *Driver) Read(ctx context.Context, namespace string) (lb.Desired, error) {
	defer d.locks.Lock(namespace)()
	balance, _, err := read(ctx, namespace)
	return balance, err
}

// Apply makes the namespace balance the desired state and returns how many objects changed. It cuts the flows to
// servers that are no longer backends of their frontend, and keeps those to draining ones.
//
// It reads the table only if nftables has another generation in the namespace than after the last call.
func (d *Driver) Apply(ctx context.Context, desired lb.Desired, options ...lb.Option) (int, error) {
	defer d.locks.Lock(desired.Namespace)()
	last, generation, known := d.memory.Get(desired.Namespace)
	var damaged *netfilter.Table
	if !known {
		var err error
		if generation, err = netfilter.Generation(desired.Namespace); err != nil {
			return 0, err
		}
		if last, damaged, err = read(ctx, desired.Namespace); err != nil {
			return 0, err
		}
	}
	c, err := lb.Compare(last, desired)
	if err == nil {
		err = d.check(c.After)
	}
	if err != nil {
		return 0, err
	}
	have, changed := newTable(last, c.Before), len(c.Ops)
	if damaged != nil {
		lb.ReportDrift(ctx, "repair table "+Table+", which is not as it was written")
		have, changed = *damaged, changed+1
	}
	transactions := 0
	if changed > 0 {
		lb.ReportDrift(ctx, c.Ops...)
		want := newTable(desired, c.After)
		differs := netfilter.Compare(have, want)
		if err := write(ctx, desired.Namespace, want, differs); err != nil {
			return 0, fmt.Errorf("balance in namespace %q: %w", desired.Namespace, err)
		}
		transactions = min(differs.Len(), 1) // 0 if only the cut end of a comment changed
	}
	d.memory.Set(desired.Namespace, desired, generation, uint32(transactions))
	if slices.Contains(options, lb.KeepFlows) {
		return changed, nil
	}
	return changed, forget(desired, c.Ops)
}

func write(ctx context.Context, namespace string, t netfilter.Table, differs netfilter.Difference) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	c, err := netfilter.Open(namespace)
	if err != nil {
		return err
	}
	defer c.Close()
	return c.Write(t, differs)
}

// check returns an error for the first service that the driver does not support.
func (d *Driver) check(desired lb.Desired) error {
	for _, s := range desired.Services {
		if err := d.Supports(s.Algorithm); err != nil {
			return fmt.Errorf("balance %s: %w", s.Frontend, err)
		}
	}
	return nil
}

// forget cuts the flows that ops made stale.
func forget(desired lb.Desired, ops []lb.Op) error {
	stale, changed := lb.Stale(desired, ops)
	if len(changed) == 0 {
		return nil
	}
	_, err := netfilter.DeleteFlows(desired.Namespace, func(flow netfilter.Flow) bool {
		return stale(lb.Flow{Protocol: lb.ProtocolOf(flow.Protocol), Dest: flow.Dest, Server: flow.Server})
	})
	return err
}
