package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/prometheus/procfs"

	"shoal/test/framework/lab"
	"shoal/test/framework/web"
)

// proxy is a running reverse proxy on h1.
type proxy struct {
	name string
	web.Client
	pid int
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
	return proxy{"Shoal", web.Clients(b.lab, b.roots)[0], pids[0]}, nil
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
	cpuSeconds float64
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
		u.cpuSeconds += stat.CPUTime()
		u.anonymousMiB += float64(status.RssAnon) / (1 << 20)
		u.residentMiB += float64(status.VmRSS) / (1 << 20)
	}
	if u.residentMiB == 0 {
		return u, fmt.Errorf("%s has exited", p.name)
	}
	return u, nil
}
