// Command volumes measures volume moves and standby copies on a lab of three hosts: the copy throughput beside rsync,
// the downtime or pause of a task, and the effect on PostgreSQL.
package main

import (
	"context"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"time"

	"shoal/bench/harness"
	"shoal/bench/stats"
	"shoal/test/framework/lab"
)

// bench is one run of the benchmark.
type bench struct {
	lab *lab.Lab
	// scratch is a directory on the same file system as the volumes.
	scratch string
	// image is the archive of the tasks' image.
	image string
	// rounds is the number of moves for each measurement, and moves is the number for the database.
	rounds, moves int
	// gib is the size of the volume with large files, and rate is pgbench's transactions per second.
	gib, rate int
	// shrink divides the sizes of the measurements of standby copies. window is the length of one run of pgbench.
	shrink int
	window time.Duration
}

func main() { harness.Main("volumes", run) }

func run(ctx context.Context) error {
	var b bench
	config := lab.Config{ // the directory is on the disk to measure
		Hosts: 3, Prefix: "move", Dir: "/var/tmp/shoal-move", Subnet: "10.78.0.0/24", RuntimeTmpfs: true,
		Images: []string{".cache/stacks/postgres.tar"},
	}
	flag.IntVar(&b.rounds, "rounds", 5, "moves or rounds for each measurement except database")
	flag.IntVar(&b.moves, "moves", 10, "moves of the database")
	flag.IntVar(&b.gib, "gib", 1, "size of the volume with large files, in GiB")
	flag.IntVar(&b.rate, "rate", 300, "transactions per second of pgbench")
	flag.IntVar(&b.shrink, "shrink", 1, "divide the sizes of the standby measurements by this number, for a quick test")
	flag.DurationVar(&b.window, "window", 10*time.Second, "length of one run of pgbench in standby-pgbench")
	measurements, err := harness.ParseFlags(&config, []harness.Measurement{
		{Name: "copy", Run: b.compareWithRsync},
		{Name: "changes", Run: b.moveWithChanges},
		{Name: "database", Run: b.moveDatabase},
		{Name: "standby-1g", Run: b.standbyRounds(fileSet{files: 4, size: largeFile})},
		{Name: "standby-10g", Run: b.standbyRounds(fileSet{files: 40, size: largeFile})},
		{Name: "standby-10g-xfs", Run: b.standbyRounds(fileSet{files: 40, size: largeFile, xfs: true})},
		{Name: "standby-10k", Run: b.standbyRounds(fileSet{files: 10_000, size: 10_000})},
		{Name: "standby-100k", Run: b.standbyRounds(fileSet{files: 100_000, size: 10_000})},
		{Name: "standby-library", Run: b.standbyLibrary},
		{Name: "standby-pgbench", Run: b.standbyDatabase},
	})
	if err != nil {
		return err
	}
	if min(b.rounds, b.moves, b.gib, b.rate, b.shrink, int(b.window.Seconds())) < 1 {
		return errors.New("all numbers must be at least 1")
	}
	b.image = config.Images[0]
	if len(measurements) == 1 && measurements[0].Name == "copy" {
		config.Images = nil
	}
	return harness.RunEach(ctx, config, measurements, func(_ context.Context, l *lab.Lab) error {
		b.lab, b.scratch = l, filepath.Join(config.Dir, "scratch")
		// The database does not run as root, and writes its log here.
		return errors.Join(os.Mkdir(b.scratch, 0o700), os.Chmod(b.scratch, 0o777))
	})
}

// summary formats the median and the range of durations.
func summary(values []time.Duration) string {
	var seconds []float64
	for _, v := range values {
		seconds = append(seconds, v.Seconds())
	}
	return stats.Summary("%.2f", " s", seconds)
}
