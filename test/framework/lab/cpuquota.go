package lab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
)

// quotaPeriod is the kernel's default period of a CPU quota, in microseconds.
const quotaPeriod = 100_000

// quotaCgroup returns the cgroup for a host's CPU quota, and whether it is in a cgroup v1 hierarchy.
func (h Host) quotaCgroup() (dir string, v1 bool) {
	if _, err := os.Stat("/sys/fs/cgroup/cpu/cpu.cfs_quota_us"); err == nil {
		return "/sys/fs/cgroup/cpu/quota-" + h.Namespace, true
	}
	return "/sys/fs/cgroup/quota-" + h.Namespace, false
}

// LimitCPU limits a host's running daemon and its helper processes to a number of cores, at least 0.01. The number 0
// removes the limit. The limit does not apply to containers, to containerd, or to a daemon that starts later.
func (l *Lab) LimitCPU(h Host, cores float64) error {
	if cores != 0 && cores < 0.01 {
		return fmt.Errorf("invalid CPU quota %v: use at least 0.01 cores, or 0 for no limit", cores)
	}
	dir, v1 := h.quotaCgroup()
	write := func(file, value string) error { return os.WriteFile(filepath.Join(dir, file), []byte(value), 0o644) }
	quota, unlimited := "cpu.max", "max"
	if v1 {
		quota, unlimited = "cpu.cfs_quota_us", "-1"
	}
	if cores == 0 {
		if err := write(quota, unlimited); !errors.Is(err, os.ErrNotExist) {
			return err
		}
		return nil
	}
	list, err := h.daemonProcesses()
	errs := []error{err, os.MkdirAll(dir, 0o755)}
	if !v1 {
		errs = append(errs, write("../cgroup.subtree_control", "+cpu"))
	}
	errs = append(errs, write(quota, strconv.Itoa(int(cores*quotaPeriod))))
	for _, p := range list {
		// The process may have exited, or use real-time scheduling like the VRRP process. No quota applies then.
		err := write("cgroup.procs", strconv.Itoa(p.pid))
		if !errors.Is(err, syscall.ESRCH) && !errors.Is(err, syscall.EINVAL) {
			errs = append(errs, err)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("limit the CPU time of %s: %w", h.Name, err)
	}
	return nil
}
