package lb

import (
	"cmp"
	"context"
	"slices"
	"sync"
)

// Selector balances each namespace with one of several drivers: the first that can balance all of its services. A
// driver that owns the flows of a namespace, also since an earlier process, keeps it as long as there are services and
// it can balance them.
//
// The methods may be called concurrently. Calls for the same namespace are serialised.
type Selector struct {
	drivers []Driver
	usable  int // how many of the drivers may be chosen. The others only give their namespaces up

	mu     sync.Mutex
	spaces map[string]*space
}

// space is the selector's state of one namespace.
type space struct {
	mu        sync.Mutex
	driver    Driver // the one that balances the namespace; nil until detect has found it
	exclusive bool   // no other driver has state in the namespace
	needs     needs
}

// spacesMax is the number of namespaces that are remembered. At this number, a Selector forgets all of them and reads
// those that are still used again.
const spacesMax = 4096

// NewSelector returns a Selector. The drivers, at least one, are in order of preference.
func NewSelector(drivers ...Driver) *Selector {
	return &Selector{drivers: drivers, usable: len(drivers), spaces: map[string]*space{}}
}

// Replace makes the selector take over the namespaces that an earlier process has balanced with a driver which it does
// not choose. Call it before any other method.
func (sel *Selector) Replace(former Driver) { sel.drivers = append(sel.drivers, former) }

// Name returns the name of the first driver, which balances all namespaces without special needs.
func (sel *Selector) Name() string { return sel.drivers[0].Name() }

// Traits returns none.
func (sel *Selector) Traits() Traits { return Traits{} }

// Tables returns the tables of the first driver.
func (sel *Selector) Tables() Tables { return sel.drivers[0].Tables() }

// DriverIn returns the driver that balances the namespace for d: d itself unless it is a Selector.
func DriverIn(d Driver, namespace string) Driver {
	sel, ok := d.(*Selector)
	if !ok {
		return d
	}
	s := sel.space(namespace)
	s.mu.Lock()
	defer s.mu.Unlock()
	return cmp.Or(s.driver, sel.drivers[0])
}

// DriverFor returns the driver that a Selector would choose for the desired state, or else d itself. The driver may not
// support all of its algorithms, but no other supports more.
func DriverFor(d Driver, desired Desired) Driver {
	if sel, ok := d.(*Selector); ok {
		var n needs
		n.follow(desired.Services)
		return sel.choose(desired, n, nil)
	}
	return d
}

// Supports returns nil if one of the drivers supports the algorithm, or else the last driver's reason.
func (sel *Selector) Supports(a Algorithm) (err error) {
	for _, d := range sel.drivers[:sel.usable] {
		if err = d.Supports(a); err == nil {
			return nil
		}
	}
	return err
}

// Read returns what the namespace balances.
func (sel *Selector) Read(ctx context.Context, namespace string) (Desired, error) {
	s := sel.space(namespace)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := sel.detect(ctx, s, namespace); err != nil {
		return Desired{}, err
	}
	return s.driver.Read(ctx, namespace)
}

// Apply makes the namespace balance d. If another driver takes over, it starts to balance before the old one stops.
// If it fails, the old one keeps the namespace.
func (sel *Selector) Apply(ctx context.Context, d Desired, options ...Option) (changed int, err error) {
	s := sel.space(d.Namespace)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := sel.detect(ctx, s, d.Namespace); err != nil {
		return 0, err
	}
	s.needs.follow(d.Services)
	chosen := sel.choose(d, s.needs, s.driver)
	s.exclusive = s.exclusive && chosen == s.driver
	if changed, err = chosen.Apply(ctx, d, options...); err != nil {
		return changed, err
	}
	if s.driver = chosen; s.exclusive {
		return changed, nil
	}
	if options = nil; len(d.Services) > 0 {
		options = []Option{KeepFlows}
	}
	for _, other := range sel.drivers {
		if other == chosen {
			continue
		}
		n, err := other.Apply(ctx, Desired{Namespace: d.Namespace}, options...)
		if changed += n; err != nil {
			return changed, err
		}
	}
	s.exclusive = true
	return changed, nil
}

// Forget implements Forgetter.
func (sel *Selector) Forget(namespace string) {
	sel.mu.Lock()
	delete(sel.spaces, namespace)
	sel.mu.Unlock()
	for _, d := range sel.drivers {
		if f, ok := d.(Forgetter); ok {
			f.Forget(namespace)
		}
	}
}

// need is what a service needs of a driver.
type need struct {
	algorithm Algorithm
	sctp      bool
}

// needs counts the services of a list by what they need.
type needs struct {
	services []*Service
	users    map[need]int
}

// follow counts another list. It looks only into the services that are not in both.
func (n *needs) follow(services []*Service) {
	if n.users == nil {
		n.users = map[need]int{}
	}
	gone, come := different(n.services, services)
	for _, s := range gone {
		n.users[need{s.Algorithm, s.Protocol == SCTP}]--
	}
	for _, s := range come {
		n.users[need{s.Algorithm, s.Protocol == SCTP}]++
	}
	n.services = services
}

// choose returns the driver that lacks something for the fewest services: current if it is one of them and owns flows,
// or else the first.
func (sel *Selector) choose(d Desired, needs needs, current Driver) Driver {
	lacking := func(driver Driver) (n int) {
		socketsOnly := driver.Traits().SocketsOnly
		if socketsOnly && !d.FromSockets {
			return len(d.Services) + 1
		}
		for need, services := range needs.users {
			if socketsOnly && need.sctp || driver.Supports(need.algorithm) != nil {
				n += services
			}
		}
		return n
	}
	usable := sel.drivers[:sel.usable]
	best := slices.MinFunc(usable, func(a, b Driver) int { return lacking(a) - lacking(b) })
	if len(d.Services) > 0 && slices.Contains(usable, current) && current.Traits().OwnsFlows &&
		lacking(current) == lacking(best) {
		return current
	}
	return best
}

// detect finds out once which driver balances the namespace. If several have services there, it is the last: that one
// was taking over when an earlier process ended.
func (sel *Selector) detect(ctx context.Context, s *space, namespace string) error {
	if s.driver != nil {
		return nil
	}
	found := sel.drivers[0]
	for _, d := range sel.drivers[1:] {
		have, err := d.Read(ctx, namespace)
		if err != nil {
			return err
		}
		if len(have.Services) > 0 {
			found = d
		}
	}
	// exclusive stays false: an earlier process may have left other state than services.
	s.driver = found
	return nil
}

func (sel *Selector) space(namespace string) *space {
	sel.mu.Lock()
	defer sel.mu.Unlock()
	s := sel.spaces[namespace]
	if s == nil {
		if len(sel.spaces) >= spacesMax {
			clear(sel.spaces)
		}
		s = &space{}
		sel.spaces[namespace] = s
	}
	return s
}
