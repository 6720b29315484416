package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"shoal/node/runtime/logwriter"
)

// TestMain also runs the program itself.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == logwriter.Command {
		main()
	}
	os.Exit(m.Run())
}

// TestWriter starts the program as containerd's shim does. The file descriptors must survive its restart.
func TestWriter(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join(t.TempDir(), "log")
	stdout, container, err := os.Pipe()
	check(err)
	defer container.Close()
	stderr, err := os.Open(os.DevNull)
	check(err)
	ready, tell, err := os.Pipe()
	check(err)
	defer ready.Close()
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", logwriter.Command, path)
	cmd.Env, cmd.Stderr, cmd.ExtraFiles = []string{}, os.Stderr, []*os.File{stdout, stderr, tell}
	check(errors.Join(cmd.Start(), stdout.Close(), stderr.Close(), tell.Close()))
	_, err = ready.Read(make([]byte, 1))
	check(err)
	environment, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", cmd.Process.Pid))
	if err != nil || string(environment) != "GOMAXPROCS=1\x00" {
		t.Errorf("got the environment %q, %v", environment, err)
	}
	_, err = container.WriteString("no newline")
	check(errors.Join(err, container.Close(), cmd.Wait()))
	if log, err := os.ReadFile(path); err != nil || !strings.HasPrefix(string(log), `{"log":"no newline",`) {
		t.Errorf("got the log %q, %v", log, err)
	}
}

// TestDependencies protects the memory use per container: each process runs the initializers of all linked packages.
func TestDependencies(t *testing.T) {
	allowed := []string{
		"shoal/cmd/shoal-log", "shoal/node/runtime/logwriter", "shoal/node/runtime/logfile", "shoal/internal/durable",
		"golang.org/x/sys/unix", "github.com/containerd/containerd/v2/core/runtime/v2/logging",
	}
	out, err := exec.Command("go", "list", "-deps", "-f", "{{if not .Standard}}{{.ImportPath}}{{end}}").Output()
	if err != nil {
		t.Fatal(err)
	}
	for dependency := range strings.FieldsSeq(string(out)) {
		if !slices.Contains(allowed, dependency) {
			t.Errorf("shoal-log must not depend on %s", dependency)
		}
	}
}
