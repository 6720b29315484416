package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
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

// prepare installs and builds what the steps need, concurrently.
func prepare(ctx context.Context, steps []Step) error {
	packages, targets := needsOf(steps)
	// apt allows only one process, so the packages that a build needs are installed first.
	first := []string{"share"}
	for _, group := range []string{"run", "race"} {
		if i := slices.Index(packages, group); i >= 0 {
			first, packages = append(first, group), slices.Delete(packages, i, i+1)
		}
	}
	if err := runWith(ctx, installer, first); err != nil {
		return err
	}
	installed := make(chan error, 1)
	go func() { installed <- runWith(ctx, installer, packages) }()
	return errors.Join(runWith(ctx, "make --silent --no-print-directory", targets), <-installed)
}

// runWith runs a command, unless it has no arguments.
func runWith(ctx context.Context, command string, args []string) error {
	if len(args) == 0 {
		return nil
	}
	all := append(strings.Fields(command), args...)
	fmt.Println(strings.Join(append(all[:1:1], args...), " "))
	cmd := exec.CommandContext(ctx, all[0], all[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), lessGC), os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w", strings.Join(all, " "), err)
	}
	return nil
}
