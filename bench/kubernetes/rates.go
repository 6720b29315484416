package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"shoal/bench/mesh/load"
	"shoal/bench/stats"
	"shoal/overlay/netns"
	"shoal/test/framework/lab"
)

// loadPort is served by this process in the network namespaces of the containers. The servers of all clusters
// therefore have the same CPU weight.
const loadPort = 7000

// path leads from a network namespace to a server.
type path struct {
	name, from string
	to         netip.AddrPort
}

func (b *bench) measureRates(ctx context.Context) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var services []service
	for _, node := range []string{"h1", "h1", "h2"} {
		services = append(services, b.define(service{replicas: 1, node: node, targetPort: loadPort}))
	}
	paths := make([][]path, len(b.clusters))
	err := b.each(ctx, func(ctx context.Context, i int, c *cluster) (err error) {
		paths[i], err = c.paths(ctx, services, fail)
		return err
	})
	if err != nil {
		return errors.Join(err, context.Cause(ctx))
	}
	b.table("Requests per second", fmt.Sprintf(`Medians of %d alternating rounds, then Shoal divided by Kubernetes with
the 95%% interval. A minimal TCP client with 16 connections shares one CPU with the server. The rates show the cost of
the network, so a real application would see smaller differences.`, b.rounds))
	for _, kind := range []load.Kind{load.Ask, load.Connect} {
		job := load.Job{Kind: kind, Conns: 16, Warm: b.slice / 5, Length: b.slice}
		for n, p := range paths[0] {
			rates, ratios, err := stats.Paired(b.rounds, len(b.clusters), func(i int) (float64, error) {
				rate, err := paths[i][n].rate(job)
				return rate, errors.Join(b.clusters[i].wrap(err), context.Cause(ctx))
			})
			if err != nil {
				return err
			}
			name := p.name + map[load.Kind]string{load.Ask: ", keep-alive", load.Connect: ", new connections"}[kind]
			b.row(name, func(i int) string {
				rate, _, _ := stats.Interval(rates[i])
				if i == 0 {
					return fmt.Sprintf("%.0f", rate)
				}
				middle, low, high := stats.Interval(ratios[i])
				return fmt.Sprintf("%.0f, %.2f (%.2f–%.2f)", rate, 1/middle, 1/high, 1/low)
			})
		}
	}
	return b.clear(ctx, services...)
}

// paths starts the services of the client, of a server on the same node, and of a server on the other node. It returns
// when all paths work. The servers end with this process, or call fail.
func (c *cluster) paths(ctx context.Context, services []service, fail func(error)) ([]path, error) {
	var pids []int
	for _, s := range services {
		if err := c.create(ctx, s); err != nil {
			return nil, err
		}
		err := lab.WaitFor(ctx, waitTimeout, s.name, func(context.Context) error {
			all, err := c.containers(c.lab.Hosts()...)
			i := slices.IndexFunc(all, func(pid int) bool { return !slices.Contains(pids, pid) })
			if i < 0 {
				return errors.Join(err, errors.New("the container does not run"))
			}
			pids = append(pids, all[i])
			go func() { fail(pinned(namespaceOf(all[i]), func() error { return load.Serve(loadPort) })) }()
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	near, nearErr := c.virtualIP(ctx, services[1])
	far, farErr := c.virtualIP(ctx, services[2])
	if err := errors.Join(nearErr, farErr); err != nil {
		return nil, err
	}
	node, container := c.lab.Hosts()[0].Address, namespaceOf(pids[0])
	paths := []path{
		{"Published port, same node", c.client, netip.AddrPortFrom(node, services[1].port)},
		{"Published port, other node", c.client, netip.AddrPortFrom(node, services[2].port)},
		{"Virtual IP, same node", container, netip.AddrPortFrom(near, loadPort)},
		{"Virtual IP, other node", container, netip.AddrPortFrom(far, loadPort)},
		{"Loopback in a container", container, netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), loadPort)},
	}
	return paths, lab.WaitFor(ctx, waitTimeout, "the servers", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, syncTime)
		defer cancel()
		for _, p := range paths {
			conn, err := netns.Dial(ctx, p.from, "tcp", p.to.String())
			if err != nil {
				return err
			}
			_ = conn.Close() // nothing was written
		}
		return nil
	})
}

// rate returns the requests per second of one job.
func (p path) rate(job load.Job) (rate float64, err error) {
	job.Target = p.to
	err = pinned(p.from, func() error {
		rate, err = load.Rate(job)
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("%s: %w", p.name, err)
	}
	return rate, nil
}

// pinned runs f in a network namespace, on the first CPU that this process may use.
func pinned(namespace string, f func() error) error {
	return netns.Do(namespace, func() error {
		var allowed, first unix.CPUSet
		if err := unix.SchedGetaffinity(0, &allowed); err != nil {
			return err
		}
		cpu := 0
		for !allowed.IsSet(cpu) {
			cpu++
		}
		first.Set(cpu)
		if err := unix.SchedSetaffinity(0, &first); err != nil {
			return err
		}
		return errors.Join(f(), unix.SchedSetaffinity(0, &allowed))
	})
}
