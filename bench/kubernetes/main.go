// Command kubernetes compares Shoal with Kubernetes, and prints the results as Markdown. It runs one Shoal cluster, and
// one Kubernetes cluster for each mode of kube-proxy. Each cluster has two nodes. The Kubernetes nodes cannot change
// the machine's settings: see scripts/isolate.sh.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/bench/harness"
	"shoal/test/framework/lab"
)

const introduction = `Shoal beside %s, with two nodes in each cluster. Kubernetes uses a bridge and VXLAN
as flannel does, and conda-forge's etcd, which is older than Kubernetes recommends.

**This is not k3s.** k3s runs the same components in one process with SQLite, which should need less memory. It also
runs CoreDNS, flannel's daemon and other add-ons, which are absent here. Shoal's socket programs are attached to the
root cgroup, so they also run for the sockets of Kubernetes.

The load average is %s on %d CPUs. The results are valid only on an idle machine.
`

// bench is one run of the benchmark.
type bench struct {
	// clusters starts with Shoal.
	clusters                          []*cluster
	replicas, starts, updates, rounds int
	slice, idle                       time.Duration
	// installation is the conda environment with Kubernetes.
	installation string
	// services counts the services so far.
	services int
	// cleanups run in reverse order at the end.
	cleanups []func(context.Context) error
}

func main() { harness.Main("kubernetes", run) }

func run(ctx context.Context) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGHUP)
	defer stop()
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // a closed output must not skip the cleanup
	var b bench
	config := lab.Config{Hosts: 2, Prefix: "kube", Dir: "/var/tmp/shoal-kubernetes", Subnet: "10.95.80.0/24",
		Images: []string{"bin/whoami.tar", "bin/whoami-v2.tar"}, NoCluster: true, RuntimeTmpfs: true}
	modeList := flag.String("modes", "iptables,nftables", "kube-proxy's modes; each uses the next /24 after -subnet")
	flag.StringVar(&b.installation, "kubernetes", ".cache/kubernetes", "the conda environment with Kubernetes")
	flag.IntVar(&b.replicas, "replicas", 30, "replicas of the large service")
	flag.IntVar(&b.starts, "starts", 3, "starts of each service")
	flag.IntVar(&b.updates, "updates", 5, "updates of each service")
	flag.IntVar(&b.rounds, "rounds", 21, "rounds of request rates")
	flag.DurationVar(&b.slice, "slice", 50*time.Millisecond, "duration of one measurement of a request rate")
	flag.DurationVar(&b.idle, "idle", 20*time.Second, "duration of an idle measurement, and of the rest before it")
	all := []harness.Measurement{
		{Name: "idle", Run: b.measureIdle}, {Name: "start", Run: b.measureStarts},
		{Name: "update", Run: b.measureUpdates}, {Name: "rate", Run: b.measureRates}, {Name: "cut", Run: b.measureCut},
	}
	selected, err := harness.ParseFlags(&config, all)
	if err != nil {
		return err
	}
	modes := strings.Split(*modeList, ",")
	switch {
	case slices.ContainsFunc(modes, func(mode string) bool { return mode != "iptables" && mode != "nftables" }):
		return fmt.Errorf("invalid -modes %q: use iptables, nftables or both", *modeList)
	case b.replicas < 2 || b.replicas > 200 || b.starts < 1 || b.updates < 1:
		return errors.New("-replicas must be from 2 to 200, and -starts and -updates at least 1")
	case b.rounds < 6 || b.slice < 10*time.Millisecond || b.idle < time.Second:
		return errors.New("-rounds must be at least 6, -slice at least 10ms, and -idle at least 1s")
	}
	// The order is fixed, because idle requires new clusters, and cut leaves them without a node.
	return b.compare(ctx, config, modes, slices.DeleteFunc(all, func(m harness.Measurement) bool {
		return !slices.ContainsFunc(selected, func(s harness.Measurement) bool { return s.Name == m.Name })
	}))
}

// compare creates the clusters, runs the measurements, and removes the clusters even after an error or a signal.
func (b *bench) compare(ctx context.Context, config lab.Config, modes []string, all []harness.Measurement) (err error) {
	if _, err := os.Stat(unifiedCgroups); err != nil || os.Getuid() != 0 {
		return errors.New("this benchmark requires root and cgroup v1 (systemd.unified_cgroup_hierarchy=0)")
	}
	if _, err := lab.New(config); err != nil {
		return err
	}
	version, err := output(ctx, "", b.installation+"/bin/kube-apiserver", "--version")
	if err != nil {
		return fmt.Errorf("%w: install Kubernetes with test/tools/setup/packages kubernetes", err)
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	defer func() {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		for _, cleanup := range slices.Backward(b.cleanups) {
			err = errors.Join(err, cleanup(context.WithoutCancel(ctx)))
		}
	}()
	if err := b.watchSettings(); err != nil {
		return err
	}
	setUp := harness.Measurement{Name: "set-up", Run: func(ctx context.Context) error {
		return b.setUp(ctx, config, modes, fail)
	}}
	loads, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return err
	}
	fmt.Printf(introduction, version, strings.Fields(string(loads))[0], runtime.NumCPU())
	for _, m := range slices.Insert(all, 0, setUp) {
		began := time.Now()
		if err := m.Run(ctx); err != nil {
			return fmt.Errorf("%s: %w", m.Name, err)
		}
		fmt.Fprintf(os.Stderr, "%s took %s\n", m.Name, time.Since(began).Round(time.Second))
	}
	return nil
}

// setUp returns when every node has served a request. It calls fail if a Kubernetes node exits.
func (b *bench) setUp(ctx context.Context, config lab.Config, modes []string, fail func(error)) error {
	if err := os.Mkdir(config.Dir, 0o755); err != nil {
		return fmt.Errorf("create the directory of the labs: %w", err)
	}
	b.onExit(func(context.Context) error { return os.Remove(config.Dir) })
	numbered := func(i int) lab.Config {
		c, subnet := config, netip.MustParsePrefix(config.Subnet).Addr().As4()
		subnet[2] += byte(i)
		c.Prefix, c.Dir = fmt.Sprint(c.Prefix, i), fmt.Sprint(c.Dir, "/", i)
		c.Subnet = netip.AddrFrom4(subnet).String() + "/24"
		return c
	}
	if err := b.addShoal(ctx, numbered(0)); err != nil {
		return err
	}
	for i, mode := range modes {
		if err := b.addKubernetes(ctx, numbered(i+1), mode, fail); err != nil {
			return err
		}
	}
	warmUp := b.define(service{replicas: 2, spread: true})
	return b.each(ctx, func(ctx context.Context, _ int, c *cluster) error {
		if err := lab.WaitFor(ctx, waitTimeout, "the nodes", c.ready); err != nil {
			return err
		}
		if _, err := c.start(ctx, warmUp); err != nil {
			return err
		}
		return c.clear(ctx, warmUp)
	})
}

func (b *bench) onExit(cleanup func(context.Context) error) { b.cleanups = append(b.cleanups, cleanup) }

// each calls f for all clusters concurrently.
func (b *bench) each(ctx context.Context, f func(context.Context, int, *cluster) error) error {
	group, ctx := errgroup.WithContext(ctx)
	for i, c := range b.clusters {
		group.Go(func() error { return c.wrap(f(ctx, i, c)) })
	}
	return group.Wait()
}

// table prints a heading, a note, and the head of a table with one column for each cluster.
func (b *bench) table(heading, note string) {
	fmt.Printf("\n### %s\n\n%s\n\n", heading, note)
	b.row("", func(i int) string { return b.clusters[i].name })
	fmt.Println(strings.Repeat("|---", len(b.clusters)+1) + "|")
}

func (b *bench) row(name string, cell func(cluster int) string) {
	cells := []string{name}
	for i := range b.clusters {
		cells = append(cells, cell(i))
	}
	fmt.Println("|", strings.Join(cells, " | "), "|")
}
