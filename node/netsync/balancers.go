package netsync

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"shoal/dataplane/lb"
	"shoal/node/plan"
)

// balancersMax bounds the balancers that are changed at the same time. It is more than one because a change of nftables
// is mostly a wait for the kernel, and because a client may be sent to a dead backend until its balancer is changed.
const balancersMax = 8

// balancerChange is what Balancer.Apply gets.
type balancerChange struct {
	ctx     context.Context
	to      lb.Desired
	options []lb.Option
}

// changeBalancers makes the changes, atOnce of them at the same time. It returns the error of each.
func (s *Syncer) changeBalancers(changes []balancerChange, atOnce int) []error {
	errs := make([]error, len(changes))
	var applying sync.WaitGroup
	slots := make(chan struct{}, atOnce)
	mesh := meshBalancer(s.Desired()).Namespace
	for i, c := range changes {
		if c.to.Namespace == mesh {
			s.balanceMesh(c.to)
		}
		slots <- struct{}{}
		applying.Go(func() {
			defer func() { <-slots }()
			_, errs[i] = s.cfg.Balancer.Apply(c.ctx, c.to, c.options...)
		})
	}
	applying.Wait()
	for i, c := range changes {
		if errs[i] == nil {
			s.applied.balancers[c.to.Namespace] = c.to
		}
	}
	return errs
}

// applyBalancers applies the desired balancers that are not known to be in the kernel, and with full all of them.
func (s *Syncer) applyBalancers(ctx context.Context, out plan.Output, full bool) (errs []error) {
	atOnce := balancersMax
	if full = full && s.thorough; full {
		atOnce = 1 // reading a whole table takes memory
	}
	var changes []balancerChange
	for _, d := range out.Balancers {
		old, known := s.applied.balancers[d.Namespace]
		same := known && d.Untracked == old.Untracked && d.TrackedLink == old.TrackedLink &&
			d.TrackUDP == old.TrackUDP &&
			d.TrackedUDPLink == old.TrackedUDPLink && slices.Equal(d.MasqueradeFrom, old.MasqueradeFrom) &&
			(lb.SameList(d.Services, old.Services) || slices.Equal(d.Services, old.Services))
		s.changed = s.changed || !same
		if !full && same {
			s.applied.balancers[d.Namespace] = d // the next comparison is fast with the same services
			continue
		}
		delete(s.applied.balancers, d.Namespace)
		change := balancerChange{ctx: s.recordRepairs(ctx, PartBalancer, d.Namespace, full && same), to: d}
		if known && !full {
			change.options = []lb.Option{lb.Incremental}
		}
		changes = append(changes, change)
	}
	for i, err := range s.changeBalancers(changes, atOnce) {
		if namespace := changes[i].to.Namespace; err != nil {
			err = fmt.Errorf("configure the load balancer in %s: %w", namespaceLabel(namespace), err)
			errs = append(errs, newLaggingError(err, namespace, sendsTo(out.Overlay, namespace)...))
		}
	}
	return errs
}
