//go:build lab

package webui

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// TestTour leaves a picture of each screen in .cache/page.
func TestTour(t *testing.T) {
	for _, program := range []string{"chromium", "npm"} {
		_, err := exec.LookPath(program)
		need.Feature(t, "browser", err)
	}
	var shell dockerspec.DockerOCIImageConfig
	shell.Env, shell.Cmd = []string{"PATH=/bin"}, []string{"sh"}
	busybox := labtest.Busybox(t, "busybox:latest", shell)
	l := labtest.Up(t, lab.Config{
		Dir: "/run/shoal-page", Prefix: "spag", Subnet: "10.97.0.0/24", Images: []string{busybox},
	}, "whoami.tar", "whoami-v2.tar")
	h1 := l.Hosts()[0]
	tour := exec.CommandContext(t.Context(), "../../../cmd/netctl/ui/web/build", "run", "tour")
	tour.Env = append(os.Environ(), "NETCTL="+labtest.Program(t, "netctl"), "DOCKER_HOST=unix://"+h1.Socket,
		"H1="+h1.Address.String(), "PICTURES="+filepath.Join(labtest.Cache(t), "page"))
	out, err := tour.CombinedOutput()
	if t.Logf("%s", out); err != nil {
		t.Error(err)
	}
}
