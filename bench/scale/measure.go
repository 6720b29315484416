package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"slices"
	"time"

	"shoal/dns/zone"
	"shoal/node/resolver"
	"shoal/overlay/endpoint"
)

// names does what the tasks' name server does with new names. It answers nobody.
type names struct {
	model zone.Model
	zone  *zone.Zone
}

func (*names) Serve(context.Context, resolver.Task) (uint16, error) { return 35353, nil }
func (*names) Drop(context.Context, string) error                   { return nil }

// Lookups implements netsync.Names. No task here has egress rules.
func (*names) Lookups(context.Context, string, []netip.Addr) (resolver.Lookups, error) {
	return resolver.Lookups{}, nil
}

func (n *names) SetNames(_ context.Context, m zone.Model) error {
	if n.zone == nil {
		n.zone = zone.Build(zone.Model{})
	}
	if changes := zone.Diff(n.model, m); len(changes) > 0 {
		n.zone = n.zone.With(changes)
	}
	n.model = m
	return nil
}

// measure makes a node with so many services and clients, and changes one task at a time.
func measure(ctx context.Context, o options, services, clients int) (row, error) {
	r, s := row{services: services, clients: clients}, newSite(services)
	tasks := make([]task, 0, services*tasksEach)
	for i := range services {
		for slot := range tasksEach {
			t := task{service: i, slot: slot, addr: s.address()}
			tasks = append(tasks, t)
			s.table.Merge(endpoint.Delta{Records: []endpoint.Record{s.record(t, endpoint.Ready)}})
		}
	}
	began := time.Now()
	err := s.run(ctx, o.balancer, clients, func() error {
		last, err := s.await(ctx)
		if err != nil {
			return err
		}
		r.first = last.Sub(began)
		if r.idle, err = s.idle(ctx, o.idle); err != nil {
			return err
		}
		allocated := allocatedBytes()
		if r.drains, err = s.changes(ctx, o, &r, func(i int) []endpoint.Record {
			t := tasks[i/2*7919%len(tasks)]
			return []endpoint.Record{s.record(t, []endpoint.State{endpoint.Draining, endpoint.Ready}[i%2])}
		}); err != nil {
			return err
		}
		r.garbage = (allocatedBytes() - allocated) / uint64(max(1, len(r.drains)))
		o.changes *= 2 // each task is removed, and then its replacement is added
		took, err := s.changes(ctx, o, &r, func(i int) []endpoint.Record {
			t := &tasks[i/2*7919%len(tasks)]
			if i%2 == 0 {
				gone := s.record(*t, endpoint.Ready)
				gone.Deleted, gone.Value = true, endpoint.Value{}
				return []endpoint.Record{gone}
			}
			t.turn, t.addr = t.turn+1, s.address()
			return []endpoint.Record{s.record(*t, endpoint.Ready)}
		})
		for pair := range slices.Chunk(took, 2) {
			r.removed, r.added = append(r.removed, pair[0]), append(r.added, pair[1:]...)
		}
		return err
	}, func() error {
		began := time.Now()
		_, err := s.await(ctx)
		r.compare = time.Since(began)
		return err
	})
	return r, err
}

// changes merges what next returns, one after the other, and returns how long the kernel took to follow each.
func (s *site) changes(ctx context.Context, o options, r *row, next func(i int) []endpoint.Record) (
	took []time.Duration, err error) {
	for i, until := 0, time.Now().Add(enough); i < o.changes && time.Now().Before(until); i++ {
		time.Sleep(o.pause/2 + rand.N(o.pause+1))
		records := next(i)
		began := time.Now()
		if news, refused := s.table.Merge(endpoint.Delta{Records: records}); len(news) != len(records) {
			return nil, fmt.Errorf("the table refuses records: %v", refused)
		}
		s.Trigger()
		last, err := s.await(ctx)
		if err != nil {
			return nil, err
		}
		if last.Before(began) {
			return nil, fmt.Errorf("change %d changed nothing in the kernel", i)
		}
		took, r.step = append(took, last.Sub(began)), append(r.step, time.Since(began))
	}
	return took, nil
}

// allocatedBytes returns how much memory this process has allocated since it started.
func allocatedBytes() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.TotalAlloc
}

// idle returns the part of one processor that the node takes while nothing changes.
func (s *site) idle(ctx context.Context, lasts time.Duration) (float64, error) {
	if lasts == 0 {
		return 0, nil
	}
	before, began := processorTime(), time.Now()
	select {
	case <-time.After(lasts):
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	return float64(processorTime()-before) / float64(time.Since(began)), nil
}
