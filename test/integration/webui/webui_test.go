//go:build lab

package webui

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// up starts a lab with the images busybox, shoal/whoami and shoal/whoami:v2 on its first host.
func up(t *testing.T, cfg lab.Config) *lab.Lab {
	t.Helper()
	for _, program := range []string{"chromium", "npm"} {
		_, err := exec.LookPath(program)
		need.Feature(t, "browser", err)
	}
	var shell dockerspec.DockerOCIImageConfig
	shell.Env, shell.Cmd = []string{"PATH=/bin"}, []string{"sh"}
	cfg.Images = []string{labtest.Busybox(t, "busybox:latest", shell)}
	return labtest.Up(t, cfg, "whoami.tar", "whoami-v2.tar")
}

// browse runs a program from cmd/netctl/ui/web/test against the first host of a lab.
func browse(t *testing.T, l *lab.Lab, dir string, args ...string) {
	t.Helper()
	h1 := l.Hosts()[0]
	cmd := exec.CommandContext(t.Context(), "../../../cmd/netctl/ui/web/build", append([]string{"run"}, args...)...)
	cmd.Env = append(os.Environ(), "NETCTL="+labtest.Program(t, "netctl"), "DOCKER_HOST=unix://"+h1.Socket,
		"H1="+h1.Address.String(), "OUTSIDE="+l.Outside().String(), "LAB="+dir,
		"LABCTL="+labtest.Program(t, "labctl"))
	out, err := cmd.CombinedOutput()
	if t.Logf("%s", out); err != nil {
		t.Error(err)
	}
}

// TestTour deploys, diagnoses and repairs an application.
func TestTour(t *testing.T) {
	cfg := lab.Config{Dir: "/run/shoal-page", Prefix: "spag", Subnet: "10.97.0.0/24"}
	browse(t, up(t, cfg), cfg.Dir, "tour")
}

// TestRoles tests each area of the web UI as an admin and as a deployer. SHOAL_UI_AREAS selects areas by name.
func TestRoles(t *testing.T) {
	_, err := exec.LookPath("docker-registry")
	need.Feature(t, "docker-registry", err)
	cfg := lab.Config{Hosts: 4, RemoteAPI: true, Dir: "/run/shoal-roles", Prefix: "srol", Subnet: "10.97.10.0/24"}
	browse(t, up(t, cfg), cfg.Dir, append([]string{"roles"}, strings.Fields(os.Getenv("SHOAL_UI_AREAS"))...)...)
}
