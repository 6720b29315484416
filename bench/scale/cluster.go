package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/bench/harness"
	"shoal/internal/wait"
	"shoal/test/framework/hollow"
	"shoal/test/framework/lab"
)

// clusterOptions are the flags of the command cluster.
type clusterOptions struct {
	nodes         []int
	shoald, steps string
	profile       string
	tasks         uint64
	gossipUpTo    int
	gossipScale   float64
	rest, timeout time.Duration
}

// steps are what the command cluster can measure once all nodes have joined.
var steps = map[string]func(*cluster, context.Context) error{
	"rest": (*cluster).atRest, "kill": (*cluster).killLeader, "change": (*cluster).changeEndpoints,
	"tasks": (*cluster).growServices, "assign": (*cluster).assignMany, "page": (*cluster).watchPage,
}

func parseCluster(args []string) (o clusterOptions, err error) {
	flags := flag.NewFlagSet("cluster", flag.ExitOnError)
	nodes := flags.String("nodes", "3,100,300,1000", "sizes of clusters, with their three managers")
	flags.StringVar(&o.shoald, "shoald", "bin/shoald", "the program of the managers")
	flags.StringVar(&o.steps, "steps", "rest,kill",
		"what to measure, in this order: rest, kill, change, tasks, assign, page")
	flags.Uint64Var(&o.tasks, "tasks", 20_000, "how many tasks the step assign creates")
	flags.StringVar(&o.profile, "leader-profile", "",
		"an existing directory for CPU profiles of the leader (not with the step kill)")
	flags.IntVar(&o.gossipUpTo, "gossip", 100, "the largest cluster whose workers gossip")
	flags.Float64Var(&o.gossipScale, "gossip-scale", 4, "multiplies the times of gossip where workers take part")
	flags.DurationVar(&o.rest, "rest", 10*time.Second, "how long to measure a cluster at rest")
	flags.DurationVar(&o.timeout, "patience", 3*time.Minute, "how long to wait for a cluster")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if flags.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	for step := range strings.SplitSeq(o.steps, ",") {
		if steps[step] == nil {
			return o, fmt.Errorf("no step %q: choose rest, kill, change, tasks, assign or page", step)
		}
	}
	if o.rest <= 0 || o.gossipScale <= 0 || o.tasks == 0 {
		return o, errors.New("-rest, -gossip-scale and -tasks must be above 0")
	}
	if o.nodes, err = numbers(*nodes); err == nil && slices.Min(o.nodes) < lab.Managers {
		err = fmt.Errorf("a cluster has at least its %d managers", lab.Managers)
	}
	return o, err
}

// hollowNet has the addresses of the hollow nodes. All of them are local in this program's namespace.
var hollowNet = netip.MustParsePrefix("10.87.0.0/16")

func runClusters(ctx context.Context, o clusterOptions) error {
	if err := ip("link set lo up", "route add local "+hollowNet.String()+" dev lo"); err != nil {
		return err
	}
	for _, nodes := range o.nodes {
		if err := measureCluster(ctx, o, nodes); err != nil {
			return fmt.Errorf("%d nodes: %w", nodes, err)
		}
	}
	return nil
}

// cluster is a lab of three managers with hollow workers.
type cluster struct {
	clusterOptions
	size  int
	lab   *lab.Lab
	fleet *hollow.Fleet
}

func measureCluster(ctx context.Context, o clusterOptions, size int) error {
	name := fmt.Sprint("scale", os.Getpid())
	cfg := hollow.Config{FirstAddr: hollowNet.Addr().Next(), GossipScale: 1}
	if cfg.Gossip = size > lab.Managers && size <= o.gossipUpTo; cfg.Gossip {
		cfg.GossipScale = o.gossipScale
	}
	config := lab.Config{Hosts: lab.Managers, Dir: "/run/" + name, Prefix: name, Subnet: "10.86.0.0/24",
		Shoald: o.shoald, DaemonFlags: []string{fmt.Sprint("--gossip-scale=", cfg.GossipScale)}}
	return harness.WithLab(ctx, config, func(l *lab.Lab) error { return measureOn(ctx, l, cfg, o, size) })
}

// measureOn adds simulated workers to the lab's managers, and runs the steps.
func measureOn(ctx context.Context, l *lab.Lab, cfg hollow.Config, o clusterOptions, size int) error {
	var info swarm.Swarm
	if err := l.Call(ctx, http.MethodGet, "/swarm", nil, &info); err != nil {
		return err
	}
	cfg.Token = info.JoinTokens.Worker
	for _, h := range l.Hosts() {
		cfg.Managers = append(cfg.Managers, h.ClusterAddr.String()+":2377")
		if err := ip(fmt.Sprintf("-n %s route add %s via %s", h.Namespace, hollowNet, l.Outside())); err != nil {
			return err
		}
	}
	c := &cluster{clusterOptions: o, size: size, lab: l, fleet: hollow.New(cfg)}
	defer c.fleet.Close()
	fmt.Printf("%d nodes, gossip of workers: %t\n", size, cfg.Gossip)
	if err := c.timed(ctx, "all joined", func() error {
		if err := c.fleet.Grow(ctx, size-lab.Managers); err != nil {
			return err
		}
		return c.awaitWhole(ctx, time.Time{}, size)
	}); err != nil {
		return err
	}
	for step := range strings.SplitSeq(o.steps, ",") {
		if err := steps[step](c, ctx); err != nil {
			return fmt.Errorf("%s: %w", step, err)
		}
	}
	return nil
}

// until waits for a condition, for at most the timeout.
func (c *cluster) until(ctx context.Context, what string, holds func() bool) error {
	for end := time.Now().Add(c.timeout); !holds(); {
		if time.Now().After(end) {
			return fmt.Errorf("not within %s: %s", c.timeout, what)
		}
		if err := wait.Sleep(ctx, 50*time.Millisecond+time.Duration(c.size)*100*time.Microsecond); err != nil {
			return err
		}
	}
	return nil
}

// awaitWhole waits until every worker has begun a session since a time and knows all nodes, and so many are ready.
func (c *cluster) awaitWhole(ctx context.Context, since time.Time, ready int) error {
	return c.until(ctx, "all nodes are ready and know each other", func() bool {
		if c.fleet.Behind(since, c.size) > 0 {
			return false
		}
		nodes, err := lab.List[swarm.Node](ctx, c.lab, "/nodes", nil)
		nodes = slices.DeleteFunc(nodes, func(n swarm.Node) bool { return n.Status.State != swarm.NodeStateReady })
		return err == nil && len(nodes) >= ready
	})
}

func (c *cluster) atRest(ctx context.Context) error {
	if err := wait.Sleep(ctx, c.rest/2); err != nil { // what came before has ended then
		return err
	}
	return c.timed(ctx, "at rest", func() error { return wait.Sleep(ctx, c.rest) })
}
