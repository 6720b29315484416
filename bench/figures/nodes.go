package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/moby/moby/api/types/network"

	"shoal/bench/harness"
	"shoal/internal/wait"
	"shoal/test/framework/lab"
)

const (
	// nodesTimeout limits each step of manyNodes.
	nodesTimeout = 5 * time.Minute
	// nodesIdle is the time for which the idle CPU time is measured, and also the pause before that.
	nodesIdle = 15 * time.Second
)

// manyNodes forms a cluster of all hosts, and measures it. The lab must have no cluster yet, and keeps the result.
func manyNodes(ctx context.Context, l *lab.Lab, image string, overload time.Duration) error {
	hosts := l.Hosts()
	if len(hosts) <= lab.Managers {
		return errors.New("nodes requires a worker: run labctl up -hosts 40 -no-cluster")
	}
	allRun := func(ctx context.Context) error {
		_, err := lab.Running(ctx, l, "everywhere", len(hosts))
		if err != nil {
			return errors.Join(err, wait.Sleep(ctx, 500*time.Millisecond)) // the checks must not add to the load
		}
		return l.Ready(ctx)
	}
	for _, step := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"join one at a time", l.FormInOrder},
		{"idle", func(ctx context.Context) error { return idleWorker(ctx, l) }},
		{"a global service from one copy of its image", func(ctx context.Context) error {
			if err := createEverywhere(ctx, l, image); err != nil {
				return err
			}
			return lab.WaitFor(ctx, nodesTimeout, "all tasks", allRun)
		}},
		{fmt.Sprintf("%d busy processes", busyProcesses), func(ctx context.Context) error {
			return burnCPU(ctx, overload)
		}},
		{"recovery", func(ctx context.Context) error { return lab.WaitFor(ctx, nodesTimeout, "all tasks", allRun) }},
	} {
		if err := measureStep(ctx, l, step.name, step.run); err != nil {
			return err
		}
	}
	return nil
}

// measureStep prints the duration of a step, and the failures that the managers have logged during it.
func measureStep(ctx context.Context, l *lab.Lab, name string, run func(context.Context) error) error {
	count := func() (down, elections int, err error) {
		for _, h := range l.Hosts()[:lab.Managers] {
			log, readErr := os.ReadFile(h.LogFile())
			down += bytes.Count(log, []byte(`msg="node is down"`))
			elections += bytes.Count(log, []byte("entering leader state"))
			err = errors.Join(err, readErr)
		}
		return down, max(elections-1, 0), err
	}
	downBefore, electionsBefore, beforeErr := count()
	began := time.Now()
	err := run(ctx)
	down, elections, afterErr := count()
	fmt.Printf("%d nodes, %s: %.1f s, marked down %d times, %d elections\n", len(l.Hosts()), name,
		time.Since(began).Seconds(), down-downBefore, elections-electionsBefore)
	return errors.Join(err, beforeErr, afterErr)
}

func idleWorker(ctx context.Context, l *lab.Lab) error {
	var pids []int
	for _, h := range l.Hosts()[lab.Managers:] {
		pid, runs := l.DaemonPid(h)
		if !runs {
			return fmt.Errorf("shoald does not run on %s", h.Name)
		}
		pids = append(pids, pid)
	}
	settleErr := wait.Sleep(ctx, nodesIdle)
	before, beforeErr := harness.CPUTime(pids)
	sleepErr := wait.Sleep(ctx, nodesIdle)
	after, err := harness.CPUTime(pids)
	if err := errors.Join(settleErr, beforeErr, sleepErr, err); err != nil {
		return err
	}
	perMinute := (after - before) * (time.Minute / nodesIdle) / time.Duration(len(pids))
	fmt.Printf("an idle worker daemon uses %d ms of CPU time per minute\n", perMinute.Milliseconds())
	return nil
}

// createEverywhere creates a global service with a virtual IP and a published port.
func createEverywhere(ctx context.Context, l *lab.Lab, image string) error {
	overlay := network.CreateRequest{Name: "everywhere", Driver: "overlay"}
	err := errors.Join(l.Hosts()[0].LoadImage(ctx, image),
		l.Call(ctx, http.MethodPost, "/networks/create", overlay, nil))
	if err != nil {
		return err
	}
	spec := lab.Service("everywhere", 0, lab.Global, lab.Attached(overlay.Name), lab.Published(8080, network.TCP))
	return l.Call(ctx, http.MethodPost, "/services/create", spec, nil)
}
