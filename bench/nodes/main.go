// Command nodes compares clusters of real shoald and dockerd daemons, with real containers and gossip. All nodes share
// the CPUs of this machine, so a large cluster resembles a group of throttled virtual machines.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"shoal/bench/harness"
	"shoal/test/framework/lab"
)

func main() { harness.Main("nodes", run) }

// benchmark contains the options.
type benchmark struct {
	config               lab.Config
	dockerd, secondImage string
	overload, idleTime   time.Duration
	onlyIdle             bool
}

func run(ctx context.Context) error {
	b := benchmark{config: lab.Config{ // dockerd cannot see a directory below /run
		Dir: "/var/tmp/shoal-nodes", Prefix: "nodes", Subnet: "10.78.0.0/24", NoCluster: true,
		Images: []string{"bin/whoami.tar"},
	}}
	list := flag.String("nodes", "4,40,100", "the sizes of the clusters")
	flag.StringVar(&b.dockerd, "dockerd", ".cache/forky/bin", "the directory of dockerd and containerd")
	flag.StringVar(&b.secondImage, "second-image", "bin/whoami-v2.tar", "the archive of shoal/whoami:v2")
	flag.DurationVar(&b.overload, "overload", 30*time.Second, "how long the CPUs are overloaded")
	flag.DurationVar(&b.idleTime, "idle", time.Minute, "how long the idle cost is measured, after half as long a pause")
	flag.BoolVar(&b.onlyIdle, "only-idle", false, "stop after the joins and the idle cost")
	flag.DurationVar(&b.config.Timeout, "timeout", 10*time.Minute, "the time limit of each step")
	engines, err := harness.ParseFlags(&b.config,
		[]harness.Measurement{{Name: "shoal", Run: b.measureShoal}, {Name: "dockerd", Run: b.measureDockerd}})
	if err != nil {
		return err
	}
	if b.dockerd, err = filepath.Abs(b.dockerd); err != nil {
		return err
	}
	var sizes []int
	for text := range strings.SplitSeq(*list, ",") {
		size, err := strconv.Atoi(text)
		if err != nil || size <= lab.Managers || size > lab.MaxHosts {
			return fmt.Errorf("invalid cluster size %q: use %d to %d nodes", text, lab.Managers+1, lab.MaxHosts)
		}
		sizes = append(sizes, size)
	}
	var errs []error // one engine's failure is a result, and must not hide the other results
	for _, b.config.Hosts = range sizes {
		for _, engine := range engines {
			fmt.Printf("%s, %d nodes\n", engine.Name, b.config.Hosts)
			if err := engine.Run(ctx); err != nil {
				errs = append(errs, fmt.Errorf("%s with %d nodes: %w", engine.Name, b.config.Hosts, err))
			}
			if ctx.Err() != nil {
				return errors.Join(errs...)
			}
		}
	}
	return errors.Join(errs...)
}

// cgroupProgramsMax is the kernel's limit of eBPF programs for one cgroup hook. All hosts share the root cgroup.
const cgroupProgramsMax = 64

func (b *benchmark) measureShoal(ctx context.Context) error {
	config := b.config
	if config.Hosts > cgroupProgramsMax {
		config.DaemonFlags = append([]string{"--balancer", "nft"}, config.DaemonFlags...)
	}
	return harness.WithLab(ctx, config, func(l *lab.Lab) error {
		c := &cluster{benchmark: b, lab: l, hosts: l.Hosts(), electionLog: "entering leader state", hasVIPs: true}
		for _, h := range c.hosts {
			pid, runs := l.DaemonPid(h)
			if !runs {
				return fmt.Errorf("shoald does not run on %s", h.Name)
			}
			c.pids = append(c.pids, pid)
		}
		return errors.Join(c.measure(ctx), c.killDaemons())
	})
}
