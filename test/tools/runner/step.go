package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// Class selects the steps that a foreground step may run beside.
type Class int

const (
	// Regular steps share the slots.
	Regular Class = iota
	// Exclusive steps run first, while no other foreground step does, usually because they use every CPU.
	Exclusive
	// Light steps start no containers and mostly wait, or are short. They have their own slots beside the regular
	// steps, because they would leave the CPU of a regular slot idle.
	Light
)

// Step is one shell command of a suite.
type Step struct {
	Suite, Name string
	// Command may print the events of go test -json. A command that prints no event counts as one test.
	Command string
	// Repeat returns the command that runs one test again. Without it, the summary shows Command.
	Repeat func(pkg, test string) string
	Class  Class
	// Nice is the nice value of a background step, and 0 for all others. Background steps start first and need no
	// slot. Their result must not depend on real time.
	Nice  int
	Needs Needs
	// Timeout is the timeout of go test in Command, or 0 if it has none.
	Timeout time.Duration
	// Tests are the selections in Command. The step fails if a part of them matches no test.
	Tests []selection
	// When reports whether make check runs the step. A divisible step has Narrow instead, which returns the part to
	// run. A step with neither function runs only in CI.
	When   Trigger
	Narrow func(*change) (Step, bool)
	// Rest describes what Narrow leaves out.
	Rest string
}

func exclusive(s Step) Step {
	s.Class = Exclusive
	return s
}

func light(s Step) Step {
	s.Class = Light
	return s
}

func (s Step) when(trigger Trigger) Step {
	s.When = trigger
	return s
}

func (s Step) needs(packages, targets string) Step {
	s.Needs = Needs{packages, targets}
	return s
}

// logFile returns the file with the complete output of the step.
func (s Step) logFile() string {
	name := strings.NewReplacer("/", "-", " ", "-", "(", "", ")", "").Replace(s.Name)
	return filepath.Join(workDir, s.Suite+"-"+name+".log")
}

func (s Step) run(ctx context.Context, priorities *backgroundGroups) Result {
	began := time.Now()
	events := newCollector()
	cpu, err := s.execute(ctx, priorities)
	log, openErr := os.Open(s.logFile())
	if openErr == nil {
		defer log.Close()
		openErr = events.read(log)
	}
	r := events.result(s, errors.Join(err, openErr))
	r.Elapsed, r.CPU = time.Since(began), cpu
	return r
}

// execute runs the command in its own process group, and writes its output to the log file. With a file instead of a
// pipe, a process that a test leaves behind cannot block the runner.
func (s Step) execute(ctx context.Context, priorities *backgroundGroups) (cpu time.Duration, _ error) {
	log, err := os.Create(s.logFile())
	if err != nil {
		return 0, err
	}
	defer log.Close()
	cmd := exec.CommandContext(ctx, "sh", "-ec", s.Command)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", runMarker)
	cmd.Stdout, cmd.Stderr = log, log
	// The kernel may share the CPUs between sessions, so only a session of its own can have a lower priority.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	return runMeasured(cmd, func(pid int) {
		if s.Nice == 0 {
			return
		}
		if err := priorities.lower(pid, s.Nice); err != nil {
			fmt.Printf("failed to lower the priority of %s: %v\n", s.Name, err)
		}
	})
}
