package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"syscall"
)

// lowestPriority is the highest nice value.
const lowestPriority = 19

// backgroundGroups are the process groups that run with a low priority while foreground steps run.
type backgroundGroups struct {
	mu       sync.Mutex
	ids      []int
	restored bool
}

// lower gives a process group a nice value until restore is called.
func (b *backgroundGroups) lower(group, nice int) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.restored {
		return nil
	}
	b.ids = append(b.ids, group)
	return setPriority(group, nice)
}

// restore gives the groups the normal priority. Otherwise a busy machine would leave them no CPU time at all.
func (b *backgroundGroups) restore() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.restored = true
	for _, id := range b.ids {
		if err := setPriority(id, 0); err != nil && !errors.Is(err, syscall.ESRCH) { // it may have ended
			return err
		}
	}
	return nil
}

// setPriority sets the nice value of a process group. If the kernel shares the CPUs between sessions
// (sched_autogroup), a process's nice value counts only within its session, so the session gets the value too.
func setPriority(group, nice int) error {
	if err := syscall.Setpriority(syscall.PRIO_PGRP, group, nice); err != nil {
		return fmt.Errorf("set the priority of process group %d: %w", group, err)
	}
	err := os.WriteFile(fmt.Sprintf("/proc/%d/autogroup", group), fmt.Append(nil, nice), 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // this kernel has no autogroups, or the group has ended
	}
	return err
}
