// Command volumes measures volume moves on a lab of three hosts: the copy throughput beside rsync, the downtime of a
// task, and the transactions that PostgreSQL loses.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"shoal/bench/stats"
	"shoal/test/framework/lab"
)

// bench is one run of the benchmark.
type bench struct {
	lab *lab.Lab
	// scratch is a directory on the same file system as the volumes.
	scratch string
	// rounds is the number of moves for each measurement, and moves is the number for the database.
	rounds, moves int
	// gib is the size of the volume with large files, and rate is pgbench's transactions per second.
	gib, rate int
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "volumes:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	var b bench
	config := lab.Config{Hosts: 3, Prefix: "move", RuntimeTmpfs: true}
	flag.StringVar(&config.Dir, "dir", "/var/tmp/shoal-move", "the lab's directory, on the disk to measure")
	flag.StringVar(&config.Subnet, "subnet", "10.78.0.0/24", "an unused /24 for the lab")
	flag.StringVar(&config.Shoald, "shoald", "bin/shoald", "the daemon")
	flag.IntVar(&b.rounds, "rounds", 5, "moves for each measurement of copy and changes")
	flag.IntVar(&b.moves, "moves", 10, "moves of the database")
	flag.IntVar(&b.gib, "gib", 1, "size of the volume with large files, in GiB")
	flag.IntVar(&b.rate, "rate", 300, "transactions per second of pgbench")
	image := flag.String("image", ".cache/stacks/postgres.tar", "the archive of the image postgres:15")
	only := flag.String("only", "copy,changes,database", "the measurements to run")
	flag.Parse()
	if flag.NArg() > 0 || min(b.rounds, b.moves, b.gib, b.rate) < 1 {
		return errors.New("the command takes no arguments, and all numbers must be at least 1")
	}
	measurements := map[string]func(context.Context) error{
		"copy": b.compareWithRsync, "changes": b.moveWithChanges, "database": b.moveDatabase,
	}
	names := strings.Split(*only, ",")
	for _, name := range names {
		if measurements[name] == nil {
			return fmt.Errorf("unknown measurement %q: use copy, changes or database", name)
		}
	}
	if config.Shoald, err = filepath.Abs(config.Shoald); err != nil {
		return err
	}
	if !slices.Equal(names, []string{"copy"}) {
		config.Images = []string{*image}
	}
	if b.lab, err = lab.New(config); err != nil {
		return err
	}
	if err := b.lab.Up(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.lab.Down(context.WithoutCancel(ctx))) }()
	b.scratch = filepath.Join(config.Dir, "scratch")
	// The database does not run as root, and writes its log here.
	if err := errors.Join(os.Mkdir(b.scratch, 0o700), os.Chmod(b.scratch, 0o777)); err != nil {
		return err
	}
	for _, name := range names {
		if err := measurements[name](ctx); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// summary formats the median and the range of durations.
func summary(values []time.Duration) string {
	v := slices.Sorted(slices.Values(values))
	return fmt.Sprintf("%.2f s (%.2f–%.2f)", stats.Quantile(v, 0.5).Seconds(), v[0].Seconds(), v[len(v)-1].Seconds())
}
