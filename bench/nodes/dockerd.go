package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"

	"shoal/bench/harness"
	"shoal/test/framework/lab"
)

func (b *benchmark) measureDockerd(ctx context.Context) error {
	if _, err := os.Stat(filepath.Join(b.dockerd, "dockerd")); err != nil {
		return fmt.Errorf("%w: test/tools/setup/packages forky installs it", err)
	}
	config := b.config
	config.Shoald = ""
	return harness.WithLab(ctx, config, func(l *lab.Lab) (err error) {
		c := &cluster{benchmark: b, lab: l, hosts: l.Hosts(), electionLog: "became leader at term"}
		var commands []*exec.Cmd
		defer func() {
			err = errors.Join(err, c.killDaemons())
			for _, cmd := range commands {
				_ = cmd.Wait() // reports the signal, after all processes of the PID namespace have ended
			}
		}()
		for _, h := range c.hosts {
			cmd, pid, err := b.startDockerd(ctx, h)
			if err != nil {
				return err
			}
			commands, c.pids = append(commands, cmd), append(c.pids, pid)
		}
		return c.measure(ctx)
	})
}

// startDockerd waits until a host's dockerd serves requests. It returns the parent of dockerd, and dockerd's PID.
func (b *benchmark) startDockerd(ctx context.Context, h lab.Host) (cmd *exec.Cmd, pid int, err error) {
	log, err := os.Create(h.LogFile())
	if err != nil {
		return nil, 0, err
	}
	defer log.Close()
	cmd = h.Command(context.WithoutCancel(ctx), harness.IsolatedDockerd(b.dockerd, h.Name, "--host", "unix://"+h.Socket,
		"--data-root", filepath.Join(h.State, "docker"), "--cgroup-parent", "/shoal/"+h.Namespace)...)
	cmd.Stdout, cmd.Stderr, cmd.Env = log, log, append(os.Environ(), lab.OfflineEnv()...)
	if err := cmd.Start(); err != nil {
		return nil, 0, err
	}
	err = lab.WaitFor(ctx, b.config.Timeout, "dockerd on "+h.Name, func(ctx context.Context) error {
		children, readErr := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", cmd.Process.Pid))
		_, scanErr := fmt.Sscan(string(children), &pid)
		return errors.Join(readErr, scanErr, h.Call(ctx, http.MethodGet, "/_ping", nil, nil))
	})
	if err != nil {
		text, readErr := os.ReadFile(h.LogFile())
		return nil, 0, errors.Join(fmt.Errorf("%w\n%s", err, text), readErr, cmd.Process.Kill(), cmd.Wait())
	}
	return cmd, pid, nil
}
