package main

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"
)

const trustFlag = "disable-content-trust"

// keptFlags contains the help texts of the released flags that docker/cli deprecates.
var keptFlags = map[string]string{
	trustFlag:       "Skip image verification and signing, even if DOCKER_CONTENT_TRUST is set",
	"kernel-memory": "Set no limit, because the kernel no longer supports it (use --memory)",
	"pause":         "Pause container during commit",
}

// runFunc is the type of cobra's RunE.
type runFunc = func(cmd *cobra.Command, args []string) error

// wrapCommands replaces the RunE of each command in paths, such as "image ls", with the result of wrap.
func wrapCommands(root *cobra.Command, wrap func(*cobra.Command, runFunc) runFunc, paths ...string) {
	for _, path := range paths {
		cmd := root
		for name := range strings.FieldsSeq(path) {
			cmd = subcommand(cmd, name)
		}
		cmd.RunE = wrap(cmd, cmd.RunE)
	}
}

// keepReleasedFlags restores the released flags and option values that docker/cli 29 hides, ignores or rejects.
func keepReleasedFlags(root *cobra.Command) {
	verifying := []string{"run", "container run", "container create", "pull", "image pull", "image push",
		"image build", "service create", "service update"}
	wrapCommands(root, showKeptFlags, append(verifying, "container commit")...)
	wrapCommands(root, rejectKernelMemory, "container update")
	keepReleasedValues(root)
}

func showKeptFlags(cmd *cobra.Command, next runFunc) runFunc {
	for name, usage := range keptFlags {
		if f := cmd.Flags().Lookup(name); f != nil {
			f.Hidden, f.Deprecated, f.Usage = false, "", usage
		}
	}
	return next
}

// rejectKernelMemory returns the daemon's error for the limit, which docker/cli does not send.
func rejectKernelMemory(cmd *cobra.Command, next runFunc) runFunc {
	f := cmd.Flag("kernel-memory")
	f.Deprecated = ""
	return func(cmd *cobra.Command, args []string) error {
		if f.Value.String() != f.DefValue {
			return errors.New("--kernel-memory is not supported, because the kernel no longer has this limit: " +
				"use --memory, which includes kernel memory")
		}
		return next(cmd, args)
	}
}
