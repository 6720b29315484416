package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/docker/cli/cli/connhelper/commandconn"
	"github.com/docker/cli/cli/connhelper/ssh"

	"shoal/cmd/netctl/sshconfig"
)

// sshDialer returns a dialer for an ssh:// URL.
func sshDialer(host string, flags ...string) (func(context.Context) (net.Conn, error), error) {
	spec, err := ssh.ParseURL(host)
	if err != nil {
		return nil, err
	}
	// The server's docker CLI defines what a URL without a path means. As a snap, it cannot open Shoal's socket.
	program := "command -v docker || echo netctl"
	if "unix://"+spec.Path == defaultHost {
		program = "command -v netctl || echo docker"
	}
	remote := []string{"sh", "-c", `exec "$(` + program + `)" "$@" system dial-stdio`, "sh"}
	if strings.Trim(spec.Path, "/") != "" {
		remote = append(remote, "--host=unix://"+spec.Path)
	}
	args, err := spec.Command(flags, remote...)
	configured := sync.OnceValue(func() []string {
		ctx := context.Background() // the result outlasts the first connection
		config := sshconfig.Read(ctx, spec)
		return append(config.CommandFlags(), sharingFlags(ctx, config)...)
	})
	return func(ctx context.Context) (net.Conn, error) {
		return commandconn.New(ctx, "ssh", slices.Concat(configured(), args)...)
	}, err
}

// sharingFlags make ssh share one login, unless the user has configured or forbidden that. "ufw limit" blocks the sixth
// login in 30 seconds. The connection outlasts a command by 10 seconds, so that a script stays below that rate too.
func sharingFlags(ctx context.Context, config sshconfig.Config) []string {
	if config.Text == "" || config.Get("ControlPath") != "" {
		return nil
	}
	dir := sshSocketDir()
	if dir == "" || config.ForbidsSharing(ctx, dir) {
		return nil
	}
	// The token %C does not distinguish servers that have the same address behind different jump hosts.
	sum := sha256.Sum256([]byte(config.Text))
	return []string{"-oControlMaster=auto", "-oControlPersist=10", "-oServerAliveInterval=10",
		"-oControlPath=" + filepath.Join(dir, fmt.Sprintf("%x", sum[:12]))}
}

// stopSharing makes the next connection to a host log in again, and reports whether a login was shared. Open sessions
// keep running.
func stopSharing(ctx context.Context, host string) bool {
	spec, err := ssh.ParseURL(host)
	if err != nil {
		return false
	}
	args := slices.Concat(sharingFlags(ctx, sshconfig.Read(ctx, spec)), []string{"-Ostop"}, spec.Args())
	return exec.CommandContext(ctx, "ssh", args...).Run() == nil
}
