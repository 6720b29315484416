package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// Needs lists what must be installed and built before a step runs. Each field contains words separated by spaces.
type Needs struct {
	// Packages are groups of test/tools/setup/packages, and Targets are targets of the Makefile.
	Packages, Targets string
}

const (
	installer = "test/tools/setup/packages"
	golangci  = ".cache/tools/golangci-lint"
)

// needsOf returns the groups and targets that the steps need, each only once.
func needsOf(steps []Step) (packages, targets []string) {
	for _, s := range steps {
		packages = append(packages, strings.Fields(s.Needs.Packages)...)
		targets = append(targets, strings.Fields(s.Needs.Targets)...)
	}
	slices.Sort(packages)
	slices.Sort(targets)
	return slices.Compact(packages), slices.Compact(targets)
}

// prepare installs and builds what the steps need, so that no test pays for it with its timeout. It returns its CPU
// time as the result of the suite prepare.
func prepare(ctx context.Context, steps []Step) (Result, error) {
	began := time.Now()
	packages, targets := needsOf(steps)
	// apt allows only one process, so the packages that a build needs are installed first.
	first := []string{"share"}
	for _, group := range []string{"run", "race", "servers"} {
		if i := slices.Index(packages, group); i >= 0 {
			first, packages = append(first, group), slices.Delete(packages, i, i+1)
		}
	}
	var cpu [3]time.Duration
	var group errgroup.Group
	var err error
	if cpu[0], err = runWith(ctx, installer, first); err != nil {
		return Result{}, err
	}
	group.Go(func() (err error) { cpu[1], err = runWith(ctx, installer, packages); return err })
	cpu[2], err = runWith(ctx, "make --silent --no-print-directory", targets)
	err = errors.Join(err, group.Wait())
	return Result{Suite: "prepare", Step: "packages, builds and images", Elapsed: time.Since(began),
		CPU: cpu[0] + cpu[1] + cpu[2]}, err
}

// runWith runs a command, unless it has no arguments, and returns its CPU time.
func runWith(ctx context.Context, command string, args []string) (time.Duration, error) {
	if len(args) == 0 {
		return 0, nil
	}
	all := append(strings.Fields(command), args...)
	fmt.Println(strings.Join(append(all[:1:1], args...), " "))
	cmd := exec.CommandContext(ctx, all[0], all[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), lessGC), os.Stdout, os.Stderr
	cpu, err := runMeasured(cmd, func(int) {})
	if err != nil {
		return 0, fmt.Errorf("%s: %w", strings.Join(all, " "), err)
	}
	return cpu, nil
}
