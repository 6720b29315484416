// Command floating measures floating addresses beside keepalived, from a client behind a router: failover after a power
// cut, unwanted takeovers, the gap in planned moves, and recovery from a partition.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/network"

	"shoal/bench/harness"
	"shoal/bench/stats"
	"shoal/test/framework/failover"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
	"shoal/test/framework/web"
)

const (
	// waitTimeout limits every wait for the cluster.
	waitTimeout = time.Minute
	addressName = "web"
	port        = 8080
)

// contender is a program that holds an address.
type contender struct {
	name string
	addr netip.Addr
}

var (
	shoal      = contender{"Shoal", lab.ClientLinkAddrs(210)[0]}
	fast       = contender{"keepalived, 200 ms", lab.ClientLinkAddrs(211)[0]}
	defaults   = contender{"keepalived, defaults", lab.ClientLinkAddrs(212)[0]}
	contenders = []contender{shoal, fast, defaults}
)

// bench is one run of the benchmark. The candidates are the managers h2 and h3, so all contenders fail over to the same
// host. The worker h4 runs the only task, so no measurement includes the replacement of a task.
type bench struct {
	lab        *lab.Lab
	config     lab.Config
	keepalived map[lab.Host]*keepalived
	cuts       int
	load       time.Duration
}

func main() { harness.Main("floating", run) }

func run(ctx context.Context) error {
	b := bench{config: lab.Config{
		Hosts: 4, Router: true, Prefix: "vrrpbench", Dir: "/run/shoal-vrrpbench", Subnet: "10.97.8.0/24",
		Images: []string{"bin/whoami.tar"}, Timeout: waitTimeout,
	}}
	flag.IntVar(&b.cuts, "cuts", 30, "power cuts with quorum and without quorum, moves, drains and partitions. "+
		"Restarts are 2/3 and leader changes 1/3 of this number")
	flag.DurationVar(&b.load, "load", 10*time.Minute, "duration of the full CPU load")
	measurements, err := harness.ParseFlags(&b.config, []harness.Measurement{
		{Name: "cuts", Run: b.stoppingKeepalived(b.powerCuts)},
		{Name: "restarts", Run: b.stoppingKeepalived(b.restarts)},
		{Name: "moves", Run: b.stoppingKeepalived(b.moves)},
		{Name: "partitions", Run: b.stoppingKeepalived(b.partitions)},
		{Name: "load", Run: b.stoppingKeepalived(b.cpuLoad)},
	})
	if err != nil {
		return err
	}
	if b.cuts < 3 || b.load < time.Second {
		return errors.New("-cuts must be at least 3, and -load at least 1s")
	}
	return harness.RunEach(ctx, b.config, measurements, b.prepare)
}

// stoppingKeepalived returns a measurement that afterwards stops the keepalived processes that it has started.
func (b *bench) stoppingKeepalived(measure func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		b.keepalived = map[lab.Host]*keepalived{}
		err := measure(ctx)
		for _, k := range b.keepalived {
			err = errors.Join(err, k.kill())
		}
		return err
	}
}

// prepare creates the floating address and the service.
func (b *bench) prepare(ctx context.Context, l *lab.Lab) error {
	b.lab = l
	err := await(ctx, "the floating address", func(ctx context.Context) error {
		return failover.Create(ctx, b.lab, addressName, []netip.Addr{shoal.addr},
			"node.role==manager", "node.hostname!=h1")
	})
	if err != nil {
		return err
	}
	app := lab.Service("app", 1, lab.On("h4"), lab.Published(port, network.TCP))
	return web.Deploy(ctx, b.lab, app)
}

func await(ctx context.Context, what string, check func(context.Context) error) error {
	return lab.WaitFor(ctx, waitTimeout, what, check)
}

// other returns the other candidate.
func (b *bench) other(h lab.Host) lab.Host {
	hosts := b.lab.Hosts()
	if h == hosts[1] {
		return hosts[2]
	}
	return hosts[1]
}

// settle waits until one host holds and serves the contenders' addresses, and Shoal's other candidate is a healthy
// backup. It returns the holder.
func (b *bench) settle(ctx context.Context, list ...contender) (holder lab.Host, err error) {
	err = await(ctx, "a holder and a backup", func(ctx context.Context) (err error) {
		if holder, err = failover.Holder(b.lab, addrsOf(list)...); err != nil {
			return err
		}
		if err := failover.Settled(ctx, b.other(holder), addressName, holder, 2); err != nil {
			return err
		}
		for _, route := range b.routes(load.Timeout, list) {
			if _, err := route.Ask(ctx); err != nil {
				return fmt.Errorf("%s: %w", route.Name, err)
			}
		}
		return nil
	})
	return holder, err
}

func addrsOf(list []contender) (addrs []netip.Addr) {
	for _, c := range list {
		addrs = append(addrs, c.addr)
	}
	return addrs
}

// routes returns a route for each contender, on which each request uses a new connection.
func (b *bench) routes(timeout time.Duration, list []contender) (routes []*load.Route) {
	for _, c := range list {
		ask := load.AskerWithin(timeout, netip.AddrPortFrom(c.addr, port).String(), failover.Dialer(b.lab, timeout))
		routes = append(routes, &load.Route{Name: c.name, Ask: ask})
	}
	return routes
}

// printPercentiles prints the median, the 99th percentile and the maximum.
func printPercentiles(name string, values []time.Duration) {
	fmt.Printf("  %-22s %s\n", name, stats.Percentiles("%.0f", values))
}
