package netsync

import (
	"context"
	"net/netip"
	"reflect"
	"slices"

	"shoal/dataplane/lb"
)

// withdraw removes the backends that must get no new connection from every balancer, before the step does anything
// else: reading the overlay takes time, and new connections would go to dead backends meanwhile. The rest of the step
// starts from the reduced balancers. It handles those that are not in s.applied, and those whose change failed here.
func (s *Syncer) withdraw(ctx context.Context, desired []lb.Desired) {
	var changes []balancerChange
	var now, wanted, reduced []*lb.Service // of the last balancer: many tasks share their lists
	less := false
	for _, d := range desired {
		old, known := s.applied.balancers[d.Namespace]
		if !known || lb.SameList(old.Services, d.Services) {
			continue
		}
		if !lb.SameList(now, old.Services) || !lb.SameList(wanted, d.Services) {
			now, wanted = old.Services, d.Services
			reduced, less = reduce(now, wanted)
		}
		if !less {
			continue
		}
		old.Services, s.changed = reduced, true
		delete(s.applied.balancers, d.Namespace)
		changes = append(changes, balancerChange{ctx, old, []lb.Option{lb.Incremental}})
	}
	s.changeBalancers(changes, balancersMax)
}

// reduce returns the current services without the backends that are no longer desired, and with those draining that
// should drain. The bool reports whether anything changed. Services that end stay as they are, because the step itself
// removes them. So does a service that would lose its last usable backend although new ones are coming, until these are
// added: a few connections to a dead backend are better for its clients than a refusal.
//
// A published port can pass to another service between two steps. The result then describes the new service. The old
// service has not lost its backends, and its tasks may still be running.
func reduce(now, desired []*lb.Service) (out []*lb.Service, less bool) {
	reduced := map[int]*lb.Service{}     // by index in now
	complete := len(now) == len(desired) // whether the result equals desired
	for i, s := range now {
		if i < len(desired) && s == desired[i] {
			continue
		}
		r := reduceService(s, desired)
		if r != nil {
			reduced[i] = r
		}
		complete = complete && r == desired[i]
	}
	switch {
	case len(reduced) == 0:
		return now, false
	case complete: // nothing is copied, and the step sees immediately that nothing is left to do
		return desired, true
	}
	out = slices.Clone(now)
	for i, r := range reduced {
		out[i] = r
	}
	return out, true
}

// reduceService is reduce for one service. It returns nil if the service stays as it is, and the desired service itself
// if the result equals that service.
func reduceService(s *lb.Service, desired []*lb.Service) *lb.Service {
	at, stays := slices.BinarySearchFunc(desired, s,
		func(a, b *lb.Service) int { return a.Frontend.Compare(b.Frontend) })
	if !stays || desired[at] == s {
		return nil
	}
	w := desired[at]
	backends, fewer := reduceBackends(s.Backends, w.Backends)
	if !fewer || !takesNew(backends) && takesNew(w.Backends) {
		return nil
	}
	reduced := *s
	if s.Name != w.Name {
		reduced = *w
	}
	reduced.Backends = backends
	if reflect.DeepEqual(&reduced, w) {
		return w
	}
	return &reduced
}

func reduceBackends(now, desired []lb.Backend) (out []lb.Backend, less bool) {
	wanted := map[netip.AddrPort]lb.Backend{}
	for _, b := range desired {
		wanted[netip.AddrPortFrom(b.Addr, b.Port)] = b
	}
	for _, b := range now {
		w, stays := wanted[netip.AddrPortFrom(b.Addr, b.Port)]
		if !stays {
			less = true
			continue
		}
		less = less || w.Draining && !b.Draining
		b.Draining = b.Draining || w.Draining
		out = append(out, b)
	}
	return out, less
}

func takesNew(backends []lb.Backend) bool {
	return slices.ContainsFunc(backends, func(b lb.Backend) bool { return !b.Draining })
}
