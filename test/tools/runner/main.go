// Command runner runs test suites, and prints a summary with the command that repeats each failure. The Makefile
// installs and builds what the suites need, so the runner never does. It exits with status 0 only if every test
// passed and no process was left behind.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

// workDir contains the output of each step, and the test binaries for the virtual machines.
var workDir = filepath.Join(".cache", "test")

// slots is the number of regular steps that run concurrently. The containers of all labs share the CPU weight of one
// cgroup, while each daemon may have its own. More labs would starve the containers.
const slots = 2

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	passed, err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "runner:", err)
	}
	if !passed {
		os.Exit(1)
	}
}

func run(ctx context.Context, names []string) (passed bool, err error) {
	steps, err := stepsOf(names)
	if err != nil {
		return false, err
	}
	if err := os.MkdirAll(workDir, 0o755); err != nil {
		return false, err
	}
	began := time.Now()
	results := runSteps(ctx, steps)
	if ctx.Err() != nil {
		fmt.Println("interrupted: waiting for the tests to clean up")
	}
	left, err := killLeftovers(runMarker, exitTimeout)
	if err != nil {
		return false, err
	}
	if ctx.Err() != nil {
		return false, nil
	}
	return summarize(os.Stdout, results, left, time.Since(began)), nil
}

// stepsOf returns the steps of the named suites, in the order of suites.
func stepsOf(names []string) (steps []Step, err error) {
	usage := "usage: runner SUITE...\n"
	unknown := slices.Clone(names)
	for _, suite := range suites {
		usage += fmt.Sprintf("\n  %-12s %s", suite.Name, suite.Description)
		unknown = slices.DeleteFunc(unknown, func(name string) bool { return name == suite.Name })
	}
	if len(unknown) > 0 {
		return nil, fmt.Errorf("unknown suite %q\n%s", unknown[0], usage)
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("name at least one suite\n%s", usage)
	}
	for _, suite := range suites {
		if !slices.Contains(names, suite.Name) {
			continue
		}
		own, err := suite.Steps()
		if err != nil {
			return nil, fmt.Errorf("list the steps of suite %s: %w", suite.Name, err)
		}
		for _, step := range own {
			step.Suite = suite.Name
			steps = append(steps, step)
		}
	}
	return steps, nil
}

// runSteps starts the steps of each class in order, as its slots become free. It returns the results in the order of
// the steps.
func runSteps(ctx context.Context, steps []Step) []Result {
	results := make([]Result, len(steps))
	var foreground, background sync.WaitGroup
	var priorities backgroundGroups
	var output sync.Mutex
	runStep := func(i int) {
		if ctx.Err() != nil {
			return // interrupted
		}
		results[i] = steps[i].run(ctx, &priorities)
		output.Lock()
		defer output.Unlock()
		if ctx.Err() == nil {
			fmt.Print(results[i].Output, results[i].progress())
		}
	}
	for i, step := range steps {
		if step.Nice > 0 {
			background.Go(func() { runStep(i) })
		}
	}
	runClass := func(class Class, slots int) {
		var running errgroup.Group
		running.SetLimit(slots)
		for i, step := range steps {
			if step.Nice == 0 && step.Class == class {
				running.Go(func() error { runStep(i); return nil })
			}
		}
		_ = running.Wait() // the failures are in results
	}
	runClass(Exclusive, 1)
	foreground.Go(func() { runClass(Light, 1) })
	runClass(Regular, slots)
	foreground.Wait()
	if err := priorities.restore(); err != nil {
		fmt.Println("failed to raise the priority of the background steps, so they may take longer:", err)
	}
	background.Wait()
	return results
}
