//go:build lab

package install

import (
	"bufio"
	"context"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal/test/framework/labtest"
	"shoal/test/framework/load"
	"shoal/test/framework/servers"
)

// operator is a person with a computer and some servers.
type operator struct {
	*servers.Group
	// Hosts lists the servers of the group that the operator uses.
	Hosts []string
	t     *testing.T
	home  string
	// dir is the working directory of commands. It is empty for the directory of the test.
	dir string
}

func newOperator(t *testing.T, subnet string, count int) operator {
	group := servers.Start(t, servers.Config{Subnet: subnet, Count: count})
	return operator{Group: group, Hosts: group.Hosts, t: t, home: t.TempDir()}
}

func (o operator) command(program string, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(o.t.Context(), labtest.Within(6*time.Minute))
	o.t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = o.dir
	cmd.Env = []string{"HOME=" + o.home, "PATH=" + o.Bin() + ":" + os.Getenv("PATH")}
	cmd.Stdin, cmd.WaitDelay = strings.NewReader(servers.Password+"\r\n"), time.Second
	return cmd
}

func (o operator) try(line string) (string, error) {
	began := time.Now()
	out, err := o.command(labtest.Program(o.t, "netctl"), strings.Fields(line)...).CombinedOutput()
	o.t.Logf("$ netctl %s  # at %s, for %s\n%s", line, began.Format(time.StampMilli),
		time.Since(began).Round(time.Second), out)
	return string(out), err
}

// succeeds runs netctl, whose output must match a pattern.
func (o operator) succeeds(line, pattern string) string {
	o.t.Helper()
	out, err := o.try(line)
	if err != nil || !regexp.MustCompile(pattern).MatchString(out) {
		o.t.Fatalf("netctl %s: got error %v, want success and %q", line, err, pattern)
	}
	return out
}

func (o operator) fails(line, pattern string) string {
	o.t.Helper()
	out, err := o.try(line)
	if err == nil || !regexp.MustCompile(pattern).MatchString(out) {
		o.t.Fatalf("netctl %s: got error %v, want a failure and %q", line, err, pattern)
	}
	return out
}

// interrupt runs netctl, and presses Ctrl-C shortly after the first line that stop accepts. It returns false if netctl
// succeeds without such a line.
func (o operator) interrupt(line string, stop func(line string) bool) (interrupted bool) {
	o.t.Helper()
	cmd := o.command(labtest.Program(o.t, "netctl"), strings.Fields(line)...)
	var stderr strings.Builder
	cmd.SysProcAttr, cmd.Stderr = &syscall.SysProcAttr{Setpgid: true}, &stderr
	stdout, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		o.t.Fatal(err)
	}
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if !interrupted && stop(lines.Text()) {
			o.t.Log("interrupting at:", lines.Text())
			time.Sleep(labtest.Within(100 * time.Millisecond)) // lets the step reach the server
			interrupted = syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) == nil
		}
	}
	if err := cmd.Wait(); err != nil && !interrupted {
		o.t.Fatalf("netctl %s: %v\n%s", line, err, &stderr)
	}
	return interrupted
}

// on runs a shell command on a server.
func (o operator) on(host, command string) string {
	o.t.Helper()
	out, err := o.Run(o.t.Context(), host, command)
	if err != nil {
		o.t.Fatalf("%s on %s: %v\n%s", command, host, err, out)
	}
	return out
}

// deploy creates a service, and returns a route through each server once all of them respond.
func (o operator) deploy() (routes []*load.Route) {
	o.t.Helper()
	o.succeeds("load -i "+labtest.Program(o.t, "whoami.tar"), "Loaded")
	o.succeeds("service create -q --no-resolve-image --name web --replicas 3 -p 8080:80 shoal/whoami:latest", "")
	for _, host := range o.Hosts {
		ask := load.AskerWithin(labtest.Within(5*time.Second), net.JoinHostPort(host, "8080"), nil)
		labtest.Eventually(o.t, time.Minute, "a response from "+host, func() error {
			_, err := ask(o.t.Context())
			return err
		})
		routes = append(routes, &load.Route{Name: host, Ask: ask})
	}
	return routes
}
