package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"shoal/test/framework/lab"
)

const (
	unifiedCgroups = "/sys/fs/cgroup/unified"
	pidsCgroups    = "/sys/fs/cgroup/pids"
)

// machineSettings are the settings that kubelet, kube-proxy and the CNI plugins change on an ordinary node.
var machineSettings = []string{
	"/proc/sys/vm/overcommit_memory", "/proc/sys/vm/panic_on_oom", "/proc/sys/kernel/panic",
	"/proc/sys/kernel/panic_on_oops", "/proc/sys/kernel/keys/root_maxkeys", "/proc/sys/kernel/keys/root_maxbytes",
	"/proc/sys/net/netfilter/nf_conntrack_max", "/proc/sys/net/netfilter/nf_conntrack_buckets",
	"/proc/sys/net/ipv4/ip_forward", "/proc/sys/net/ipv4/conf/all/route_localnet",
	"/proc/sys/net/bridge/bridge-nf-call-iptables", "/proc/sys/kernel/hostname",
}

// watchSettings makes the run fail if one of machineSettings has another value at the end.
func (b *bench) watchSettings() error {
	for _, path := range machineSettings {
		before, err := os.ReadFile(path)
		if err != nil {
			return fmt.Errorf("%w: load the kernel modules nf_conntrack and br_netfilter", err)
		}
		b.onExit(func(context.Context) error {
			after, err := os.ReadFile(path)
			if err == nil && string(after) != string(before) {
				return fmt.Errorf("%s changed from %q to %q during the run", path, before, after)
			}
			return err
		})
	}
	return nil
}

// addCgroup creates a cgroup in the v2 hierarchy. At the end, it kills the cgroup's processes, and removes the cgroups
// with this name from all hierarchies.
func (b *bench) addCgroup(name string) error {
	if err := os.Mkdir(filepath.Join(unifiedCgroups, name), 0o755); err != nil {
		return fmt.Errorf("create a cgroup: %w", err)
	}
	remove := func(ctx context.Context) error {
		dirs, err := filepath.Glob("/sys/fs/cgroup/*/" + name)
		for _, dir := range dirs {
			_, findErr := output(ctx, "", "find", dir, "-type", "d", "-delete")
			err = errors.Join(err, findErr)
		}
		return err
	}
	b.onExit(func(ctx context.Context) error {
		return errors.Join(os.WriteFile(filepath.Join(unifiedCgroups, name, "cgroup.kill"), []byte("1"), 0),
			lab.WaitFor(ctx, waitTimeout, "the removal of the cgroup "+name, remove))
	})
	return nil
}

// output runs a command in a directory, or in the current directory if dir is empty.
func output(ctx context.Context, dir string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// copyFiles creates dir and copies files into it.
func copyFiles(ctx context.Context, dir string, files ...string) error {
	_, err := output(ctx, "", append([]string{"install", "-D", "-t", dir}, files...)...)
	return err
}

// copyPrograms copies programs and the container runtime to dir. Each cluster runs its own copies, because PSS divides
// the pages of a file between all processes that use it.
func copyPrograms(ctx context.Context, dir string, programs ...string) error {
	for _, name := range []string{"containerd", "containerd-shim-runc-v2"} {
		path, err := exec.LookPath(name)
		if err != nil {
			return err
		}
		programs = append(programs, path)
	}
	return copyFiles(ctx, dir, programs...)
}

// processes returns the names of the processes in the cgroups and their descendants, by process ID.
func processes(cgroups ...string) (map[int]string, error) {
	names := map[int]string{}
	visit := func(path string, entry fs.DirEntry, err error) error {
		var list []byte
		if err == nil && entry.Name() == "cgroup.procs" {
			list, err = os.ReadFile(path)
		}
		for field := range strings.FieldsSeq(string(list)) {
			pid, pidErr := strconv.Atoi(field)
			name, nameErr := os.ReadFile("/proc/" + field + "/comm")
			if nameErr == nil {
				names[pid] = strings.TrimSpace(string(name))
			}
			err = errors.Join(err, pidErr, ignoreGone(nameErr))
		}
		return ignoreGone(err)
	}
	for _, cgroup := range cgroups {
		if err := filepath.WalkDir(cgroup, visit); err != nil {
			return nil, err
		}
	}
	return names, nil
}

// ignoreGone returns nil for the error of reading a process or a cgroup that no longer exists.
func ignoreGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH) || errors.Is(err, syscall.ENODEV) {
		return nil
	}
	return err
}
