package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/bench/harness"
	"shoal/internal/wait"
	"shoal/overlay/netns"
	"shoal/test/framework/lab"
)

// pollPerNode spaces the checks, so that they add the same load to a cluster of any size.
const pollPerNode = 10 * time.Millisecond

// measure runs all steps. It prints the duration of each step, and the failures that the managers saw during it.
func (c *cluster) measure(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	for i := range lab.Managers {
		go func() { cancel(c.countMarkedDown(ctx, i)) }()
	}
	for _, step := range []struct {
		name      string
		run       func(context.Context) error
		needsVIPs bool
	}{
		{name: "join one at a time", run: c.lab.FormInOrder},
		{name: "idle", run: c.idle},
		{name: "load the image on every node", run: c.loadImage},
		{name: "global service with dnsrr", run: c.createGlobal},
		{name: "create three replicas", run: c.createReplicas},
		{name: "update three replicas", run: c.updateReplicas},
		{name: "overload", run: func(ctx context.Context) error { return harness.BurnCPU(ctx, c.overload) }},
		{name: "recovery", run: func(ctx context.Context) error {
			return errors.Join(c.lab.Ready(ctx), c.awaitTasks(ctx, "global", len(c.hosts)))
		}},
		{name: "global service with a VIP, a port and one image copy", run: c.createPublished, needsVIPs: true},
	} {
		if step.needsVIPs && !c.hasVIPs {
			continue
		}
		before, beforeErr := c.elections()
		began, down := time.Now(), c.timesMarkedDown()
		err := step.run(ctx)
		if err != nil {
			step.name += " (FAILED)"
		}
		after, afterErr := c.elections()
		fmt.Printf("  %s: %.1f s, marked down %d times, %d elections\n", step.name, time.Since(began).Seconds(),
			c.timesMarkedDown()-down, after-before)
		err = errors.Join(err, beforeErr, afterErr, context.Cause(ctx))
		if err != nil || c.onlyIdle && step.name == "idle" {
			return err
		}
	}
	return nil
}

func (c *cluster) await(ctx context.Context, what string, check func(context.Context) error) error {
	return lab.WaitFor(ctx, c.config.Timeout, what, func(ctx context.Context) error {
		if err := check(ctx); err != nil {
			return errors.Join(err, wait.Sleep(ctx, time.Duration(len(c.hosts))*pollPerNode))
		}
		return nil
	})
}

func (c *cluster) awaitTasks(ctx context.Context, service string, n int) error {
	return c.await(ctx, "the tasks", func(ctx context.Context) error {
		_, err := lab.Running(ctx, c.hosts[0], service, n)
		return err
	})
}

func (c *cluster) post(ctx context.Context, path string, body any) error {
	return c.hosts[0].Call(ctx, http.MethodPost, path, body, nil)
}

func (c *cluster) idle(ctx context.Context) error {
	settleErr := wait.Sleep(ctx, c.idleTime/2)
	before, beforeErr := c.workerUsage()
	sleepErr := wait.Sleep(ctx, c.idleTime)
	after, err := c.workerUsage()
	if err := errors.Join(settleErr, beforeErr, sleepErr, err); err != nil {
		return err
	}
	seconds := c.idleTime.Seconds() * float64(len(c.hosts)-lab.Managers)
	fmt.Printf("  an idle worker uses %.0f ms of CPU time per minute, has %.0f wakeups/s, and sends %.1f kB/s\n",
		float64((after.cpu-before.cpu).Milliseconds())*60/seconds, float64(after.wakeups-before.wakeups)/seconds,
		float64(after.sent-before.sent)/seconds/1e3)
	return nil
}

// deployGlobal creates a global service and a network of the same name, and waits for all tasks.
func (c *cluster) deployGlobal(ctx context.Context, name string, option lab.Option) error {
	if err := errors.Join(c.post(ctx, "/networks/create", network.CreateRequest{Name: name, Driver: "overlay"}),
		c.post(ctx, "/services/create", lab.Service(name, 0, lab.Global, lab.Attached(name), option))); err != nil {
		return err
	}
	return c.awaitTasks(ctx, name, len(c.hosts))
}

func (c *cluster) createPublished(ctx context.Context) error {
	if err := c.hosts[0].LoadImage(ctx, c.secondImage); err != nil {
		return err
	}
	return c.deployGlobal(ctx, "published", func(s *swarm.ServiceSpec) {
		lab.Published(8080, network.TCP)(s)
		s.TaskTemplate.ContainerSpec.Image = "shoal/whoami:v2"
	})
}

func (c *cluster) loadImage(ctx context.Context) (err error) {
	for _, h := range c.hosts {
		err = errors.Join(err, h.LoadImage(ctx, c.config.Images[0]))
	}
	return err
}

func (c *cluster) createGlobal(ctx context.Context) error {
	return c.deployGlobal(ctx, "global", lab.RoundRobin)
}

// createReplicas also prints how long it takes until the DNS servers of all nodes know the new tasks.
func (c *cluster) createReplicas(ctx context.Context) error {
	resolvers, err := c.resolvers(ctx)
	if err != nil {
		return err
	}
	spec := lab.Service("web", 3, lab.Attached("global"), lab.RoundRobin)
	if err := c.post(ctx, "/services/create", spec); err != nil {
		return err
	}
	var first time.Time
	for _, resolver := range resolvers {
		if err := lab.WaitFor(ctx, c.config.Timeout, "the DNS records", func(ctx context.Context) error {
			addrs, err := resolver.LookupNetIP(ctx, "ip4", "web.")
			if len(addrs) != 3 {
				return errors.Join(fmt.Errorf("the addresses are %v", addrs), err)
			}
			return nil
		}); err != nil {
			return err
		}
		if first.IsZero() {
			first = time.Now()
		}
	}
	fmt.Printf("  all nodes resolve the new tasks %d ms after h1\n", time.Since(first).Milliseconds())
	return c.awaitTasks(ctx, "web", 3)
}

// resolvers returns a DNS client in the global service's task on each host.
func (c *cluster) resolvers(ctx context.Context) ([]*net.Resolver, error) {
	tasks, tasksErr := lab.Running(ctx, c.hosts[0], "global", len(c.hosts))
	names, err := lab.Hostnames(ctx, c.hosts[0])
	if err := errors.Join(tasksErr, err); err != nil {
		return nil, err
	}
	resolvers := make([]*net.Resolver, len(c.hosts))
	for _, task := range tasks {
		i := slices.IndexFunc(c.hosts, func(h lab.Host) bool { return h.Name == names[task.NodeID] })
		// The task's PID belongs to the PID namespace of its daemon.
		namespace := fmt.Sprintf("/proc/%d/root/proc/%d/ns/net", c.pids[i], lab.Pid(task))
		dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
			return netns.Dial(ctx, namespace, network, "127.0.0.11:53")
		}
		resolvers[i] = &net.Resolver{PreferGo: true, Dial: dial}
	}
	return resolvers, nil
}

func (c *cluster) updateReplicas(ctx context.Context) error {
	var s swarm.Service
	if err := c.hosts[0].Call(ctx, http.MethodGet, "/services/web", nil, &s); err != nil {
		return err
	}
	s.Spec.TaskTemplate.ForceUpdate++
	s.Spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Order: swarm.UpdateOrderStartFirst}
	if err := c.post(ctx, fmt.Sprint("/services/web/update?version=", s.Version.Index), s.Spec); err != nil {
		return err
	}
	return c.await(ctx, "the update", func(ctx context.Context) error {
		tasks, err := lab.Running(ctx, c.hosts[0], "web", 3)
		if slices.ContainsFunc(tasks, func(t swarm.Task) bool { return t.Spec.ForceUpdate == 0 }) {
			return errors.New("an old task still runs")
		}
		return err
	})
}
