package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"shoal/internal/wait"
)

// CPUTime returns the CPU time of the processes so far. It includes the packets that the kernel processes in their
// context, but not the work that it defers to kernel threads.
func CPUTime(pids []int) (time.Duration, error) {
	ns, err := sumSchedstat(pids, 0)
	return time.Duration(ns), err
}

// Wakeups returns how often the threads of the processes have been given a CPU so far.
func Wakeups(pids []int) (int64, error) { return sumSchedstat(pids, 2) }

func sumSchedstat(pids []int, column int) (sum int64, _ error) {
	for _, pid := range pids {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
		if err != nil || len(threads) == 0 {
			return 0, errors.Join(fmt.Errorf("process %d does not run", pid), err)
		}
		for _, path := range threads {
			raw, err := os.ReadFile(path)
			if err != nil {
				continue // a thread that has ended
			}
			var fields [3]int64
			if _, err := fmt.Sscan(string(raw), &fields[0], &fields[1], &fields[2]); err != nil {
				return 0, fmt.Errorf("read %s: %w", path, err)
			}
			sum += fields[column]
		}
	}
	return sum, nil
}

// BusyProcesses is the number of processes with which BurnCPU overloads the machine.
const BusyProcesses = 16

// BurnCPU overloads the CPUs for a duration.
func BurnCPU(ctx context.Context, d time.Duration) error {
	busy, stop := context.WithCancel(ctx)
	for range BusyProcesses {
		cmd := exec.CommandContext(busy, "sh", "-c", "while :; do :; done")
		if err := cmd.Start(); err != nil {
			stop()
			return fmt.Errorf("start a busy process: %w", err)
		}
		defer func() { _ = cmd.Wait() }() // it always ends with a signal
	}
	defer stop()
	return wait.Sleep(ctx, d)
}
