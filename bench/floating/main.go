// Command floating measures floating addresses beside keepalived, from a client behind a router: failover after a power
// cut, unwanted takeovers, the gap in planned moves, and recovery from a partition.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"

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

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "floating:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	b := bench{config: lab.Config{Hosts: 4, Router: true, Prefix: "vrrpbench", Timeout: waitTimeout}}
	flag.StringVar(&b.config.Dir, "dir", "/run/shoal-vrrpbench", "the lab's directory")
	flag.StringVar(&b.config.Subnet, "subnet", "10.97.8.0/24", "an unused /24 for the lab")
	flag.StringVar(&b.config.Shoald, "shoald", "bin/shoald", "the daemon")
	flag.IntVar(&b.cuts, "cuts", 30, "power cuts with quorum and without quorum, moves, drains and partitions. "+
		"Restarts are 2/3 and leader changes 1/3 of this number")
	flag.DurationVar(&b.load, "load", 10*time.Minute, "duration of the full CPU load")
	flags := flag.String("daemon-flags", "", "further flags for shoald, such as --datapath kernel")
	image := flag.String("image", "bin/whoami.tar", "the archive of the sample image")
	only := flag.String("only", "cuts,restarts,moves,partitions,load", "the measurements to run")
	flag.Parse()
	if flag.NArg() > 0 || b.cuts < 3 || b.load < time.Second {
		return errors.New("the command takes no arguments, -cuts must be at least 3, and -load at least 1s")
	}
	measurements := map[string]func(context.Context) error{
		"cuts": b.powerCuts, "restarts": b.restarts, "moves": b.moves, "partitions": b.partitions, "load": b.cpuLoad,
	}
	names := strings.Split(*only, ",")
	for _, name := range names {
		if measurements[name] == nil {
			return fmt.Errorf("unknown measurement %q: see the default of -only", name)
		}
	}
	if b.config.Shoald, err = filepath.Abs(b.config.Shoald); err != nil {
		return err
	}
	b.config.Images, b.config.DaemonFlags = []string{*image}, strings.Fields(*flags)
	for _, name := range names {
		if err := b.onNewLab(ctx, measurements[name]); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func (b *bench) onNewLab(ctx context.Context, measure func(context.Context) error) (err error) {
	if b.lab, err = lab.New(b.config); err != nil {
		return err
	}
	if err := b.lab.Up(ctx); err != nil {
		return err
	}
	b.keepalived = map[lab.Host]*keepalived{}
	defer func() {
		for _, k := range b.keepalived {
			err = errors.Join(err, k.kill())
		}
		err = errors.Join(err, b.lab.Down(context.WithoutCancel(ctx)))
	}()
	err = wait(ctx, "the floating address", func(ctx context.Context) error {
		return failover.Create(ctx, b.lab, addressName, []netip.Addr{shoal.addr},
			"node.role==manager", "node.hostname!=h1")
	})
	if err != nil {
		return err
	}
	app := lab.Service("app", 1, lab.On("h4"), lab.Published(port, network.TCP))
	if err := web.Deploy(ctx, b.lab, app); err != nil {
		return err
	}
	return measure(ctx)
}

func wait(ctx context.Context, what string, check func(context.Context) error) error {
	return lab.WaitFor(ctx, waitTimeout, what, check)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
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
	err = wait(ctx, "a holder and a backup", func(ctx context.Context) (err error) {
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
	sorted := slices.Sorted(slices.Values(values))
	at := func(q float64) float64 { return stats.Quantile(sorted, q).Seconds() * 1000 }
	fmt.Printf("  %-22s p50 %.0f ms, p99 %.0f ms, max %.0f ms (%d samples)\n", name, at(0.5), at(0.99), at(1),
		len(values))
}
