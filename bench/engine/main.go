// Command engine compares Shoal with dockerd on one host: docker run, CPU and memory at rest, docker save, docker load
// and logs. It can measure several builds of shoald in one run.
//
// Each engine runs in its own network namespace, with its own containerd and its own cgroup. The cgroup contains every
// process of the engine and no process of a container. The command prints a Markdown table of ratios to dockerd, and
// removes everything that it created, even after a failure.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal/bench/harness"
)

// The measurements that -only selects.
const (
	onlyRun   = "run"
	onlyIdle  = "idle"
	onlySwarm = "swarm"
	onlySave  = "save"
	onlyLoad  = "load"
	onlyLogs  = "logs"
)

var measurements = []string{onlyRun, onlyIdle, onlySwarm, onlySave, onlyLoad, onlyLogs}

type options struct {
	builds              []build
	dockerd, cli        string
	dir, prefix, subnet string
	only                []string
	containers          []int
	runs, rounds        int
	imageMB, logMB      int
	settle, window      time.Duration
	timeout             time.Duration
}

// build is a shoald to measure.
type build struct{ name, path string }

// wants reports whether any of the measurements is selected.
func (o options) wants(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(o.only, name) })
}

func main() {
	harness.Main("engine", func(ctx context.Context) error {
		o, err := parseFlags(os.Args[1:])
		if err != nil {
			return err
		}
		return run(ctx, o, os.Stdout)
	})
}

func parseFlags(args []string) (o options, err error) {
	f := flag.NewFlagSet("engine", flag.ExitOnError)
	shoald := f.String("shoald", "bin/shoald", "builds of shoald as [NAME=]PATH, separated by commas; "+
		"the targets apply to the last build")
	only := f.String("only", strings.Join(measurements, ","), "measurements to run, separated by commas")
	containers := f.String("containers", "0,50", "numbers of idle containers and tasks, separated by commas")
	f.StringVar(&o.dockerd, "dockerd", ".cache/docker/20.10", "directory with dockerd and docker-proxy")
	f.StringVar(&o.cli, "docker", ".cache/docker/29/docker", "the docker CLI, which is the client of all engines")
	f.StringVar(&o.dir, "dir", "/var/tmp/shoal-engine", "directory to create for the engines' data, on a disk")
	f.StringVar(&o.prefix, "prefix", "engine", "prefix of the names of network namespaces, at most 8 characters")
	f.StringVar(&o.subnet, "subnet", "10.88.60.0/24", "subnet of the engines' hosts")
	f.IntVar(&o.runs, "runs", 20, "rounds of docker run")
	f.IntVar(&o.rounds, "rounds", 6, "rounds of save, load and logs; a 95% interval requires at least 6")
	f.IntVar(&o.imageMB, "image-mb", 300, "size of the image in MB")
	f.IntVar(&o.logMB, "log-mb", 200, "size of the logs of all rounds together in MB")
	f.DurationVar(&o.settle, "settle", 3*time.Second, "pause between the last container start and an idle window")
	// A shim collects its garbage every 30 seconds, so each slice of the window must last a multiple of that time.
	f.DurationVar(&o.window, "window", idleSlices*30*time.Second, "duration of each idle measurement")
	f.DurationVar(&o.timeout, "patience", 10*time.Minute, "timeout for starting the engines or the containers")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	if min(o.runs, o.rounds, o.imageMB, o.logMB) < 1 || o.window <= 0 {
		return o, errors.New("-runs, -rounds, -image-mb, -log-mb and -window must be positive")
	}
	o.only = strings.Split(*only, ",")
	for _, name := range o.only {
		if !slices.Contains(measurements, name) {
			return o, fmt.Errorf("unknown measurement %q: use %s", name, strings.Join(measurements, ", "))
		}
	}
	for text := range strings.SplitSeq(*containers, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 0 {
			return o, fmt.Errorf("invalid number of containers %q", text)
		}
		o.containers = append(o.containers, n)
	}
	slices.Sort(o.containers)
	o.builds = parseBuilds(*shoald)
	o.dir, err = filepath.Abs(o.dir)
	return o, err
}

func parseBuilds(list string) (builds []build) {
	entries := strings.Split(list, ",")
	for _, entry := range entries {
		name, path, named := strings.Cut(entry, "=")
		if !named {
			path = entry
		}
		if !named && len(entries) == 1 {
			name = "Shoal"
		}
		builds = append(builds, build{name, path})
	}
	return builds
}

// run measures what the options select and writes the report. After a failure, it reports the finished measurements.
func run(ctx context.Context, o options, out io.Writer) (err error) {
	if os.Getuid() != 0 {
		return errors.New("network namespaces require root: run as root")
	}
	if err := os.Mkdir(o.dir, 0o755); err != nil {
		return fmt.Errorf("create the data directory (select another one with -dir): %w", err)
	}
	b := &bench{options: o}
	defer func() { err = errors.Join(err, b.removeFiles()) }()
	if err := b.prepare(); err != nil {
		return err
	}
	// Each phase starts new engines, so that its memory and CPU time do not depend on the phases before it.
	for _, phase := range []struct {
		wanted  bool
		measure func(context.Context) error
	}{
		{o.wants(onlyRun), b.measureRun},
		{o.wants(onlyIdle), b.measureIdleContainers},
		{o.wants(onlySwarm), b.measureIdleSwarm},
		{o.wants(onlySave, onlyLoad), b.measureImages},
		{o.wants(onlyLoad), b.measureRandomImage},
		{o.wants(onlyLogs), b.measureLogs},
	} {
		if phase.wanted && err == nil {
			err = b.withEngines(ctx, phase.measure)
		}
	}
	_, failed := io.WriteString(out, report(b.names(), b.rows))
	return errors.Join(err, failed)
}

// progress prints the step that begins.
func progress(step string) { fmt.Fprintln(os.Stderr, time.Now().Format(time.TimeOnly), step) }
