package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// process identifies a process by its id and its start time, because the kernel reuses ids.
type process struct {
	pid    int
	parent int
	start  string
	// ended reports whether all threads have exited. The main thread becomes a zombie first, while the other threads
	// still keep the sockets of the process open.
	ended bool
}

// parseStat parses /proc/PID/stat. Its second field is a name in brackets that may contain any character.
func parseStat(raw []byte) (process, error) {
	end := bytes.LastIndexByte(raw, ')')
	begin := bytes.IndexByte(raw, ' ')
	if begin < 0 || end < 0 {
		return process{}, fmt.Errorf("process status %q has no name", raw)
	}
	fields := strings.Fields(string(raw[end+1:]))
	if len(fields) < 20 {
		return process{}, fmt.Errorf("process status %q is short", raw)
	}
	pid, err := strconv.Atoi(string(raw[:begin]))
	if err != nil {
		return process{}, fmt.Errorf("process status %q: %w", raw, err)
	}
	parent, err := strconv.Atoi(fields[1])
	if err != nil {
		return process{}, fmt.Errorf("process status %q: %w", raw, err)
	}
	state, threads := fields[0], fields[17]
	ended := state == "X" || state == "Z" && (threads == "0" || threads == "1")
	return process{pid: pid, parent: parent, start: fields[19], ended: ended}, nil
}

func readProcess(pid int) (process, error) {
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return process{}, fmt.Errorf("read the process status: %w", err)
	}
	return parseStat(raw)
}

// alive reports whether the process still runs.
func (p process) alive() bool {
	now, err := readProcess(p.pid)
	return err == nil && now.start == p.start && !now.ended
}

// signal sends a signal, unless the process has ended.
func (p process) signal(s syscall.Signal) error {
	if !p.alive() {
		return nil
	}
	if err := syscall.Kill(p.pid, s); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("send signal %d to process %d: %w", s, p.pid, err)
	}
	return nil
}

// launch starts a daemon that survives this process, and writes its pid file.
func (l *Lab) launch(cmd *exec.Cmd, pidFile, logFile string) error {
	log, err := os.OpenFile(logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return fmt.Errorf("open the log of %s: %w", cmd.Path, err)
	}
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = append(cmd.Environ(), OfflineEnv()...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if l.cfg.Cgroup != "" {
		cgroup, err := os.Open(l.cfg.Cgroup)
		if err != nil {
			return fmt.Errorf("open the cgroup for %s: %w", cmd.Path, err)
		}
		defer cgroup.Close()
		cmd.SysProcAttr.UseCgroupFD, cmd.SysProcAttr.CgroupFD = true, int(cgroup.Fd())
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	p, err := readProcess(cmd.Process.Pid)
	go func() { _ = cmd.Wait() }() // collects the exit status while this process runs
	if err != nil {
		return fmt.Errorf("%s ended at once: %w%s", cmd.Path, err, tail(logFile))
	}
	if err := os.WriteFile(pidFile, fmt.Appendf(nil, "%d %s\n", p.pid, p.start), 0o644); err != nil {
		return errors.Join(fmt.Errorf("write the pid file of %s: %w", cmd.Path, err), p.signal(syscall.SIGKILL))
	}
	return nil
}

// readPidFile returns the process of a pid file, and false if it does not run.
func readPidFile(pidFile string) (process, bool) {
	raw, err := os.ReadFile(pidFile)
	if err != nil {
		return process{}, false
	}
	var p process
	if _, err := fmt.Sscan(string(raw), &p.pid, &p.start); err != nil || p.pid <= 1 {
		return process{}, false
	}
	return p, p.alive()
}

// shims returns the shims of a containerd namespace of this lab, found by their command lines, and all processes
// below them.
func (l *Lab) shims(namespace string) ([]process, error) {
	all, err := processes()
	if err != nil {
		return nil, err
	}
	found := map[int]process{}
	for _, p := range all {
		if l.isShim(p.pid, namespace) {
			found[p.pid] = p
		}
	}
	for grown := true; grown; {
		grown = false
		for _, p := range all {
			_, have := found[p.pid]
			if _, below := found[p.parent]; below && !have {
				found[p.pid], grown = p, true
			}
		}
	}
	list := make([]process, 0, len(found))
	for _, p := range all {
		if _, ok := found[p.pid]; ok {
			list = append(list, p)
		}
	}
	return list, nil
}

func (l *Lab) isShim(pid int, namespace string) bool {
	args := arguments(pid)
	return len(args) > 0 && filepath.Base(args[0]) == "containerd-shim-runc-v2" &&
		hasFlag(args, "-address", l.containerdSocket()) && hasFlag(args, "-namespace", namespace)
}

func hasFlag(args []string, flag, value string) bool {
	at := slices.Index(args, flag)
	return at >= 0 && at+1 < len(args) && args[at+1] == value
}

func arguments(pid int) []string {
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil {
		return nil
	}
	return strings.Split(strings.TrimRight(string(raw), "\x00"), "\x00")
}

// processes lists the running processes.
func processes() ([]process, error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, fmt.Errorf("list the processes: %w", err)
	}
	var all []process
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		if p, err := readProcess(pid); err == nil {
			all = append(all, p)
		}
	}
	return all, nil
}

// killAll kills processes and waits until they have ended.
func killAll(ctx context.Context, list ...process) error {
	return endAll(ctx, syscall.SIGKILL, 20*time.Second, list...)
}

// endAll sends processes a signal and waits until they have ended.
func endAll(ctx context.Context, how syscall.Signal, timeout time.Duration, list ...process) error {
	var errs []error
	for _, p := range list {
		errs = append(errs, p.signal(how))
	}
	errs = append(errs, WaitFor(ctx, timeout, "the end of processes", func(context.Context) error {
		for _, p := range list {
			if p.alive() {
				return fmt.Errorf("process %d still runs: %s", p.pid, strings.Join(arguments(p.pid), " "))
			}
		}
		return nil
	}))
	return errors.Join(errs...)
}

// WaitFor repeats check until it succeeds, for at most timeout: then the context that check gets ends too. It stops at
// once at a permanent error.
func WaitFor(
	ctx context.Context, timeout time.Duration, what string, check func(ctx context.Context) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	pause := time.NewTicker(20 * time.Millisecond)
	defer pause.Stop()
	var last error
	for {
		err := check(ctx)
		if err == nil {
			return nil
		}
		var final permanentError
		if errors.As(err, &final) {
			return err
		}
		// A check that was cut off does not know what is missing.
		if last == nil || ctx.Err() == nil || !errors.Is(err, ctx.Err()) {
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w", what, last)
		case <-pause.C:
		}
	}
}

// permanentError is an error for which WaitFor does not retry.
type permanentError struct{ error }

// tail returns the end of a log, for an error text.
func tail(path string) string {
	raw, err := os.ReadFile(path)
	if err != nil || len(raw) == 0 {
		return ""
	}
	end := len(raw)
	if crash := bytes.LastIndex(raw, []byte("\npanic: ")); crash >= 0 { // the cause precedes a long stack
		end = crash
	}
	return "\n" + path + " ends:\n" + string(raw[max(0, end-2000):min(len(raw), end+4000)])
}
