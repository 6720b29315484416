package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"shoal/test/framework/lab"
)

// cgroup is the directory of an engine's cgroup in the v2 hierarchy. Every process that the engine starts inherits
// the cgroup. runc moves the processes of containers to other cgroups.
type cgroup string

// newCgroup returns a cgroup below the root of the hierarchy, without creating it.
func newCgroup(name string) (cgroup, error) {
	for _, root := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified"} {
		var stat unix.Statfs_t
		if unix.Statfs(root, &stat) == nil && stat.Type == unix.CGROUP2_SUPER_MAGIC {
			return cgroup(filepath.Join(root, name)), nil
		}
	}
	return "", errors.New("the cgroup v2 hierarchy is not mounted in /sys/fs/cgroup")
}

func (c cgroup) create() error {
	if err := os.Mkdir(string(c), 0o755); err != nil {
		return fmt.Errorf("create a cgroup (select another name with -prefix): %w", err)
	}
	return nil
}

// remove kills the remaining processes and removes the cgroup.
func (c cgroup) remove(ctx context.Context) error {
	if err := os.WriteFile(filepath.Join(string(c), "cgroup.kill"), []byte("1"), 0); err != nil {
		return fmt.Errorf("kill the engine's remaining processes: %w", err)
	}
	return lab.WaitFor(ctx, time.Minute, "the removal of a cgroup", func(context.Context) error {
		return os.Remove(string(c))
	})
}

// cpu returns the CPU time of all threads that ever ran in the cgroup. The scheduler counts it in nanoseconds.
func (c cgroup) cpu() (time.Duration, error) {
	micros, err := readNumber(filepath.Join(string(c), "cpu.stat"), "usage_usec")
	return time.Duration(micros) * time.Microsecond, err
}

// shimCPU returns the CPU time of the running threads of containerd's shims.
func (c cgroup) shimCPU() (total time.Duration, err error) {
	threads, err := os.ReadFile(filepath.Join(string(c), "cgroup.threads"))
	if err != nil {
		return 0, fmt.Errorf("list the engine's threads: %w", err)
	}
	for id := range strings.FieldsSeq(string(threads)) {
		dir := filepath.Join("/proc", id, "task", id)
		if name, _ := os.ReadFile(filepath.Join(dir, "comm")); string(name) != "containerd-shim\n" {
			continue // the thread may also have exited
		}
		text, err := os.ReadFile(filepath.Join(dir, "schedstat"))
		var used time.Duration
		if err == nil {
			_, err = fmt.Sscan(string(text), &used)
		}
		if err != nil {
			return 0, fmt.Errorf("read the CPU time of a shim: %w", err)
		}
		total += used
	}
	return total, nil
}

// memory returns the sum of the proportional set sizes (PSS) of the processes and of their eBPF maps, in bytes.
func (c cgroup) memory() (total int64, err error) {
	pids, err := os.ReadFile(filepath.Join(string(c), "cgroup.procs"))
	if err != nil {
		return 0, fmt.Errorf("list the engine's processes: %w", err)
	}
	var numbers []int
	for pid := range strings.FieldsSeq(string(pids)) {
		number, err := strconv.Atoi(pid)
		if err != nil {
			return 0, fmt.Errorf("list the engine's processes: %w", err)
		}
		numbers = append(numbers, number)
		kib, err := readNumber(filepath.Join("/proc", pid, "smaps_rollup"), "Pss:")
		if exited := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH); err != nil && !exited {
			return 0, err
		}
		total += kib << 10
	}
	maps, err := lab.BPFMapBytes(numbers...)
	return total + maps, err
}

// readNumber returns the number that follows key at the start of a line of the file.
func readNumber(path, key string) (int64, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == key {
			return strconv.ParseInt(fields[1], 10, 64)
		}
	}
	return 0, fmt.Errorf("%s does not contain %s", path, key)
}
