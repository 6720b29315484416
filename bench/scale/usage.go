package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"shoal/test/framework/lab"
)

// usage is what a process has taken: processor time since its start, and resident memory plus eBPF maps now.
type usage struct {
	cpu time.Duration
	mb  int
}

// usageOf reads proc_pid_stat(5). A process that has gone has taken nothing.
func usageOf(pid int) usage {
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return usage{}
	}
	fields := strings.Fields(string(raw[strings.LastIndexByte(string(raw), ')')+1:]))
	field := func(number int) int {
		n, _ := strconv.Atoi(fields[number-3]) // the kernel writes numbers there
		return n
	}
	const tick = 10 * time.Millisecond
	return usage{time.Duration(field(14)+field(15)) * tick, field(24) * os.Getpagesize() >> 20}
}

// usages returns the usage of each manager, and that of all workers under the name "".
func (c *cluster) usages() (map[string]usage, error) {
	all := map[string]usage{"": usageOf(os.Getpid())}
	for _, h := range c.lab.Hosts() {
		if pid, runs := c.lab.DaemonPid(h); runs {
			u := usageOf(pid)
			maps, err := lab.BPFMapBytes(pid)
			if err != nil {
				return nil, err
			}
			u.mb += int(maps >> 20)
			all[h.Name] = u
		}
	}
	return all, nil
}

// timed prints how long something takes, and what it costs: the share of one core, the CPU time and the memory of the
// leader, of the busier follower and of all workers together, and the load average.
func (c *cluster) timed(ctx context.Context, what string, do func() error) error {
	before, err := c.usages()
	if err != nil {
		return err
	}
	began := time.Now()
	received, streams := c.fleet.Received.Load(), c.fleet.GossipStreams.Load()
	stopProfile := c.profileLeader(ctx, what)
	err = do()
	took := time.Since(began)
	after, usageErr := c.usages()
	if err := errors.Join(err, usageErr, stopProfile()); err != nil {
		return err
	}
	var leader lab.Host
	if err := c.until(ctx, "a manager leads that runs", func() bool {
		leader, _ = c.lab.Leader(ctx) // without a name if there is none
		return leader.Name != "" && after[leader.Name].mb > 0
	}); err != nil {
		return err
	}
	share := func(name string) float64 { return 100 * float64(after[name].cpu-before[name].cpu) / float64(took) }
	follower := ""
	for name := range after {
		if name != "" && name != leader.Name && (follower == "" || share(name) > share(follower)) {
			follower = name
		}
	}
	cost := func(name string) string {
		return fmt.Sprintf("%.0f %% (%.2f s) %d MB", share(name), (after[name].cpu - before[name].cpu).Seconds(),
			after[name].mb)
	}
	load, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return err
	}
	fmt.Printf("  %-26s %5.1f s: leader %s, follower %s, workers %s; %d kB to workers, %d gossip streams; load %s\n",
		what, took.Seconds(), cost(leader.Name), cost(follower), cost(""), (c.fleet.Received.Load()-received)/1000,
		c.fleet.GossipStreams.Load()-streams, strings.Fields(string(load))[0])
	return nil
}
