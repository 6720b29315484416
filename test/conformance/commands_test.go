//go:build lab

package conformance

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"shoal/control/ca"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// timeout is how long eventually waits on a quick machine, unless the script's environment has PATIENCE.
const timeout = 40 * time.Second

// deadline returns when a command of a script gives up.
func deadline(ts *testscript.TestScript) time.Time {
	wait, err := time.ParseDuration(ts.Getenv("PATIENCE"))
	if err != nil {
		wait = timeout
	}
	return time.Now().Add(labtest.Within(wait))
}

// scripts are the commands that scripts have beyond testscript's own.
type scripts struct{ lab *lab.Lab }

// docker runs the CLI against h1. Where failure is expected, the exit code must
// be the one that the CLI ends with when the daemon refuses: 1.
func (s scripts) docker(ts *testscript.TestScript, neg bool, args []string) {
	check(ts, neg, args, execWithTimeout(ts, "docker", args))
}

// netctl runs Shoal's own tool against h1.
func (s scripts) netctl(ts *testscript.TestScript, neg bool, args []string) {
	check(ts, neg, args, execWithTimeout(ts, filepath.Join(ts.Getenv("BIN"), "netctl"), args))
}

// commandTimeout ends a command that hangs, for example while it waits for a service that never converges. Otherwise
// the timeout of go test would end all scripts.
const commandTimeout = 4 * time.Minute

func execWithTimeout(ts *testscript.TestScript, program string, args []string) error {
	seconds := fmt.Sprintf("%.0f", labtest.Within(commandTimeout).Seconds())
	return ts.Exec("timeout", append([]string{"--foreground", "--kill-after=5", seconds, program}, args...)...)
}

func check(ts *testscript.TestScript, neg bool, args []string, err error) {
	var status *exec.ExitError
	switch {
	case err == nil && neg:
		ts.Fatalf("%q succeeded", args)
	case err != nil && !neg:
		ts.Fatalf("%q: %v", args, err)
	case neg && (!errors.As(err, &status) || status.ExitCode() != 1):
		ts.Fatalf("%q: %v instead of exit code 1", args, err)
	}
}

// on HOST COMMAND runs docker or netctl against a host's own socket.
func (s scripts) on(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) < 3 {
		ts.Fatalf("usage: on HOST docker|netctl ARG...")
	}
	h, err := s.lab.Host(args[0])
	ts.Check(err)
	before := ts.Getenv("DOCKER_HOST")
	defer ts.Setenv("DOCKER_HOST", before)
	ts.Setenv("DOCKER_HOST", "unix://"+h.Socket)
	switch args[1] {
	case "docker":
		s.docker(ts, neg, args[2:])
	case "netctl":
		s.netctl(ts, neg, args[2:])
	default:
		ts.Fatalf("on %s: docker or netctl, not %s", args[0], args[1])
	}
}

// shoald kill|halt|start HOST ends the daemon of a host with kill -9, takes its containers and network away too, or
// starts it and waits until its API answers.
func (s scripts) shoald(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: shoald kill|halt|start HOST")
	}
	h, err := s.lab.Host(args[1])
	ts.Check(err)
	switch args[0] {
	case "kill":
		ts.Check(s.lab.KillDaemon(context.Background(), h))
	case "halt":
		ts.Check(s.lab.Halt(context.Background(), h))
	case "start":
		ts.Check(s.lab.StartDaemon(context.Background(), h))
	default:
		ts.Fatalf("shoald: kill, halt or start, not %s", args[0])
	}
}

// eventually PATTERN COMMAND ARG... runs docker, netctl or any program until it
// succeeds and its output matches; !PATTERN: until it succeeds and does not match.
// The last output is what stdout and stderr then look at.
func (s scripts) eventually(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: eventually PATTERN COMMAND ARG...")
	}
	s.repeat(ts, args[0], func(out, complaints io.Writer) error {
		return s.command(ts, out, complaints, args[1:]).Run()
	})
}

// everywhere PATTERN COMMAND ARG... is eventually for a command that runs against each host's own socket. Each line of
// the output begins with the host's name.
func (s scripts) everywhere(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: everywhere PATTERN COMMAND ARG...")
	}
	s.repeat(ts, args[0], func(out, complaints io.Writer) error {
		for _, h := range s.lab.Hosts() {
			var own bytes.Buffer
			cmd := s.command(ts, &own, complaints, args[1:])
			cmd.Env = append(cmd.Env, "DOCKER_HOST=unix://"+h.Socket)
			if err := cmd.Run(); err != nil {
				return fmt.Errorf("on %s: %w", h.Name, err)
			}
			for line := range strings.Lines(own.String()) {
				fmt.Fprintf(out, "%s %s", h.Name, line)
			}
		}
		return nil
	})
}

// repeat runs a command until it succeeds and its output matches the pattern of eventually.
func (s scripts) repeat(ts *testscript.TestScript, pattern string, run func(out, complaints io.Writer) error) {
	wantedText, without := strings.CutPrefix(pattern, "!")
	wanted, err := regexp.Compile("(?m)" + wantedText)
	ts.Check(err)
	var out, complaints bytes.Buffer
	for end := deadline(ts); ; time.Sleep(labtest.Within(200 * time.Millisecond)) {
		out.Reset()
		complaints.Reset()
		err := run(&out, &complaints)
		if err == nil && wanted.Match(out.Bytes()) != without {
			break
		}
		if time.Now().After(end) {
			ts.Fatalf("no %q: %v, at last:\n%s%s", pattern, err, out.String(), complaints.String())
		}
	}
	fmt.Fprint(ts.Stdout(), out.String())
	fmt.Fprint(ts.Stderr(), complaints.String())
}

// command is a command as the script's PATH and environment have it.
func (s scripts) command(ts *testscript.TestScript, out, complaints io.Writer, args []string) *exec.Cmd {
	cmd := exec.Command(s.program(ts, args[0]), args[1:]...)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.Env = ts.MkAbs("."), out, complaints, s.env(ts)
	return cmd
}

// program finds a program as the script's PATH has it.
func (s scripts) program(ts *testscript.TestScript, name string) string {
	if name == "netctl" {
		return filepath.Join(ts.Getenv("BIN"), name)
	}
	for _, dir := range filepath.SplitList(ts.Getenv("PATH")) {
		if path, err := exec.LookPath(filepath.Join(dir, name)); err == nil {
			return path
		}
	}
	ts.Fatalf("no %s in PATH", name)
	return ""
}

func (s scripts) env(ts *testscript.TestScript) []string {
	var env []string
	for _, name := range []string{"PATH", "DOCKER_HOST", "DOCKER_CONFIG", "HOME", "H1", "H2", "H3"} {
		env = append(env, name+"="+ts.Getenv(name))
	}
	return env
}

// curlcount URL N [TASKS] fetches URL N times, each on a new connection, until
// every request was answered and exactly TASKS tasks took part; with ! until none
// is. It prints the tasks and how often each answered.
func (s scripts) curlcount(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) < 2 {
		ts.Fatalf("usage: curlcount URL N [TASKS]")
	}
	n, err := strconv.Atoi(args[1])
	ts.Check(err)
	want := 0
	if len(args) > 2 {
		want, err = strconv.Atoi(args[2])
		ts.Check(err)
	}
	for end := deadline(ts); ; time.Sleep(labtest.Within(200 * time.Millisecond)) {
		tasks, failed := count(args[0], n)
		if neg && failed == n || !neg && failed == 0 && (want == 0 || len(tasks) == want) {
			for task, times := range tasks {
				fmt.Fprintf(ts.Stdout(), "%s %d\n", task, times)
			}
			return
		}
		if time.Now().After(end) {
			ts.Fatalf("%d of %d requests to %s failed, tasks %v", failed, n, args[0], tasks)
		}
	}
}

// count asks n times and counts how often each task answered.
func count(url string, n int) (tasks map[string]int, failed int) {
	tasks = map[string]int{}
	for range n {
		answer, err := fetch(context.Background(), url)
		task, _, ok := strings.Cut(answer, "\n")
		if err != nil || !ok {
			failed++
			continue
		}
		tasks[strings.TrimPrefix(task, "task=")]++
	}
	return tasks, failed
}

// authority NAME makes a certificate authority as a user brings one: NAME.pem and NAME.key.
func (s scripts) authority(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: authority NAME")
	}
	root, err := ca.NewRoot(time.Now())
	ts.Check(err)
	key, err := root.KeyPEM()
	ts.Check(err)
	ts.Check(os.WriteFile(ts.MkAbs(args[0]+".pem"), root.CertPEM(), 0o600))
	ts.Check(os.WriteFile(ts.MkAbs(args[0]+".key"), key, 0o600))
}

// settings HOST FILE makes the file a host's own settings, which its daemon then follows.
func (s scripts) settings(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: settings HOST FILE")
	}
	h, err := s.lab.Host(args[0])
	ts.Check(err)
	ts.Check(s.lab.Configure(context.Background(), h, []byte(ts.ReadFile(args[1]))))
}

// nowhere WORD fails if a file of any host has the word, as it is or in base64.
func (s scripts) nowhere(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: nowhere WORD")
	}
	forms := [][]byte{[]byte(args[0])}
	for shift := range 3 { // a group of base64 has three bytes; the first and the last one may have neighbours
		text := base64.RawURLEncoding.EncodeToString([]byte(strings.Repeat("x", shift) + args[0]))
		forms = append(forms, []byte(text[4:len(text)-3]))
	}
	for _, h := range s.lab.Hosts() {
		ts.Check(filepath.WalkDir(h.Dir, func(path string, d os.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return nil // it has gone meanwhile, or is a directory
			}
			raw, err := os.ReadFile(path)
			for _, form := range forms {
				if err == nil && bytes.Contains(raw, form) {
					return fmt.Errorf("%s has %s", path, args[0])
				}
			}
			return nil
		}))
	}
}
