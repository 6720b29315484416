//go:build lab

package page

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"testing/fstest"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"

	"shoal/bench/lab"
	"shoal/bench/lab/labtest"
	"shoal/bench/need"
	"shoal/node/runtime/runtimetest"
)

// TestTour leaves a picture of each screen in .cache/page.
func TestTour(t *testing.T) {
	for _, program := range []string{"chromium", "npm"} {
		_, err := exec.LookPath(program)
		need.Feature(t, "browser", err)
	}
	l := labtest.Up(t, lab.Config{
		Dir: "/run/shoal-page", Prefix: "spag", Subnet: "10.97.0.0/24", Images: []string{busybox(t)},
	}, "whoami.tar", "whoami-v2.tar")
	h1 := l.Hosts()[0]
	tour := exec.CommandContext(t.Context(), "../../cmd/netctl/ui/web/build", "run", "tour")
	tour.Env = append(os.Environ(), "NETCTL="+labtest.Program(t, "netctl"), "DOCKER_HOST=unix://"+h1.Socket,
		"H1="+h1.Address.String(), "PICTURES="+filepath.Join(labtest.Cache(t), "page"))
	out, err := tour.CombinedOutput()
	if t.Logf("%s", out); err != nil {
		t.Error(err)
	}
}

// busybox returns the archive of an image with Debian's busybox, whose shell has its commands.
func busybox(t *testing.T) string {
	path, err := exec.LookPath("busybox")
	need.Feature(t, "busybox", err)
	program, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	file, err := os.Create(filepath.Join(t.TempDir(), "busybox.tar"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var config dockerspec.DockerOCIImageConfig
	config.Env, config.Cmd = []string{"PATH=/bin"}, []string{"sh"}
	files := fstest.MapFS{"bin/sh": {Data: program, Mode: 0o755}}
	if err := runtimetest.WriteImage(file, files, config, "busybox:latest"); err != nil {
		t.Fatal(err)
	}
	return file.Name()
}
