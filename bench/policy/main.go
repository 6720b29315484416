// Command policy measures network policy on a lab of three hosts: its cost beside an unprotected service, the verdicts
// on the first connections of new tasks, the time until a changed label is enforced, and the latency of DNS queries.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/bench/harness"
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

func main() { harness.Main("policy", run) }

func run(ctx context.Context) error {
	var b bench
	config := lab.Config{
		Hosts: 3, Prefix: "allow", Dir: "/run/shoal-allow", Subnet: "10.80.0.0/24", Images: []string{"bin/whoami.tar"},
		Timeout: waitTimeout,
	}
	flag.IntVar(&b.rounds, "rounds", 101, "rounds of speed")
	flag.IntVar(&b.tasks, "tasks", 1000, "allowed tasks in the second measurement of speed, and new tasks")
	flag.IntVar(&b.changes, "changes", 200, "changes of a label in each direction")
	flag.DurationVar(&b.slice, "slice", 40*time.Millisecond, "duration of one measurement of speed")
	measurements, err := harness.ParseFlags(&config, []harness.Measurement{
		{Name: "speed", Run: b.compareSpeed},
		{Name: "first", Run: b.firstConnections},
		{Name: "changes", Run: b.changeLabels},
		{Name: "dns", Run: b.compareQueries},
	})
	if err != nil {
		return err
	}
	if min(b.rounds, b.changes, b.tasks) < 10 || b.slice < time.Millisecond {
		return errors.New("all numbers must be at least 10, and -slice at least 1ms")
	}
	return harness.RunEach(ctx, config, measurements, func(ctx context.Context, l *lab.Lab) error {
		b.lab = l
		return policy.Prepare(ctx, l)
	})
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
