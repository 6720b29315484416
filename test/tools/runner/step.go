package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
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
	// Light steps start no containers and mostly wait, or are short. They run one at a time beside the regular steps,
	// because they would leave the CPU of a slot idle.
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
	Nice int
}

// goTest describes a run of go test.
type goTest struct {
	// Env and Flags select how the tests are built and run, so they are part of the command that repeats a test.
	Env, Flags string
	// Require lists the features whose absence fails a test instead of skipping it.
	Require string
	// Run and Skip are the patterns of the flags -run and -skip.
	Run, Skip string
	Packages  []string
}

// lessGC saves the compiler and the unit tests about a fifth of their CPU time.
const lessGC = "GOGC=400"

func (g goTest) step(name string) Step {
	env := g.Env
	if g.Require != "" {
		env = words(env, "SHOAL_REQUIRE="+g.Require)
	}
	if !strings.Contains(env, "CGO_ENABLED") {
		env = words("CGO_ENABLED=0", env)
	}
	command := []string{env, lessGC, "go test -json -count=1 -vet=off -timeout 15m", g.Flags}
	// Daemons must run as they do in production, and the race detector multiplies the size of the heap.
	if strings.Contains(g.Flags, "-tags lab") || strings.Contains(g.Flags, "-race") {
		command = append(command, "-exec 'env -u GOGC'")
	}
	if g.Run != "" {
		command = append(command, "-run", quote(g.Run))
	}
	if g.Skip != "" {
		command = append(command, "-skip", quote(g.Skip))
	}
	return Step{Name: name, Command: words(append(command, g.Packages...)...), Repeat: func(pkg, test string) string {
		return words(env, "go test -count=1", g.Flags, "-run", quote(testPattern(test)), relative(pkg))
	}}
}

// words joins the parts of a command that are not empty.
func words(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), " ")
}

// quote returns text as one word of a shell command.
func quote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

// relative returns the directory of a package of this module.
func relative(pkg string) string { return "./" + strings.TrimPrefix(pkg, "shoal/") }

// testPattern returns the value of -run that selects exactly one test, or every test if the name is empty.
func testPattern(test string) string {
	if test == "" {
		return "."
	}
	levels := strings.Split(test, "/")
	for i, level := range levels {
		levels[i] = "^" + regexp.QuoteMeta(level) + "$"
	}
	return strings.Join(levels, "/")
}

// logFile returns the file with the complete output of the step.
func (s Step) logFile() string {
	return filepath.Join(workDir, s.Suite+"-"+strings.NewReplacer("/", "-", " ", "-").Replace(s.Name)+".log")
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
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	if s.Nice > 0 {
		if err := priorities.lower(cmd.Process.Pid, s.Nice); err != nil {
			fmt.Printf("failed to lower the priority of %s: %v\n", s.Name, err)
		}
	}
	err = cmd.Wait()
	return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), err
}
