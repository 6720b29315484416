// Command tunnel measures the speed of tunnel nodes beside plain WireGuard, their effect on ordinary nodes, and their
// idle cost. The first lab has the public hosts h1 and h2, and the tunnel nodes h3 and h4, which need a relay to reach
// each other. The second lab has only h1 and h2.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"time"

	"shoal/bench/harness"
	"shoal/test/framework/lab"
)

// bench is one run of the benchmark.
type bench struct {
	// with has tunnel nodes, and without has none.
	with, without *lab.Lab
	rounds        int
	slice, idle   time.Duration
}

func main() { harness.Main("tunnel", run) }

func run(ctx context.Context) error {
	var b bench
	config := lab.Config{
		Hosts: 4, Prefix: "tun", Dir: "/run/shoal-tunnel", Subnet: "10.95.68.0/24", Images: []string{"bin/whoami.tar"},
		NAT: []string{"public", "public", "random", "random"},
	}
	subnet := flag.String("second-subnet", "10.95.69.0/24", "an unused /24 for the lab without tunnel nodes")
	flag.IntVar(&b.rounds, "rounds", 21, "rounds of speed")
	flag.DurationVar(&b.slice, "slice", 100*time.Millisecond, "duration of one measurement of speed")
	flag.DurationVar(&b.idle, "idle", 25*time.Second, "duration of the idle measurement")
	measurements, err := harness.ParseFlags(&config, []harness.Measurement{
		{Name: "idle", Run: b.measureIdle}, {Name: "speed", Run: b.compareSpeed},
	})
	if err != nil {
		return err
	}
	if b.rounds < 6 || b.slice < 10*time.Millisecond || b.idle < time.Second {
		return errors.New("-rounds must be at least 6, -slice at least 10ms, and -idle at least 1s")
	}
	second := config
	second.Hosts, second.NAT, second.Subnet = 2, config.NAT[:2], *subnet
	second.Prefix, second.Dir = "notun", filepath.Clean(config.Dir)+"-2"
	return harness.WithLab(ctx, config, func(with *lab.Lab) error {
		return harness.WithLab(ctx, second, func(without *lab.Lab) error {
			b.with, b.without = with, without
			if err := errors.Join(form(ctx, with, config.Images[0]), form(ctx, without, config.Images[0])); err != nil {
				return err
			}
			if err := lab.WaitFor(ctx, waitTimeout, "the tunnel paths", b.checkPaths); err != nil {
				return err
			}
			for _, m := range measurements {
				if err := m.Run(ctx); err != nil {
					return fmt.Errorf("%s: %w", m.Name, err)
				}
			}
			return b.checkPaths(ctx)
		})
	})
}
