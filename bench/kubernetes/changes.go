package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"shoal/bench/stats"
	"shoal/internal/wait"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
)

// syncTime exceeds kube-proxy's minimum interval between two changes of its rules.
const syncTime = 1200 * time.Millisecond

func (b *bench) measureStarts(ctx context.Context) error {
	b.table("Starting services", fmt.Sprintf("Seconds from the API request until each replica has responded at the "+
		"published port: median and range of %d starts.", b.starts))
	for _, replicas := range []int{1, b.replicas} {
		seconds := make([][]float64, len(b.clusters))
		for round := range b.starts {
			s := b.define(service{replicas: replicas})
			if err := wait.Sleep(ctx, syncTime); err != nil {
				return err
			}
			for turn := range b.clusters {
				i, began := (round+turn)%len(b.clusters), time.Now()
				if _, err := b.clusters[i].start(ctx, s); err != nil {
					return b.clusters[i].wrap(err)
				}
				seconds[i] = append(seconds[i], time.Since(began).Seconds())
			}
			if err := b.clear(ctx, s); err != nil {
				return err
			}
		}
		b.row(countReplicas(replicas), func(i int) string { return stats.Summary("%.2f", "", seconds[i]) })
	}
	return nil
}

func (b *bench) clear(ctx context.Context, services ...service) error {
	return b.each(ctx, func(ctx context.Context, _ int, c *cluster) error { return c.clear(ctx, services...) })
}

func countReplicas(n int) string {
	if n == 1 {
		return "1 replica"
	}
	return fmt.Sprint(n, " replicas")
}

// outcome is what a client saw during one or more events.
type outcome struct {
	requests, lost int
	// slowest is the longest time of a successful request.
	slowest time.Duration
	seconds []float64
}

// finish waits for the requests in flight, and adds all requests that the client has sent.
func (o *outcome) finish(ctx context.Context, p *load.Prober) error {
	if err := p.WaitEnded(ctx, time.Now()); err != nil {
		return err
	}
	for _, s := range p.Samples() {
		o.requests++
		if s.Failed != "" {
			o.lost++
			continue
		}
		o.slowest = max(o.slowest, s.Ended.Sub(s.Began))
	}
	return nil
}

func (b *bench) measureUpdates(ctx context.Context) error {
	b.table("Rolling updates", fmt.Sprintf(`Requests lost in %d updates, the slowest response, and the time until
each new replica has responded. A client opens %d connections per second, waits %s, and does not retry. "Tuned"
means start-first in Shoal, and a readiness probe and a preStop sleep of 5 s in Kubernetes. The application closes its
listener immediately after SIGTERM, which is the worst case for the defaults of Kubernetes.`,
		b.updates, time.Second/requestPause, requestTimeout))
	for _, s := range []service{{replicas: 4}, {replicas: 4, tuned: true}, {replicas: 1}, {replicas: 1, tuned: true}} {
		s = b.define(s)
		replicas, outcomes := make([]map[string]bool, len(b.clusters)), make([]outcome, len(b.clusters))
		err := b.each(ctx, func(ctx context.Context, i int, c *cluster) (err error) {
			replicas[i], err = c.start(ctx, s)
			return errors.Join(err, wait.Sleep(ctx, syncTime))
		})
		if err != nil {
			return err
		}
		var turn sync.Mutex
		err = b.each(ctx, func(ctx context.Context, i int, c *cluster) (err error) {
			for next := s; next.revision < b.updates && err == nil; {
				next.revision++
				replicas[i], err = c.roll(ctx, next, replicas[i], &turn, &outcomes[i])
			}
			return err
		})
		if err != nil {
			return err
		}
		name := countReplicas(s.replicas) + map[bool]string{false: ", defaults", true: ", tuned"}[s.tuned]
		b.row(name, func(i int) string {
			o := outcomes[i]
			return fmt.Sprintf("%d of %d, %d ms, %s", o.lost, o.requests, o.slowest.Milliseconds(),
				stats.Summary("%.1f", " s", o.seconds))
		})
		if err := b.clear(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

// roll measures one update, and returns the new replicas. It holds turn until they respond, so that only one cluster
// starts containers at a time. The client continues until the old containers have exited.
func (c *cluster) roll(ctx context.Context, s service, old map[string]bool, turn *sync.Mutex, o *outcome,
) (replicas map[string]bool, err error) {
	pids, err := c.containers(c.lab.Hosts()...)
	if err != nil {
		return nil, err
	}
	turn.Lock()
	p, began := c.probe(ctx, s, c.lab.Hosts()...), time.Now()
	defer p.Stop()
	err = c.update(ctx, s)
	if err == nil {
		replicas, err = awaitReplicas(ctx, p, s.replicas, old)
	}
	o.seconds = append(o.seconds, time.Since(began).Seconds())
	turn.Unlock()
	if err != nil {
		return nil, err
	}
	return replicas, errors.Join(awaitExit(ctx, pids), wait.Sleep(ctx, syncTime), o.finish(ctx, p))
}

func (b *bench) measureCut(ctx context.Context) error {
	s, outcomes := b.define(service{replicas: 4, spread: true}), make([]outcome, len(b.clusters))
	err := b.each(ctx, func(ctx context.Context, _ int, c *cluster) error {
		_, err := c.start(ctx, s)
		return errors.Join(err, wait.Sleep(ctx, syncTime))
	})
	if err != nil {
		return err
	}
	err = b.each(ctx, func(ctx context.Context, i int, c *cluster) error { return c.cut(ctx, s, &outcomes[i]) })
	if err != nil {
		return err
	}
	b.table("A node is cut off", fmt.Sprintf(`The node with two of four replicas loses its link once.
A client opens %d connections per second to the other node, and waits %s. Both systems use their defaults.
Kubernetes waits for node-monitor-grace-period, which an operator can shorten.`,
		time.Second/requestPause, requestTimeout))
	b.row("Seconds until requests stop failing", func(i int) string {
		return fmt.Sprintf("%.1f", outcomes[i].seconds[0])
	})
	b.row("Requests lost", func(i int) string { return fmt.Sprint(outcomes[i].lost) })
	b.row("Slowest response (ms)", func(i int) string { return fmt.Sprint(outcomes[i].slowest.Milliseconds()) })
	return nil
}

// cut disconnects the second node, and waits until the requests of three seconds have all succeeded.
func (c *cluster) cut(ctx context.Context, s service, o *outcome) error {
	hosts := c.lab.Hosts()
	pids, err := c.containers(hosts[1])
	if err != nil || len(pids) != s.replicas/2 {
		return errors.Join(err, fmt.Errorf("h2 runs %d of %d replicas instead of half", len(pids), s.replicas))
	}
	p := c.probe(ctx, s, hosts[0])
	defer p.Stop()
	if err := c.lab.Unplug(ctx, hosts[1]); err != nil {
		return err
	}
	began := time.Now()
	return lab.WaitFor(ctx, waitTimeout, "the recovery", func(ctx context.Context) error {
		now := time.Now()
		impact := load.Measure(p.Samples(), began, now, now)
		if impact.Took-impact.Last < 3*time.Second+requestTimeout {
			return errors.Join(errors.New("requests still fail"), wait.Sleep(ctx, time.Second/2))
		}
		o.seconds = []float64{impact.Last.Seconds()}
		return o.finish(ctx, p)
	})
}
