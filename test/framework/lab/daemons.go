package lab

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
)

const containerdConfig = `version = 2
root = %q
state = %q
disabled_plugins = [
	"io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt", "io.containerd.tracing.processor.v1.otlp",
	"io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.btrfs",
	"io.containerd.snapshotter.v1.devmapper", "io.containerd.snapshotter.v1.zfs",
]
[grpc]
address = %q
[plugins."io.containerd.metadata.v1.bolt"]
	# Each host's content is its own, as with a containerd on every machine.
	content_sharing_policy = "isolated"
`

func (l *Lab) containerdDir() string { return filepath.Join(l.cfg.Dir, "containerd") }

func (l *Lab) containerdSocket() string { return filepath.Join(l.containerdDir(), "containerd.sock") }

func (l *Lab) containerdPidFile() string { return filepath.Join(l.containerdDir(), "containerd.pid") }

// startContainerd starts the lab's own containerd, unless it runs already, and waits for its socket.
func (l *Lab) startContainerd(ctx context.Context) error {
	if _, runs := readPidFile(l.containerdPidFile()); runs {
		return nil
	}
	dir := l.containerdDir()
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return fmt.Errorf("make containerd's directory: %w", err)
	}
	config := filepath.Join(dir, "config.toml")
	text := fmt.Sprintf(containerdConfig, filepath.Join(dir, "root"), filepath.Join(dir, "state"), l.containerdSocket())
	if err := os.WriteFile(config, []byte(text), 0o644); err != nil {
		return fmt.Errorf("write containerd's configuration: %w", err)
	}
	log := filepath.Join(dir, "containerd.log")
	cmd := exec.Command(filepath.Join(l.cfg.Containerd, "containerd"), "-c", config)
	if l.cfg.Containerd != "" {
		cmd.Env = searchFirst(l.cfg.Containerd)
	}
	if err := l.launch(cmd, l.containerdPidFile(), log); err != nil {
		return err
	}
	return l.answers(ctx, l.containerdSocket(), l.containerdPidFile(), log)
}

// searchFirst returns the environment of this process, with dir at the start of PATH.
func searchFirst(dir string) []string {
	return append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
}

// mountRuntimeDirs implements Config.RuntimeTmpfs.
func (l *Lab) mountRuntimeDirs(ctx context.Context) error {
	if !l.cfg.RuntimeTmpfs {
		return nil
	}
	dirs := []string{filepath.Join(l.containerdDir(), "state")}
	for _, h := range l.Hosts() {
		dirs = append(dirs, filepath.Join(h.Dir, "exec"))
	}
	for _, dir := range dirs {
		if err := run(ctx, "mount", "--mkdir", "-t", "tmpfs", "-o", "mode=711", "tmpfs", dir); err != nil {
			return err
		}
	}
	return nil
}

// answers waits until a daemon accepts connections on its socket. It fails at once if the daemon has ended.
func (l *Lab) answers(ctx context.Context, socket, pidFile, log string) error {
	return WaitFor(ctx, l.cfg.Timeout, socket, func(context.Context) error {
		conn, err := net.Dial("unix", socket)
		if err == nil {
			return conn.Close()
		}
		if _, runs := readPidFile(pidFile); !runs {
			return permanentError{fmt.Errorf("the daemon of %s has ended%s", socket, tail(log))}
		}
		return err
	})
}

// startDaemons starts shoald on every host on which it does not run.
func (l *Lab) startDaemons(ctx context.Context) error {
	if l.cfg.Dockerd != "" {
		return l.startDockerds(ctx)
	}
	if l.cfg.Shoald == "" {
		return nil
	}
	for _, h := range l.Hosts() {
		if err := l.StartDaemon(ctx, h); err != nil {
			return err
		}
	}
	return nil
}

// StartDaemon starts shoald on a host, unless it runs already, and waits for its socket.
func (l *Lab) StartDaemon(ctx context.Context, h Host) error {
	if _, runs := readPidFile(h.pidFile()); !runs {
		if err := l.insertDisk(ctx, h); err != nil {
			return err
		}
		cmd, err := l.shoald(context.WithoutCancel(ctx), h, "run") // the daemon outlives ctx
		if err != nil {
			return err
		}
		if err := l.launch(cmd, h.pidFile(), h.LogFile()); err != nil {
			return fmt.Errorf("start shoald on %s: %w", h.Name, err)
		}
	}
	if err := l.answers(ctx, h.Socket, h.pidFile(), h.LogFile()); err != nil {
		return fmt.Errorf("shoald on %s: %w", h.Name, err)
	}
	return nil
}

// shoald returns a command of a host's shoald, with the flags of its node.
func (l *Lab) shoald(ctx context.Context, h Host, command string) (*exec.Cmd, error) {
	program := cmp.Or(h.program, l.cfg.Upgraded[h.Name], l.cfg.Shoald)
	path, err := l.withClock(h, program)
	if err != nil {
		return nil, fmt.Errorf("set the clock of %s: %w", h.Name, err)
	}
	args := slices.Concat([]string{
		path, command,
		"--state-dir", h.State, "--exec-dir", filepath.Join(h.Dir, "exec"), "--socket", h.Socket, "--hostname", h.Name,
		"--containerd", l.containerdSocket(), "--containerd-namespace", h.Namespace,
	}, neverBusy(ctx, program), l.cfg.DaemonFlags)
	if _, err := os.Stat(h.settingsFile()); err == nil {
		args = append(args, "--config-file", h.settingsFile())
	}
	cmd := h.Command(ctx, args...)
	cmd.Env = append(os.Environ(), "GORACE=atexit_sleep_ms=0 log_path="+l.raceReportPrefix())
	return cmd, nil
}

// busyFlags caches the results of neverBusy, by program.
var busyFlags sync.Map

// neverBusy returns the flags that keep a host from being busy, none for a build from before such limits. All hosts
// share one machine, so its use tells nothing about one of them.
func neverBusy(ctx context.Context, program string) (flags []string) {
	if known, ok := busyFlags.Load(program); ok {
		return known.([]string)
	}
	help, err := exec.CommandContext(ctx, program, "run", "--help").Output()
	if bytes.Contains(help, []byte("--busy-at")) {
		flags = []string{"--busy-at", "off"}
	}
	if err == nil { // otherwise the start fails too, and says why
		busyFlags.Store(program, flags)
	}
	return flags
}

// Halt stops a host's shoald and its containers, and takes its network away, as the removal of the package does.
func (l *Lab) Halt(ctx context.Context, h Host) error {
	if err := l.StopDaemon(ctx, h); err != nil {
		return err
	}
	cmd, err := l.shoald(ctx, h, "halt")
	if err != nil {
		return err
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("halt %s: %w: %s", h.Name, err, out)
	}
	return nil
}

// Configure makes content a host's own settings. The first time the daemon is restarted, later it is told to read them.
func (l *Lab) Configure(ctx context.Context, h Host, content []byte) error {
	_, err := os.Stat(h.settingsFile())
	if err := os.WriteFile(h.settingsFile(), content, 0o600); err != nil {
		return fmt.Errorf("settings of %s: %w", h.Name, err)
	}
	if pid, runs := l.DaemonPid(h); runs && err == nil {
		return syscall.Kill(pid, syscall.SIGHUP)
	}
	return errors.Join(l.StopDaemon(ctx, h), l.StartDaemon(ctx, h))
}

// ReplaceDaemon stops a host's shoald and starts another build of it, as an upgrade does.
func (l *Lab) ReplaceDaemon(ctx context.Context, h Host, shoald string) error {
	if err := l.StopDaemon(ctx, h); err != nil {
		return err
	}
	upgraded := map[string]string{h.Name: shoald}
	for name, program := range l.cfg.Upgraded {
		if name != h.Name {
			upgraded[name] = program
		}
	}
	l.cfg.Upgraded = upgraded
	if err := l.save(); err != nil {
		return err
	}
	return l.StartDaemon(ctx, h)
}

// DaemonPid returns the process id of a host's shoald, and false if it does not run.
func (l *Lab) DaemonPid(h Host) (int, bool) {
	p, runs := readPidFile(h.pidFile())
	return p.pid, runs
}
