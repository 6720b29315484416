package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
)

// runMarker is an environment variable that every process of this run inherits, even a daemon that leaves its session.
var runMarker = fmt.Sprintf("SHOAL_TEST_RUN=%d-%d", os.Getpid(), time.Now().UnixNano())

// exitTimeout is how long processes may need to exit after the last step, for example while a watchdog removes a lab.
const exitTimeout = 30 * time.Second

// killLeftovers waits until no process has the marker in its environment. After the timeout it kills those processes
// and returns their descriptions.
func killLeftovers(marker string, timeout time.Duration) (killed []string, err error) {
	left, err := markedProcesses(marker)
	for end := time.Now().Add(timeout); err == nil && len(left) > 0 && time.Now().Before(end); {
		time.Sleep(100 * time.Millisecond)
		left, err = markedProcesses(marker)
	}
	if err != nil {
		return nil, err
	}
	for _, p := range left {
		args, err := p.CmdLine()
		if err != nil {
			continue // it has exited
		}
		killed = append(killed, fmt.Sprintf("%d %s", p.PID, strings.Join(args, " ")))
		if err := syscall.Kill(p.PID, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
			return killed, fmt.Errorf("kill process %d: %w", p.PID, err)
		}
	}
	return killed, nil
}

func markedProcesses(marker string) (procfs.Procs, error) {
	all, err := procfs.AllProcs()
	if err != nil {
		return nil, fmt.Errorf("list the processes: %w", err)
	}
	return slices.DeleteFunc(all, func(p procfs.Proc) bool {
		env, err := p.Environ() // fails for a process that has exited or belongs to another user
		return err != nil || !slices.Contains(env, marker)
	}), nil
}
