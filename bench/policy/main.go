// Command policy measures network policy on a lab of three hosts: its cost beside an unprotected service, the verdicts
// on the first connections of new tasks, the time until a changed label is enforced, and the latency of DNS queries.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/bench/stats"
	"shoal/test/framework/lab"
	"shoal/test/framework/policy"
)

// waitTimeout limits every wait for the cluster. Starting 1,000 tasks on one machine takes minutes.
const waitTimeout = 20 * time.Minute

// bench is one run of the benchmark.
type bench struct {
	lab                    *lab.Lab
	rounds, tasks, changes int
	slice                  time.Duration
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "policy:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	var b bench
	config := lab.Config{Hosts: 3, Prefix: "allow", Timeout: waitTimeout}
	flag.StringVar(&config.Dir, "dir", "/run/shoal-allow", "the lab's directory")
	flag.StringVar(&config.Subnet, "subnet", "10.80.0.0/24", "an unused /24 for the lab")
	flag.StringVar(&config.Shoald, "shoald", "bin/shoald", "the daemon")
	flag.IntVar(&b.rounds, "rounds", 101, "rounds of speed")
	flag.IntVar(&b.tasks, "tasks", 1000, "allowed tasks in the second measurement of speed, and new tasks")
	flag.IntVar(&b.changes, "changes", 200, "changes of a label in each direction")
	flag.DurationVar(&b.slice, "slice", 40*time.Millisecond, "duration of one measurement of speed")
	flags := flag.String("daemon-flags", "", "further flags for shoald, such as --datapath kernel")
	image := flag.String("image", "bin/whoami.tar", "the archive of the sample image")
	only := flag.String("only", "speed,first,changes,dns", "the measurements to run")
	flag.Parse()
	if flag.NArg() > 0 || min(b.rounds, b.changes, b.tasks) < 10 || b.slice < time.Millisecond {
		return errors.New("the command takes no arguments, all numbers must be at least 10, and -slice at least 1ms")
	}
	measurements := map[string]func(context.Context) error{
		"speed": b.compareSpeed, "first": b.firstConnections, "changes": b.changeLabels, "dns": b.compareQueries,
	}
	names := strings.Split(*only, ",")
	for _, name := range names {
		if measurements[name] == nil {
			return fmt.Errorf("unknown measurement %q: see the default of -only", name)
		}
	}
	if config.Shoald, err = filepath.Abs(config.Shoald); err != nil {
		return err
	}
	config.Images, config.DaemonFlags = []string{*image}, strings.Fields(*flags)
	for _, name := range names {
		if err := b.onNewLab(ctx, config, measurements[name]); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func (b *bench) onNewLab(ctx context.Context, config lab.Config, measure func(context.Context) error) (err error) {
	if b.lab, err = lab.New(config); err != nil {
		return err
	}
	if err := b.lab.Up(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.lab.Down(context.WithoutCancel(ctx))) }()
	if err := policy.Prepare(ctx, b.lab); err != nil {
		return err
	}
	return measure(ctx)
}

// deploy creates a service and returns its running tasks.
func (b *bench) deploy(ctx context.Context, spec swarm.ServiceSpec) ([]swarm.Task, error) {
	if err := b.lab.Call(ctx, http.MethodPost, "/services/create", spec, nil); err != nil {
		return nil, fmt.Errorf("create service %s: %w", spec.Name, err)
	}
	return b.running(ctx, spec.Name, int(*spec.Mode.Replicated.Replicas))
}

func (b *bench) running(ctx context.Context, service string, n int) (tasks []swarm.Task, err error) {
	err = lab.WaitFor(ctx, waitTimeout, "the tasks of "+service, func(ctx context.Context) (err error) {
		tasks, err = lab.Running(ctx, b.lab, service, n)
		return err
	})
	return tasks, err
}

// percentiles formats the median, the 99th percentile and the maximum.
func percentiles(values []time.Duration) string {
	sorted := slices.Sorted(slices.Values(values))
	at := func(q float64) float64 { return stats.Quantile(sorted, q).Seconds() * 1000 }
	return fmt.Sprintf("p50 %.2f ms, p99 %.2f ms, max %.2f ms (%d samples)", at(0.5), at(0.99), at(1), len(values))
}
