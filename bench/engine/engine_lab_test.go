//go:build lab

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// TestShort checks that every measurement gives a result and that nothing is left behind. It does not check speed.
func TestShort(t *testing.T) {
	labtest.Features(t)
	dockerd := filepath.Join(labtest.Cache(t), "docker", "20.10")
	_, err := os.Stat(filepath.Join(dockerd, "dockerd"))
	need.Feature(t, "dockerd", err)
	cli := filepath.Join(labtest.Cache(t), "docker", "29", "docker")
	_, err = os.Stat(cli)
	need.Feature(t, "docker-cli", err)
	_, err = exec.LookPath("busybox")
	need.Feature(t, "busybox", err)
	// The path of t.TempDir is too long for dockerd's sockets.
	const dir, prefix = "/run/shoal-engine", "engtest"
	o, err := parseFlags([]string{"-shoald", labtest.Daemon(t), "-dockerd", dockerd, "-dir", dir, "-prefix", prefix,
		"-subnet", "10.88.61.0/24", "-containers", "1", "-runs", "1", "-rounds", "1", "-image-mb", "1", "-log-mb", "1",
		"-docker", cli, "-settle", "0", "-window", "60ms", "-patience", labtest.Within(time.Minute).String()})
	if err != nil {
		t.Fatal(err)
	}
	var table strings.Builder
	if err := run(t.Context(), o, &table); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"`docker run --rm true`", "Idle CPU, 1 containers", "Memory, swarm with 1 tasks",
		"`docker save`, 1 MB", "`docker load`, 1 MB: CPU time", "Writing 1 MB of logs", "`docker logs`, 1 MB",
		"`docker load`, 1 random files of 1 MB", "Idle CPU, 1 containers: without shims"} {
		if !strings.Contains(table.String(), "| "+name+" |") {
			t.Errorf("the row %q is missing in:\n%s", name, &table)
		}
	}
	if strings.Contains(table.String(), "| 0 MB |") {
		t.Errorf("an engine has no processes in its cgroup:\n%s", &table)
	}
	for _, pattern := range []string{dir, "/run/netns/" + prefix + "*", "/sys/fs/cgroup/shoal-bench-" + prefix + "*",
		"/sys/fs/cgroup/unified/shoal-bench-" + prefix + "*"} {
		if left, err := filepath.Glob(pattern); err != nil || len(left) > 0 {
			t.Errorf("left behind: %v %v", left, err)
		}
	}
}
