// Package sshconfig reads the user's SSH settings for a destination, and selects the flags with which netctl runs its
// own commands there. The package asks ssh for the settings, and never parses a configuration file.
package sshconfig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"github.com/docker/cli/cli/connhelper/ssh"
)

// Config contains the settings for one destination. It is empty if ssh cannot print them. The login then reports why.
type Config struct {
	// Text is the output of ssh -G.
	Text string
	// log names the files that ssh has read.
	log  string
	args []string
}

// Read returns the settings for a destination, without connecting to it.
func Read(ctx context.Context, destination *ssh.Spec) Config {
	return read(ctx, destination.Args(), "-vvv")
}

func read(ctx context.Context, args []string, flags ...string) Config {
	var log strings.Builder
	// Without -N or a command, ssh rejects ForkAfterAuthentication. With a command, it rejects RemoteCommand.
	cmd := exec.CommandContext(ctx, "ssh", slices.Concat([]string{"-G", "-N"}, flags, args)...)
	cmd.Stderr = &log
	text, err := cmd.Output()
	if err != nil {
		return Config{}
	}
	return Config{Text: string(text), log: log.String(), args: args}
}

// Get returns the value of an option, or "" if it has no value or ssh does not know the option.
func (c Config) Get(option string) string {
	_, rest, _ := strings.Cut("\n"+c.Text, "\n"+strings.ToLower(option)+" ")
	value, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(value)
}

// overrides undo the settings for interactive logins that replace the command, close its input, add to its output, or
// end a second login because the first login has bound a forwarded port.
var overrides = []string{
	"RemoteCommand=none", "SessionType=default", "StdinNull=no", "ForkAfterAuthentication=no", "PermitLocalCommand=no",
	"ExitOnForwardFailure=no",
}

// CommandFlags returns the flags that connect ssh's input and output to a command. An older ssh rejects options that it
// does not know, so the flags contain only options that ssh has printed. IgnoreUnknown would replace the user's list.
func (c Config) CommandFlags() []string {
	flags := []string{"-T", "-oConnectTimeout=30"}
	for _, override := range overrides {
		if option, _, _ := strings.Cut(override, "="); c.Get(option) != "" {
			flags = append(flags, "-o"+override)
		}
	}
	return flags
}

var readingFile = regexp.MustCompile(`(?m)^debug1: Reading configuration data (.+?)\r?$`)

// ForbidsSharing reports whether the user has turned connection sharing off, with "ControlPath none", or with
// "ControlMaster no" and no path. dir is a directory for a temporary file.
//
// ssh prints these settings exactly like the defaults, but it uses the first value that it reads. ForbidsSharing
// therefore lets ssh read the same files again, followed by other values, and checks whether those values apply.
func (c Config) ForbidsSharing(ctx context.Context, dir string) bool {
	if c.Text == "" || c.Get("ControlPath") != "" {
		return false
	}
	var probe strings.Builder
	firstPass, _, twoPasses := strings.Cut(c.log, "re-parsing configuration")
	for _, match := range readingFile.FindAllStringSubmatch(firstPass, -1) {
		if !strings.Contains(c.log, "Including file "+match[1]+" depth ") {
			fmt.Fprintf(&probe, "Include \"%s\"\n", match[1])
		}
	}
	if twoPasses {
		probe.WriteString("Match canonical\n") // it matches only in the second pass
	}
	probe.WriteString("ControlPath unset\nControlMaster auto\n")
	file, err := os.CreateTemp(dir, "config")
	if err != nil {
		return false
	}
	defer func() { _ = os.Remove(file.Name()) }() // the file contains only paths
	_, err = file.WriteString(probe.String())
	if errors.Join(err, file.Close()) != nil {
		return false
	}
	probed := read(ctx, c.args, "-F", file.Name())
	return probed.Text != "" && (probed.Get("ControlPath") == "" || probed.Get("ControlMaster") == "false")
}
