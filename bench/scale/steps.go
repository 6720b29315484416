package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal/bench/stats"
	"shoal/internal/wait"
	"shoal/test/framework/hollow"
	"shoal/test/framework/lab"
)

// killLeader measures the death of the leader's daemon, and starts it again.
func (c *cluster) killLeader(ctx context.Context) error {
	dead, err := c.lab.Leader(ctx)
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(c.lab.Hosts(), func(h lab.Host) bool { return h.Name == dead.Name })
	before, err := declaredDown(others, dead)
	if err != nil {
		return err
	}
	pid, _ := c.lab.DaemonPid(dead)
	var written time.Duration
	err = c.timed(ctx, "all back at a new leader", func() error {
		killed := time.Now()
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			return err
		}
		if err := c.until(ctx, "a write", func() bool {
			spec := swarm.ConfigSpec{Annotations: swarm.Annotations{Name: fmt.Sprint(time.Now().UnixNano())},
				Data: []byte("x")}
			return others[0].Call(ctx, http.MethodPost, "/configs/create", spec, nil) == nil
		}); err != nil {
			return err
		}
		written = time.Since(killed)
		return c.awaitWhole(ctx, killed, c.size-1)
	})
	if err == nil {
		err = wait.Sleep(ctx, c.rest/2) // nodes may be declared down after they have come back
	}
	after, unread := declaredDown(others, dead)
	fmt.Printf("  next write after %.2f s, live nodes declared down: %d\n", written.Seconds(), after-before)
	if err != nil || unread != nil {
		return errors.Join(err, unread)
	}
	return c.lab.StartDaemon(ctx, dead)
}

var nodeIsDown = regexp.MustCompile(`node is down.*hostname=(\S+)`)

// declaredDown counts in the logs of managers how often they have declared a node down, other than the dead one.
func declaredDown(managers []lab.Host, dead lab.Host) (times int, err error) {
	for _, h := range managers {
		log, err := os.ReadFile(h.LogFile())
		if err != nil {
			return 0, err
		}
		for _, m := range nodeIsDown.FindAllSubmatch(log, -1) {
			if string(m[1]) != dead.Name {
				times++
			}
		}
	}
	return times, nil
}

// changeEndpoints changes one endpoint after the other, each on another node.
func (c *cluster) changeEndpoints(ctx context.Context) error {
	if c.size > c.gossipUpTo || c.size == lab.Managers {
		return errors.New("it needs workers that gossip: see -nodes and -gossip")
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	const changes = 100
	arrived, confirmed := make([]time.Duration, changes), make([]time.Duration, changes)
	if err := c.timed(ctx, fmt.Sprint(changes, " endpoints change"), func() (err error) {
		for i := 0; i < changes && err == nil; i++ {
			arrived[i], confirmed[i], err = c.fleet.Change(ctx, i+1)
		}
		return err
	}); err != nil {
		return err
	}
	show := func(times []time.Duration) string {
		slices.Sort(times)
		return fmt.Sprintf("p50 %d ms, p99 %d ms", stats.Quantile(times, 0.5).Milliseconds(),
			stats.Quantile(times, 0.99).Milliseconds())
	}
	fmt.Printf("  at the last node: %s; confirmed by all: %s\n", show(arrived), show(confirmed))
	return nil
}

// tasksNetwork is that of all services.
const tasksNetwork = "scale"

func onWorkers(name string, replicas uint64) swarm.ServiceSpec {
	spec := lab.Service(name, replicas, lab.Attached(tasksNetwork))
	spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{hollow.Constraint}}
	return spec
}

// withNetwork calls do while tasksNetwork exists. Afterwards it removes all services.
func (c *cluster) withNetwork(ctx context.Context, do func() error) error {
	if c.size == lab.Managers {
		return errors.New("it needs workers: see -nodes")
	}
	request := network.CreateRequest{Name: tasksNetwork, Driver: "overlay",
		IPAM: &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("10.64.0.0/16")}}}}
	if err := c.lab.Call(ctx, http.MethodPost, "/networks/create", request, nil); err != nil {
		return err
	}
	if err := errors.Join(do(), c.removeServices(ctx)); err != nil {
		return err
	}
	return c.until(ctx, "the network is removed", func() bool {
		return c.lab.Call(ctx, http.MethodDelete, "/networks/"+tasksNetwork, nil, nil) == nil
	})
}

// requestsAtOnce is how many services are created or removed at the same time.
const requestsAtOnce = 16

func (c *cluster) removeServices(ctx context.Context) error {
	services, err := lab.List[swarm.Service](ctx, c.lab, "/services", nil)
	var group errgroup.Group
	group.SetLimit(requestsAtOnce)
	for _, s := range services {
		group.Go(func() error { return c.lab.Call(ctx, http.MethodDelete, "/services/"+s.ID, nil, nil) })
	}
	if err := errors.Join(err, group.Wait()); err != nil {
		return err
	}
	return c.until(ctx, "no task runs", func() bool { return c.fleet.Running() == 0 })
}

// awaitRunning waits until so many tasks run, and the managers know it.
func (c *cluster) awaitRunning(ctx context.Context, tasks uint64) error {
	return c.until(ctx, fmt.Sprint(tasks, " tasks run"), func() bool {
		var services []swarm.Service
		if c.fleet.Running() < int(tasks) ||
			c.lab.Call(ctx, http.MethodGet, "/services?status=true", nil, &services) != nil {
			return false
		}
		var running uint64
		for _, s := range services {
			running += s.ServiceStatus.RunningTasks
		}
		return running == tasks
	})
}

// growServices measures a service that grows, twice, and then many small services.
func (c *cluster) growServices(ctx context.Context) error {
	return c.withNetwork(ctx, func() error {
		for _, step := range [][2]uint64{{3, 300}, {100, 3000}} {
			if err := errors.Join(c.growService(ctx, step[0], step[1]), c.removeServices(ctx)); err != nil {
				return err
			}
		}
		const services, replicas = 1000, 3
		if err := c.timed(ctx, "1000 services of 3 tasks", func() error {
			var group errgroup.Group
			group.SetLimit(requestsAtOnce)
			for i := range services {
				spec := onWorkers(fmt.Sprint("s", i), replicas)
				group.Go(func() error { return c.lab.Call(ctx, http.MethodPost, "/services/create", spec, nil) })
			}
			if err := group.Wait(); err != nil {
				return err
			}
			return c.awaitRunning(ctx, services*replicas)
		}); err != nil {
			return err
		}
		return c.atRest(ctx)
	})
}

func (c *cluster) growService(ctx context.Context, from, to uint64) error {
	if err := c.lab.Call(ctx, http.MethodPost, "/services/create", onWorkers("grows", from), nil); err != nil {
		return err
	}
	if err := c.awaitRunning(ctx, from); err != nil {
		return err
	}
	var s swarm.Service
	if err := c.lab.Call(ctx, http.MethodGet, "/services/grows", nil, &s); err != nil {
		return err
	}
	s.Spec.Mode.Replicated.Replicas = &to
	return c.timed(ctx, fmt.Sprintf("from %d to %d tasks", from, to), func() error {
		path := fmt.Sprintf("/services/%s/update?version=%d", s.ID, s.Version.Index)
		if err := c.lab.Call(ctx, http.MethodPost, path, s.Spec, nil); err != nil {
			return err
		}
		return c.awaitRunning(ctx, to)
	})
}

// assignMany measures the time from the request for a large service until the nodes have all its tasks.
func (c *cluster) assignMany(ctx context.Context) error {
	tasks := c.tasks
	return c.withNetwork(ctx, func() error {
		var took time.Duration
		err := c.timed(ctx, fmt.Sprint(tasks, " tasks run"), func() error {
			before, began := c.fleet.Assigned.Load(), time.Now()
			if err := c.lab.Call(ctx, http.MethodPost, "/services/create", onWorkers("many", tasks), nil); err != nil {
				return err
			}
			err := c.until(ctx, "all are assigned", func() bool {
				return c.fleet.Assigned.Load()-before >= int64(tasks)
			})
			if took = time.Since(began); err != nil {
				return err
			}
			return c.awaitRunning(ctx, tasks)
		})
		if err == nil {
			fmt.Printf("  committed and at their nodes: %.0f assignments a second\n", float64(tasks)/took.Seconds())
		}
		return err
	})
}
