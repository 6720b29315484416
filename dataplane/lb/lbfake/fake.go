// Package lbfake provides an in-memory lb.Driver for tests. It rejects the same operations as a real kernel. It never
// forwards packets.
package lbfake

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"shoal/dataplane/lb"
)

// Driver is an lb.Driver in memory. It is safe for concurrent use.
type Driver struct {
	// Unsupported lists the algorithms that Supports refuses.
	Unsupported []lb.Algorithm
	// Has is what Traits returns.
	Has lb.Traits
	// Refuse, if set, is called before each operation. Its error ends Apply, and the operations before it stay
	// applied, as in a kernel without transactions.
	Refuse func(lb.Op) error

	mu     sync.Mutex
	spaces map[string]lb.Desired
}

// New returns a driver that supports every algorithm.
func New() *Driver { return &Driver{spaces: map[string]lb.Desired{}} }

// Name is "fake".
func (d *Driver) Name() string { return "fake" }

// Traits returns Has.
func (d *Driver) Traits() lb.Traits { return d.Has }

// Tables returns none.
func (d *Driver) Tables() lb.Tables { return lb.Tables{} }

// Supports refuses the algorithms in Unsupported and unknown ones.
func (d *Driver) Supports(a lb.Algorithm) error {
	if a != "" && !slices.Contains(lb.Algorithms, a) || slices.Contains(d.Unsupported, a) {
		return fmt.Errorf("fake cannot balance by %q: it was told not to", a)
	}
	return nil
}

// Read returns what the namespace balances.
func (d *Driver) Read(ctx context.Context, namespace string) (lb.Desired, error) {
	if err := ctx.Err(); err != nil {
		return lb.Desired{}, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.read(namespace)
}

func (d *Driver) read(namespace string) (lb.Desired, error) {
	have := d.spaces[namespace]
	have.Namespace = namespace
	return have.Normalize() // a copy
}

// Apply makes the namespace balance as desired.
func (d *Driver) Apply(ctx context.Context, desired lb.Desired, _ ...lb.Option) (int, error) {
	fromSockets := desired.FromSockets
	desired, err := desired.Normalize()
	if err != nil {
		return 0, err
	}
	for _, s := range desired.Services {
		if err := d.Supports(s.Algorithm); err != nil {
			return 0, fmt.Errorf("balance %s: %w", s.Frontend, err)
		}
		if d.Has.SocketsOnly && (!fromSockets || s.Protocol == lb.SCTP) {
			return 0, fmt.Errorf("balance %s: fake sees only sockets of TCP and UDP", s.Frontend)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	have, err := d.read(desired.Namespace)
	if err != nil {
		return 0, err
	}
	ops := lb.Plan(desired, have)
	lb.ReportDrift(ctx, ops...)
	for i, op := range ops {
		if err := ctx.Err(); err != nil {
			return i, err
		}
		if err := d.do(desired.Namespace, op); err != nil {
			return i, err
		}
	}
	return len(ops), nil
}

func (d *Driver) do(namespace string, op lb.Op) error {
	if d.Refuse != nil {
		if err := d.Refuse(op); err != nil {
			return fmt.Errorf("%s: %w", op, err)
		}
	}
	have, err := d.read(namespace)
	if err != nil {
		return err
	}
	if err := apply(&have, op); err != nil {
		return fmt.Errorf("%s: %w", op, err)
	}
	d.spaces[namespace], err = have.Normalize()
	return err
}

// Do applies one operation outside of Apply, as another program on the node would.
func (d *Driver) Do(namespace string, op lb.Op) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.do(namespace, op)
}

// Flush removes all services of a namespace outside of Apply, as an administrator could.
func (d *Driver) Flush(namespace string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.spaces, namespace)
}

// ErrRefused is for tests that want Refuse to fail.
var ErrRefused = errors.New("refused")
