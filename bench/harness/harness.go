// Package harness contains what the benchmark commands share: the main function, the common flags, the life cycle of
// a lab, and the CPU time of processes.
package harness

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
	"syscall"

	"shoal/test/framework/lab"
)

// Main calls run with a context that ends on SIGINT or SIGTERM. If run fails, Main prints the error and exits with 1.
func Main(name string, run func(context.Context) error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(1)
	}
}

// Measurement is a part of a benchmark that the flag -only can select.
type Measurement struct {
	Name string
	Run  func(context.Context) error
}

// LocationFlags defines the flags -dir and -subnet, with the defaults in config.
func LocationFlags(config *lab.Config) {
	flag.StringVar(&config.Dir, "dir", config.Dir, "the lab's directory")
	flag.StringVar(&config.Subnet, "subnet", config.Subnet, "an unused /24 for the lab")
}

// ParseFlags defines the common flags and parses the command line. It completes config, which must have one image, and
// returns the selected measurements.
func ParseFlags(config *lab.Config, all []Measurement) (selected []Measurement, err error) {
	var names []string
	for _, m := range all {
		names = append(names, m.Name)
	}
	LocationFlags(config)
	flag.StringVar(&config.Images[0], "image", config.Images[0], "the archive of the application's image")
	shoald := flag.String("shoald", "bin/shoald", "the daemon")
	daemonFlags := flag.String("daemon-flags", "", "further flags for shoald, such as --datapath kernel")
	only := flag.String("only", strings.Join(names, ","), "the measurements to run")
	flag.Parse()
	if flag.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q: the command takes only flags", flag.Arg(0))
	}
	for name := range strings.SplitSeq(*only, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			return nil, fmt.Errorf("unknown measurement %q: use %s", name, strings.Join(names, ", "))
		}
		selected = append(selected, all[i])
	}
	config.DaemonFlags = strings.Fields(*daemonFlags)
	config.Shoald, err = filepath.Abs(*shoald)
	return selected, err
}

// WithLab creates a lab, calls use, and removes the lab even if use fails or ctx ends.
func WithLab(ctx context.Context, config lab.Config, use func(*lab.Lab) error) (err error) {
	if err := warnIfBusy(); err != nil {
		return fmt.Errorf("measure the load of the machine: %w", err)
	}
	l, err := lab.New(config)
	if err != nil {
		return err
	}
	if err := l.Up(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Down(context.WithoutCancel(ctx))) }()
	return use(l)
}

// RunEach runs each measurement on a new lab, after prepare has set that lab up. It stops at the first error.
func RunEach(ctx context.Context, config lab.Config, measurements []Measurement,
	prepare func(context.Context, *lab.Lab) error,
) error {
	for _, m := range measurements {
		err := WithLab(ctx, config, func(l *lab.Lab) error {
			if err := prepare(ctx, l); err != nil {
				return err
			}
			return m.Run(ctx)
		})
		if err != nil {
			return fmt.Errorf("%s: %w", m.Name, err)
		}
	}
	return nil
}
