package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"time"

	"github.com/containerd/cgroups/v3/cgroup2"
)

// cpuVariable names the file to which labs and test servers append the cpu.stat of each cgroup that they remove.
// Containers leave the cgroup of the process that starts them, so this is the only record of their CPU time.
const cpuVariable = "SHOAL_TEST_CPU"

var cpuUsage = regexp.MustCompile(`(?m)^usage_usec (\d+)$`)

// runMeasured runs a command in a new cgroup, and returns the CPU time of all its descendants and containers. If this
// process cannot create a cgroup, for example without root, the result includes only the processes that were waited
// for. started receives the process ID.
func runMeasured(cmd *exec.Cmd, started func(pid int)) (cpu time.Duration, err error) {
	containers, err := os.CreateTemp("", "shoal-cpu-")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, containers.Close(), os.Remove(containers.Name())) }()
	cmd.Env = append(cmd.Environ(), cpuVariable+"="+containers.Name())
	group, groupErr := newCgroup()
	if groupErr == nil {
		defer group.Close()
		defer removeCgroup(group.Name())
		if cmd.SysProcAttr == nil {
			cmd.SysProcAttr = &syscall.SysProcAttr{}
		}
		cmd.SysProcAttr.UseCgroupFD, cmd.SysProcAttr.CgroupFD = true, int(group.Fd())
	}
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	started(cmd.Process.Pid)
	runErr := cmd.Wait()
	if groupErr != nil {
		return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), runErr
	}
	cpu, err = sumCPU(filepath.Join(group.Name(), "cpu.stat"), containers.Name())
	return cpu, errors.Join(runErr, err)
}

// newCgroup creates a cgroup below the cgroup v2 of this process, whose limits therefore still apply. All steps share
// one parent without controllers, so the kernel still schedules their processes by nice value.
func newCgroup() (*os.File, error) {
	own, err := cgroup2.NestedGroupPath("shoal-tests")
	if err != nil {
		return nil, err
	}
	for _, root := range []string{"/sys/fs/cgroup/unified", "/sys/fs/cgroup"} {
		if _, err := os.Stat(filepath.Join(root, "cgroup.controllers")); err != nil {
			continue
		}
		parent := filepath.Join(root, own)
		if err := os.MkdirAll(parent, 0o755); err != nil {
			return nil, err
		}
		dir, err := os.MkdirTemp(parent, "step-")
		if err != nil {
			return nil, err
		}
		return os.Open(dir)
	}
	return nil, errors.New("cgroup v2 is not mounted")
}

// removeCgroup waits briefly for the last processes of a step, such as the watchdog of a lab. If a process remains,
// the cgroup remains too, and killLeftovers reports the process.
func removeCgroup(dir string) {
	for end := time.Now().Add(exitTimeout); errors.Is(os.Remove(dir), syscall.EBUSY) && time.Now().Before(end); {
		time.Sleep(100 * time.Millisecond)
	}
}

// sumCPU adds up the CPU time in files that have the format of cpu.stat.
func sumCPU(files ...string) (cpu time.Duration, _ error) {
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return 0, fmt.Errorf("read the CPU time: %w", err)
		}
		for _, match := range cpuUsage.FindAllSubmatch(text, -1) {
			microseconds, err := strconv.ParseInt(string(match[1]), 10, 64)
			if err != nil {
				return 0, fmt.Errorf("read the CPU time in %s: %w", file, err)
			}
			cpu += time.Duration(microseconds) * time.Microsecond
		}
	}
	return cpu, nil
}
