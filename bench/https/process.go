package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"shoal/bench/harness"
	"shoal/test/framework/lab"
	"shoal/test/framework/web"
)

// proxy is a running reverse proxy on h1.
type proxy struct {
	name string
	web.Client
	// taskPid is the application behind the proxy. Only startAll sets it.
	pid, taskPid int
}

// shoalProxy waits for the built-in proxy of h1.
func (b *bench) shoalProxy(ctx context.Context) (proxy, error) {
	if err := web.AwaitProxies(ctx, b.lab, 1); err != nil {
		return proxy{}, err
	}
	pids, err := b.lab.Hosts()[0].ProxyPids()
	if err != nil || len(pids) == 0 {
		return proxy{}, errors.Join(errors.New("the proxy of h1 has exited"), err)
	}
	return proxy{name: "Shoal", Client: web.Clients(b.lab, b.roots)[0], pid: pids[0]}, nil
}

// await waits until the proxy serves a URL.
func (p proxy) await(ctx context.Context, url string) error {
	return lab.WaitFor(ctx, waitTimeout, p.name, func(ctx context.Context) error {
		_, err := p.Get(ctx, url)
		return err
	})
}

// usage contains the resources of a proxy's process and its workers.
type usage struct {
	pids []int
	// anonymousMiB is the part of residentMiB that is not mapped from a file, such as the program itself.
	anonymousMiB, residentMiB float64
}

func (p proxy) usage() (u usage, err error) {
	all, err := procfs.AllProcs()
	if err != nil {
		return u, err
	}
	for _, process := range all {
		stat, err := process.Stat()
		if err != nil || stat.PID != p.pid && stat.PPID != p.pid {
			continue // another process may have exited
		}
		status, err := process.NewStatus()
		if err != nil {
			return u, err
		}
		u.pids = append(u.pids, stat.PID)
		u.anonymousMiB += float64(status.RssAnon) / (1 << 20)
		u.residentMiB += float64(status.VmRSS) / (1 << 20)
	}
	if u.residentMiB == 0 {
		return u, fmt.Errorf("%s has exited", p.name)
	}
	return u, nil
}

// setRealTime lets the threads of the proxy and its task run until they wait. With the default policy, the number of
// context switches for each request varies between rounds.
func (p proxy) setRealTime(ctx context.Context) error {
	u, err := p.usage()
	if err != nil {
		return err
	}
	for _, pid := range append(u.pids, p.taskPid) {
		chrt := exec.CommandContext(ctx, "chrt", "--all-tasks", "--fifo", "--pid", "1", strconv.Itoa(pid))
		if out, err := chrt.CombinedOutput(); err != nil {
			return fmt.Errorf("set a real-time priority for %s: %w: %s", p.name, err, out)
		}
	}
	return nil
}

// rates is the amount of work for each CPU second of more and more processes, and for each second.
//
// On one machine, the kernel carries a packet through all hosts in its sender's context. The proxy's time therefore
// includes the delivery to the task and to the client. The task's time includes the path back to the proxy, and the
// client's time includes the path through the published port.
type rates struct{ proxy, withTask, withClient, perSecond float64 }

// rates calls work, which returns the amount that it has done in one time slice.
func (b *bench) rates(p proxy, work func() (float64, error)) (rates, error) {
	u, err := p.usage()
	if err != nil {
		return rates{}, err
	}
	cpuTimes := func() ([3]time.Duration, error) {
		var exited syscall.Rusage
		own, ownErr := harness.CPUTime(u.pids)
		task, taskErr := harness.CPUTime([]int{p.taskPid})
		err := errors.Join(ownErr, taskErr, syscall.Getrusage(syscall.RUSAGE_CHILDREN, &exited))
		client := time.Duration(exited.Utime.Nano() + exited.Stime.Nano())
		return [3]time.Duration{own, own + task, own + task + client}, err
	}
	before, beforeErr := cpuTimes()
	amount, err := work()
	if err == nil && amount == 0 {
		err = fmt.Errorf("%s completed no work: %w", p.name, errOverloaded)
	}
	after, afterErr := cpuTimes()
	per := func(i int) float64 { return amount / (after[i] - before[i]).Seconds() }
	return rates{per(0), per(1), per(2), amount / b.slice.Seconds()}, errors.Join(beforeErr, err, afterErr)
}
