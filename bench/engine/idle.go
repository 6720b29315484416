package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sync/errgroup"

	"shoal/internal/wait"
	"shoal/test/framework/lab"
)

const (
	// idleSlices is the number of parts of an idle window. It is the smallest number that gives a 95% interval.
	idleSlices = 6
	// concurrentStarts is the number of containers that an engine is asked to start at the same time.
	concurrentStarts = 4
	// taskPollInterval is long, because listing hundreds of tasks slows down their start.
	taskPollInterval = 500 * time.Millisecond
)

var sleepCommand = []string{"sleep", "1000000"}

// measureIdleContainers measures hosts outside a swarm, with containers on the default bridge.
func (b *bench) measureIdleContainers(ctx context.Context) error {
	running := 0
	for _, n := range b.containers {
		what := fmt.Sprintf("%d containers", n)
		progress("idle, " + what)
		err := b.concurrently(ctx, func(e *engine, ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, b.timeout)
			defer cancel()
			return e.startContainers(ctx, n-running)
		})
		if err != nil {
			return err
		}
		running = n
		cpu, memory := idleRows(what)
		if n > 0 {
			cpu.target, memory.target = 1, 0.9
		}
		if err := b.measureIdle(ctx, cpu, memory); err != nil {
			return err
		}
	}
	return nil
}

func (e *engine) startContainers(ctx context.Context, n int) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrentStarts)
	request := container.CreateRequest{Config: &container.Config{Image: toolImage, Cmd: sleepCommand}}
	for range n {
		group.Go(func() error {
			var created container.CreateResponse
			if err := e.host.Call(ctx, http.MethodPost, "/containers/create", request, &created); err != nil {
				return err
			}
			return e.host.Call(ctx, http.MethodPost, "/containers/"+created.ID+"/start", nil, nil)
		})
	}
	return group.Wait()
}

// measureIdleSwarm measures swarms of one node. The tasks belong to one service without ports or overlay networks.
func (b *bench) measureIdleSwarm(ctx context.Context) error {
	err := b.concurrently(ctx, func(e *engine, ctx context.Context) error {
		return e.docker(ctx, "swarm", "init", "--advertise-addr", e.host.Address.String())
	})
	if err != nil {
		return err
	}
	running := 0
	for _, n := range b.containers {
		what := fmt.Sprintf("swarm with %d tasks", n)
		progress("idle, " + what)
		err := b.concurrently(ctx, func(e *engine, ctx context.Context) error {
			return e.scaleService(ctx, running, n, b.timeout)
		})
		if err != nil {
			return err
		}
		running = n
		cpu, memory := idleRows(what)
		cpu.target = 1
		if err := b.measureIdle(ctx, cpu, memory); err != nil {
			return err
		}
	}
	return nil
}

// scaleService creates or scales the service, and waits until its tasks run.
func (e *engine) scaleService(ctx context.Context, from, to int, timeout time.Duration) error {
	const service = "idle"
	if from == to {
		return nil
	}
	args := []string{"service", "scale", "--detach", service + "=" + strconv.Itoa(to)}
	if from == 0 {
		args = append([]string{"service", "create", "--detach", "--no-resolve-image", "--name", service,
			"--replicas", strconv.Itoa(to), toolImage}, sleepCommand...)
	}
	if err := e.docker(ctx, args...); err != nil {
		return err
	}
	return lab.WaitFor(ctx, timeout, "the tasks", func(ctx context.Context) error {
		if err := wait.Sleep(ctx, taskPollInterval); err != nil {
			return err
		}
		_, err := lab.Running(ctx, e.host, service, to)
		return err
	})
}

func idleRows(what string) (cpu, memory *row) {
	return &row{name: "Idle CPU, " + what, unit: "ms/min", mean: true}, &row{name: "Memory, " + what, unit: "MB"}
}

// measureIdle observes all engines during the same window.
func (b *bench) measureIdle(ctx context.Context, cpu, memory *row) error {
	if err := wait.Sleep(ctx, b.settle); err != nil {
		return err
	}
	// All engines use the same shims, whose CPU time hides the differences between the engines.
	own := &row{name: cpu.name + ": without shims", unit: cpu.unit, mean: true}
	meters, shims := make([]meter, len(b.engines)), make([]time.Duration, len(b.engines))
	restart := func(i int) (err error) {
		meters[i] = startMeter(b.engines[i].cgroup)
		shims[i], err = b.engines[i].cgroup.shimCPU()
		return err
	}
	for i := range b.engines {
		if err := restart(i); err != nil {
			return err
		}
	}
	for range idleSlices {
		if err := wait.Sleep(ctx, b.window/idleSlices); err != nil {
			return err
		}
		for i, e := range b.engines {
			used, err := meters[i].stop()
			shimsBefore := shims[i]
			if err := errors.Join(err, restart(i)); err != nil {
				return err
			}
			own.add(i, milliseconds(used.cpu-(shims[i]-shimsBefore))/used.elapsed.Minutes())
			cpu.add(i, milliseconds(used.cpu)/used.elapsed.Minutes())
			size, err := e.cgroup.memory()
			if err != nil {
				return err
			}
			memory.add(i, float64(size)/megabyte)
		}
	}
	b.rows = append(b.rows, cpu)
	if slices.Max(shims) > 0 {
		b.rows = append(b.rows, own)
	}
	b.rows = append(b.rows, memory)
	return nil
}
