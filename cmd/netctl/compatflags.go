package main

import (
	"cmp"
	"encoding/csv"
	"errors"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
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
	wrapCommands(root, acceptReleasedMounts, "run", "container run", "container create", "service create",
		"service update")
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

func acceptReleasedMounts(cmd *cobra.Command, next runFunc) runFunc {
	f := cmp.Or(cmd.Flags().Lookup("mount"), cmd.Flags().Lookup("mount-add"))
	original := f.Value
	f.Value = releasedMount{original}
	return func(cmd *cobra.Command, args []string) error {
		f.Value = original // docker/cli asserts the type
		return next(cmd, args)
	}
}

// releasedMount is a mount flag that also accepts bind-nonrecursive and empty text options, such as "source=".
type releasedMount struct{ pflag.Value }

// Set implements pflag.Value.
func (m releasedMount) Set(value string) error {
	fields, err := csv.NewReader(strings.NewReader(value)).Read()
	if err != nil {
		return m.Value.Set(value)
	}
	var quoted []string
	for _, field := range fields {
		switch strings.ToLower(field) {
		case "bind-nonrecursive", "bind-nonrecursive=true", "bind-nonrecursive=1":
			field = "bind-recursive=disabled"
		case "bind-nonrecursive=false", "bind-nonrecursive=0", "source=", "src=", "consistency=", "bind-propagation=",
			"volume-subpath=", "volume-driver=", "volume-label=", "volume-opt=", "image-subpath=":
			continue
		}
		quoted = append(quoted, `"`+strings.ReplaceAll(field, `"`, `""`)+`"`)
	}
	return m.Value.Set(strings.Join(quoted, ","))
}
