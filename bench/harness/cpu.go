package harness

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// CPUTime returns the CPU time of the processes so far. It includes the packets that the kernel processes in their
// context, but not the work that it defers to kernel threads.
func CPUTime(pids []int) (time.Duration, error) {
	var sum time.Duration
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
			first, _, _ := strings.Cut(string(raw), " ")
			ns, err := strconv.ParseInt(first, 10, 64)
			if err != nil {
				return 0, fmt.Errorf("read %s: %w", path, err)
			}
			sum += time.Duration(ns)
		}
	}
	return sum, nil
}
