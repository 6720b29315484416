package vrrp

import (
	"errors"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"

	"golang.org/x/sys/unix"
)

// prioritize keeps the process running on an overloaded node, where a late advertisement would cause a failover.
func prioritize() error {
	runtime.GOMAXPROCS(2)
	debug.SetGCPercent(50)
	oomErr := os.WriteFile("/proc/self/oom_score_adj", []byte("-1000"), 0)
	if os.IsPermission(oomErr) { // a node inside a container keeps the daemon's score
		oomErr = nil
	}
	// Only the pages in use are locked, which are a small part of the executable.
	lockErr := os.NewSyscallError("mlockall", unix.Mlockall(unix.MCL_CURRENT|unix.MCL_ONFAULT))
	return errors.Join(raiseThreads(), oomErr, lockErr)
}

// raiseThreads gives all threads the lowest real-time priority, or the best nice value if the cgroup forbids real-time
// policies. New threads inherit the priority. The second pass finds those that started during the first.
func raiseThreads() error {
	for range 2 {
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return err
		}
		for _, thread := range threads {
			id, err := strconv.Atoi(thread.Name())
			if err != nil || unix.SchedSetAttr(id, &unix.SchedAttr{Policy: unix.SCHED_RR, Priority: 1}, 0) == nil {
				continue
			}
			if err := unix.Setpriority(unix.PRIO_PROCESS, id, -20); err != nil && !errors.Is(err, unix.ESRCH) {
				return os.NewSyscallError("setpriority", err)
			}
		}
	}
	return nil
}
