package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"syscall"
)

// lowestPriority is the highest nice value.
const lowestPriority = 19

// startInBackground starts a command in its own session, with the lowest priority until endBackground.
func startInBackground(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	killOnInterrupt(cmd.Process.Pid)
	backgroundGroups.Lock()
	defer backgroundGroups.Unlock()
	if backgroundGroups.alone {
		return nil
	}
	return setPriority(cmd.Process.Pid, lowestPriority)
}

// endBackground gives the background lanes the usual priority, once no other lane runs. Otherwise a busy machine would
// leave them no processor time at all.
func endBackground() error {
	backgroundGroups.Lock()
	defer backgroundGroups.Unlock()
	backgroundGroups.alone = true
	for _, id := range backgroundGroups.ids {
		if err := setPriority(id, 0); err != nil && !errors.Is(err, syscall.ESRCH) { // it may have ended
			return err
		}
	}
	return nil
}

// setPriority sets the nice value of a process group. If the kernel shares the processors between sessions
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

// backgroundGroups holds the process groups that startInBackground started.
var backgroundGroups struct {
	sync.Mutex
	ids   []int
	alone bool // the other lanes have ended
}

// killOnInterrupt ends a process group when this program is interrupted, because a terminal signals only its own
// session.
func killOnInterrupt(group int) {
	backgroundGroups.Lock()
	defer backgroundGroups.Unlock()
	backgroundGroups.ids = append(backgroundGroups.ids, group)
	if len(backgroundGroups.ids) > 1 {
		return
	}
	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, syscall.SIGINT, syscall.SIGTERM)
	go func() {
		<-interrupted
		backgroundGroups.Lock()
		for _, id := range backgroundGroups.ids {
			_ = syscall.Kill(-id, syscall.SIGTERM) // it may have ended
		}
		os.Exit(130)
	}()
}
