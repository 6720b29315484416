package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"shoal/bench/mesh/load"
	"shoal/bench/stats"
	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/policy"
)

// site is a network namespace with the address of its server.
type site struct {
	namespace string
	addr      netip.AddrPort
}

// path is one row of a comparison.
type path struct {
	name     string
	from, to site
}

func (b *bench) compareSpeed(ctx context.Context) error {
	hosts := b.with.Hosts()
	implementation, err := plainWireGuard(ctx, hosts[0], hosts[2], hosts[3])
	if err != nil {
		return err
	}
	tasks, withErr := taskSites(ctx, b.with)
	others, withoutErr := taskSites(ctx, b.without)
	if err := errors.Join(withErr, withoutErr); err != nil {
		return err
	}
	plain := func(i int) site { return site{hosts[i].NamespacePath(), netip.AddrPortFrom(plainAddr(i+1), loadPort)} }
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	for _, s := range []site{plain(2), tasks[1], tasks[2], others[1]} { // the servers end with this process
		go func() { fail(netns.Do(s.namespace, func() error { return load.Serve(loadPort) })) }()
	}
	published := site{addr: netip.AddrPortFrom(hosts[0].Address, loadPort+3)}
	direct := []path{{"plain WireGuard, direct", plain(0), plain(2)}, {"task to task, direct", tasks[0], tasks[2]},
		{"published port, direct", site{}, published}}
	relayed := []path{{"plain WireGuard, relayed", plain(3), plain(2)}, {"task to task, relayed", tasks[3], tasks[2]}}
	ordinary := []path{{"without tunnel nodes", others[0], others[1]}, {"with tunnel nodes", tasks[0], tasks[1]}}
	single := load.Job{Kind: load.Ask, Conns: 1, Warm: b.slice / 5, Length: b.slice}
	for _, p := range slices.Concat(direct, relayed, ordinary) {
		err := lab.WaitFor(ctx, waitTimeout, p.name, func(context.Context) error {
			_, err := p.rate(single)
			return err
		})
		if err != nil {
			return errors.Join(err, context.Cause(ctx))
		}
	}
	many, bulk := single, single
	many.Conns = 16
	bulk.Kind, bulk.Length = load.Bulk, 2*b.slice
	// The expected difference between ordinary nodes is small, so they need more and shorter rounds.
	short := load.Job{Kind: load.Ask, Conns: many.Conns, Warm: time.Millisecond, Length: b.slice / 4}
	fmt.Printf("speed with %s: median, and ratio to the reference row with its 95%% interval\n", implementation)
	return errors.Join(
		compare(ctx, "requests/s, 1 connection", single, b.rounds, direct, relayed),
		compare(ctx, "requests/s, 16 connections", many, b.rounds, direct, relayed),
		compare(ctx, "Mbit/s, 1 connection", bulk, b.rounds, direct, relayed),
		compare(ctx, "requests/s between ordinary nodes, 16 connections", short, 12*b.rounds, ordinary))
}

// taskSites returns each host's task, with the virtual IP of its service.
func taskSites(ctx context.Context, l *lab.Lab) (sites []site, err error) {
	for _, h := range l.Hosts() {
		tasks, tasksErr := lab.Running(ctx, l, h.Name, 1)
		vip, vipErr := lab.VirtualIP(ctx, l, h.Name, policy.Network)
		if err := errors.Join(tasksErr, vipErr); err != nil {
			return nil, err
		}
		sites = append(sites, site{policy.Namespace(tasks[0]), netip.AddrPortFrom(vip, loadPort)})
	}
	return sites, nil
}

// compare measures the paths of each group in rotating turns, and divides each rate by the first path of its round.
func compare(ctx context.Context, title string, job load.Job, rounds int, groups ...[]path) error {
	fmt.Println(title)
	for _, paths := range groups {
		rates, ratios, err := stats.Paired(rounds, len(paths), func(i int) (float64, error) {
			rate, err := paths[i].rate(job)
			return rate, errors.Join(err, context.Cause(ctx))
		})
		if err != nil {
			return err
		}
		for i, p := range paths {
			rate, _, _ := stats.Interval(rates[i])
			ratio := "reference"
			if middle, low, high := stats.Interval(ratios[i]); i > 0 {
				ratio = fmt.Sprintf("%.3f (%.3f–%.3f)", middle, low, high)
			}
			fmt.Printf("  %-25s %8.0f  %s\n", p.name, rate, ratio)
		}
	}
	return nil
}

// rate returns requests per second, or Mbit/s for a bulk job.
func (p path) rate(job load.Job) (rate float64, err error) {
	job.Target = p.to.addr
	err = netns.Do(p.from.namespace, func() error {
		rate, err = load.Rate(job)
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("%s: %w", p.name, err)
	}
	return rate, nil
}
