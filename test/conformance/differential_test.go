//go:build lab

package conformance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/rogpeppe/go-internal/txtar"
	"go.yaml.in/yaml/v4"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// TestSameAsCompose runs one script with Docker Compose on dockerd, and with netctl compose on three nodes. It compares
// the exit status and the standard output of each line. The script describes its format.
func TestSameAsCompose(t *testing.T) {
	t.Parallel()
	script, err := txtar.ParseFile(filepath.Join("testdata", "differential", "compose.txtar"))
	if err != nil {
		t.Fatal(err)
	}
	steps := parseSteps(t, string(script.Comment))
	plugins := filepath.Join(labtest.Cache(t), "clients", "builder", "bin")
	_, err = os.Stat(filepath.Join(plugins, "docker-compose"))
	need.Feature(t, "newest-compose", err)
	dockerd := filepath.Join(labtest.Cache(t), "docker", "20.10")
	_, err = os.Stat(filepath.Join(dockerd, "dockerd"))
	need.Feature(t, "dockerd", err)
	_, err = os.Stat(filepath.Join(filepath.Dir(labtest.Program(t, "shoald")), "shoal-build"))
	need.Feature(t, "shoal-build", err)

	docker := newSide(t, script, plugins, "docker compose", lab.Config{Dir: "/run/shoal-diff1", Prefix: "sdf1",
		Subnet: "10.79.2.0/24", Hosts: 1, Dockerd: dockerd, NoCluster: true})
	netctl := newSide(t, script, plugins, labtest.Program(t, "netctl")+" compose",
		lab.Config{Dir: "/run/shoal-diff3", Prefix: "sdf3", Subnet: "10.79.3.0/24"})
	for _, s := range steps {
		var want, got outcome
		var both sync.WaitGroup
		both.Go(func() { want = docker.run(t.Context(), s.command) })
		both.Go(func() { got = netctl.run(t.Context(), s.command) })
		both.Wait()
		report := fmt.Sprintf("line %d: %s\ndocker: %s\nnetctl: %s", s.line, s.command, want, got)
		if err := s.check(want, got); err != nil {
			t.Errorf("%v\n%s", err, report)
		} else if testing.Verbose() {
			t.Log(report)
		}
		if want.timedOut || got.timedOut {
			t.FailNow()
		}
	}
}

// step is a line of the script.
type step struct {
	line    int
	command string
	fails   bool
	// anyKeyOrder is set if the output is a document whose keys may be in any order.
	anyKeyOrder bool
	// difference contains the lines "differs", "docker" and "netctl" of an intended difference.
	difference map[string]string
}

func parseSteps(t *testing.T, script string) (steps []step) {
	t.Helper()
	for i, line := range strings.Split(script, "\n") {
		switch {
		case line == "" || line[0] == '#':
		case line[0] == ' ' && len(steps) > 0:
			key, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
			steps[len(steps)-1].difference[key] = value
		default:
			command, fails := strings.CutPrefix(line, "! ")
			command, anyKeyOrder := strings.CutPrefix(command, "~ ")
			steps = append(steps, step{line: i + 1, command: command, fails: fails, anyKeyOrder: anyKeyOrder,
				difference: map[string]string{}})
		}
	}
	for _, s := range steps {
		d := s.difference
		if len(d) > 0 && (len(d) != 3 || d["differs"] == "" || d["docker"] == d["netctl"] || s.fails) {
			t.Fatalf("line %d: a difference requires a reason and two different results, and no !", s.line)
		}
	}
	return steps
}

// changingCommand matches a line that starts with a command that changes the cluster.
var changingCommand = regexp.MustCompile(`^compose (-\S+ \S+ )*(up|down|run|build|pull|start|stop|restart|rm)\b`)

func (s step) check(docker, netctl outcome) error {
	switch listed := len(s.difference) > 0; {
	case listed && (docker.result != s.difference["docker"] || netctl.result != s.difference["netctl"]):
		return errors.New("the intended difference has changed")
	case !listed && docker.result != netctl.result && !(s.anyKeyOrder && sameDocument(docker, netctl)):
		return errors.New("the results differ")
	case !listed && docker.failed != s.fails:
		return errors.New("both commands have an unexpected exit status")
	case !netctl.failed && changingCommand.MatchString(s.command) && !strings.Contains(s.command, "2>") &&
		!strings.HasPrefix(netctl.stderr, "Project "):
		return errors.New("netctl's first line does not name the cluster")
	}
	return nil
}

// sameDocument reports whether both sides have printed the same YAML or JSON value, and with the same lines.
func sameDocument(a, b outcome) bool {
	var values [2]any
	var lines [2][]string
	for i, o := range []outcome{a, b} {
		if o.failed || yaml.Unmarshal([]byte(o.stdout), &values[i]) != nil {
			return false
		}
		// In JSON, the last key of an object has no comma.
		lines[i] = slices.Sorted(strings.Lines(strings.ReplaceAll(o.stdout, ",\n", "\n")))
	}
	return reflect.DeepEqual(values[0], values[1]) && slices.Equal(lines[0], lines[1])
}

// side is one implementation of Compose, with its own daemons and its own copy of the files.
type side struct {
	dir string
	env []string
}

func newSide(t *testing.T, script *txtar.Archive, plugins, compose string, cfg lab.Config) side {
	t.Helper()
	home := t.TempDir()
	l := labtest.Up(t, cfg)
	h := l.Hosts()[0]
	s := side{dir: filepath.Join(home, "shop"), env: []string{
		"HOME=" + home, "DOCKER_CONFIG=" + home, "DOCKER_HOST=unix://" + h.Socket, "SERVER=" + h.Address.String(),
		"PATH=" + home + ":" + plugins + ":" + os.Getenv("PATH"), "REGISTRY=" + openRegistry(t, l), "LC_ALL=C",
		"BASE=" + labtest.Busybox(t, "base:latest", dockerspec.DockerOCIImageConfig{}),
	}}
	wrapper := fmt.Appendf(nil, "#!/bin/sh\nexec %s \"$@\"\n", compose)
	if err := errors.Join(txtar.Write(script, s.dir), addPlugins(home, plugins),
		os.WriteFile(filepath.Join(home, "compose"), wrapper, 0o755)); err != nil {
		t.Fatal(err)
	}
	return s
}

// outcome is what a line has done on one side.
type outcome struct {
	// result is the exit status and the quoted standard output.
	result           string
	stdout, stderr   string
	failed, timedOut bool
	took             time.Duration
}

// String implements fmt.Stringer.
func (o outcome) String() string {
	return fmt.Sprintf("%s\n  after %s, with the standard error %q", o.result, o.took, o.stderr)
}

func (s side) run(ctx context.Context, command string) outcome {
	const prelude = `retry() { until "$@"; do sleep 0.1; done; }; `
	ctx, cancel := context.WithTimeout(ctx, labtest.Within(2*time.Minute))
	defer cancel()
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "bash", "-o", "pipefail", "-c", prelude+command)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = s.dir, s.env, &stdout, &stderr
	cmd.SysProcAttr, cmd.WaitDelay = &syscall.SysProcAttr{Setpgid: true}, time.Second
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	began := time.Now()
	err := cmd.Run()
	printed := strings.ReplaceAll(stdout.String(), s.dir, "$PWD")
	return outcome{
		result: fmt.Sprintf("%d %q", cmd.ProcessState.ExitCode(), printed), stdout: printed,
		stderr: stderr.String(), failed: err != nil, timedOut: ctx.Err() != nil,
		took: time.Since(began).Round(10 * time.Millisecond),
	}
}
