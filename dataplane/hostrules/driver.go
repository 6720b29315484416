// Package hostrules reads the nftables and iptables-legacy rules that other software has installed on the host, and
// adds the rules that dataplane/ruleset plans to those tables. The rules must be added there, because an accept verdict
// in one of Shoal's tables does not override a drop in another table.
//
// The package makes no decisions and never modifies a rule that Shoal did not create.
package hostrules

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/dataplane/ruleset"
)

// Driver reads and changes the rules of one network namespace. Its methods may be called concurrently.
type Driver struct {
	namespace string
	mu        sync.Mutex
	legacy    legacy
}

// New returns a driver for the namespace at path, "" for the process's own.
func New(namespace string) *Driver { return &Driver{namespace: namespace} }

// Read returns the chains that decide about forwarded packets and about those for the host, with the user's chain in
// Shoal's own table. After an error in one kind of tables it still returns the others.
func (d *Driver) Read(ctx context.Context) ([]ruleset.Chain, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.read(ctx)
}

// HasLegacy reports whether the namespace has a table of iptables-legacy, whose changes Watch misses.
func (d *Driver) HasLegacy() bool { return len(legacyInUse(d.namespace)) > 0 }

func (d *Driver) read(ctx context.Context) ([]ruleset.Chain, error) {
	c, err := netfilter.Open(d.namespace)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	out, err := readNFT(c)
	old, legacyErr := d.legacy.read(ctx, d.namespace)
	return append(out, old...), errors.Join(err, legacyErr)
}

// Apply changes the tables so that no default drops the allowed packets, and removes what an earlier call added where
// it is not needed any more. It returns the rules as they are afterwards. After an error in one table the others are
// right.
func (d *Driver) Apply(ctx context.Context, allowed ruleset.Allowed) ([]ruleset.Chain, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	chains, err := d.read(ctx)
	changes := ruleset.Plan(chains, allowed)
	if slices.ContainsFunc(changes, func(c ruleset.Change) bool { return c.Table.Legacy }) {
		d.legacy.at = time.Time{} // its rules have numbers, which must be those of now
		chains, err = d.read(ctx)
		changes = ruleset.Plan(chains, allowed)
	}
	if len(changes) == 0 {
		return chains, err
	}
	errs := []error{err}
	for i, change := range changes {
		if change.Table.Legacy && i > 0 { // an earlier change may have renumbered the rules
			change, err = d.replan(ctx, change, allowed)
			errs = append(errs, err)
		}
		if err := d.change(ctx, change); err != nil {
			errs = append(errs, fmt.Errorf("%v: %w", change, err))
			continue
		}
		lb.ReportDrift(ctx, change.String())
	}
	chains, err = d.read(ctx)
	return chains, errors.Join(append(errs, err)...)
}

// replan returns the change that the same chain needs now. The change is empty if the table cannot be read.
func (d *Driver) replan(ctx context.Context, old ruleset.Change, allowed ruleset.Allowed) (ruleset.Change, error) {
	chains, err := d.legacy.read(ctx, d.namespace)
	for _, c := range ruleset.Plan(chains, allowed) {
		if c.Table == old.Table && c.Chain == old.Chain {
			return c, err
		}
	}
	return ruleset.Change{Table: old.Table, Chain: old.Chain}, err
}

func (d *Driver) change(ctx context.Context, change ruleset.Change) error {
	if change.Table.Legacy {
		return d.legacy.change(ctx, d.namespace, change)
	}
	c, err := netfilter.Open(d.namespace)
	if err != nil {
		return err
	}
	defer c.Close()
	return changeNFT(c, change)
}

// settle is the time from a change to its report. Programs change many rules in a row, which one report covers.
const settle = 50 * time.Millisecond

// Watch calls changed soon after another program has changed nftables, until ctx ends. Changes of iptables-legacy are
// not reported by the kernel. It returns an error if it cannot listen.
func (d *Driver) Watch(ctx context.Context, changed func()) error {
	var pending atomic.Bool
	return netfilter.Watch(ctx, d.namespace, func(table, chain string) {
		// Of Shoal's own tables only the user's rules matter. Elements of their sets change all the time.
		if isOwn(table) && chain == "" || !pending.CompareAndSwap(false, true) {
			return
		}
		time.AfterFunc(settle, func() {
			pending.Store(false) // what changes from now on gets a report of its own
			if ctx.Err() == nil {
				changed()
			}
		})
	})
}
