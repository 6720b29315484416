// Command scale measures how long a node takes to apply an endpoint table change to its kernel, with few and many
// services, and with one and several client tasks. It also measures the resource usage of an idle node.
//
// "scale cluster" measures whole clusters: three managers in a lab, and up to thousands of simulated (hollow) workers.
//
// Everything runs in a separate network namespace, which is removed when the command exits.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime/pprof"
	"strconv"
	"strings"
	"syscall"
	"time"

	"shoal/bench/harness"
	"shoal/dataplane/lb"
	"shoal/dataplane/nft"
	"shoal/dataplane/socklb"
)

// insideVariable is set in the copy of this program that has the namespace.
const insideVariable = "SHOAL_SCALE_INSIDE"

// options are the program's flags.
type options struct {
	balancer          string
	services, clients []int
	changes           int
	pause, idle       time.Duration
	profile           string
}

func main() { harness.Main("scale", start) }

// start parses the command line, and runs the measurement in a new network namespace.
func start(ctx context.Context) (err error) {
	var o options
	flag.StringVar(&o.balancer, "balancer", "ebpf", "who balances: ebpf or nft")
	services := flag.String("services", "10,1000,10000", "numbers of services of five tasks each")
	clients := flag.String("clients", "1,10", "numbers of client tasks")
	flag.IntVar(&o.changes, "changes", 1000, "changes of each kind that are measured for each pair of numbers, at most")
	flag.DurationVar(&o.pause, "pause", 5*time.Millisecond, "the pause between two changes")
	flag.DurationVar(&o.idle, "idle", 10*time.Second, "how long to measure without changes, 0 for not at all")
	flag.StringVar(&o.profile, "profile", "", "a file for a CPU profile of this program")
	flag.Parse()
	measure := func() error { return run(ctx, o) }
	if flag.Arg(0) == "cluster" {
		var of clusterOptions
		of, err = parseCluster(flag.Args()[1:])
		measure = func() error { return runClusters(ctx, of) }
	} else if flag.NArg() > 0 {
		err = fmt.Errorf("unexpected argument %q: the only command is cluster", flag.Arg(0))
	} else if o.services, err = numbers(*services); err == nil {
		o.clients, err = numbers(*clients)
	}
	if err != nil {
		return err
	}
	if os.Getenv(insideVariable) == "" {
		return enter(ctx)
	}
	return profiled(o.profile, measure)
}

func numbers(list string) (out []int, err error) {
	for word := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(word)
		if err != nil || n < 1 || n > 10000 {
			return nil, fmt.Errorf("%q is no number from 1 to 10000", word)
		}
		out = append(out, n)
	}
	return out, nil
}

// enter runs this program again in a new network namespace.
func enter(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "unshare", append([]string{"--net", self}, os.Args[1:]...)...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.Env = append(os.Environ(), insideVariable+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	return cmd.Run()
}

// profiled calls do, and writes a CPU profile of it to a file unless the path is "".
func profiled(path string, do func() error) error {
	if path == "" {
		return do()
	}
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := pprof.StartCPUProfile(file); err != nil {
		return err
	}
	defer pprof.StopCPUProfile()
	return do()
}

func run(ctx context.Context, o options) error {
	if err := addUnderlay(); err != nil {
		return err
	}
	r := report{balancer: o.balancer}
	r.head()
	for _, clients := range o.clients {
		for _, services := range o.services {
			row, err := measure(ctx, o, services, clients)
			if err != nil {
				return fmt.Errorf("%d services, %d clients: %w", services, clients, err)
			}
			r.add(row)
		}
	}
	return nil
}

// newBalancer returns the driver with the name, and what releases its files.
func newBalancer(name, dir string) (lb.Driver, func() error, error) {
	switch name {
	case "nft":
		return nft.New(), func() error { return nil }, nil
	case "ebpf":
		d := socklb.New(dir)
		return lb.NewSelector(d, nft.New()), d.Close, nil
	}
	return nil, nil, fmt.Errorf("no balancer %q: choose ebpf or nft", name)
}
