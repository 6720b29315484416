package engineapi

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"shoal/test/framework/need"
	"shoal/test/framework/stall"
)

// docker runs the stock client against the node and returns what it printed.
func (h *host) docker(args ...string) (string, error) {
	ctx, cancel := stall.WithTimeout(h.t.Context(), 20*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, "docker", args...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=tcp"+strings.TrimPrefix(h.url, "http"), "DOCKER_CONFIG="+h.dir)
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// If a route is missing, the Docker client prints an error and not an empty table. Routes that it only calls on the
// way to another one do not stop it.
func TestDockerCLIOfAbsentRoutes(t *testing.T) {
	_, err := exec.LookPath("docker")
	need.Feature(t, "docker-cli", err)
	h := newHost(t)
	h.container("c1", "box", nil)
	file := h.dir + "/file"
	for _, tar := range []string{file, h.dir + "/Dockerfile"} {
		if err := os.WriteFile(tar, []byte("FROM scratch\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for command, want := range map[string]string{
		"build " + h.dir: "docker build is not supported without shoal-build",
		"search web":     "docker search is not supported by this version",
		"plugin push p":  "docker plugin push is not supported by this version",
		"plugin rm p":    `plugin "p" not found`,
		"plugin install --grant-all-permissions p": "pull access denied for p",
		"pull nope:1": "pull access denied for nope, repository does not exist or may " +
			"require 'docker login'",
		"inspect nothing": "No such object: nothing",
	} {
		out, err := h.docker(strings.Fields(command)...)
		if err == nil || !strings.Contains(out, want) {
			t.Errorf("docker %s: %v\n%s\nwant %s", command, err, out, want)
		}
	}
	for _, command := range []string{
		"version", "info", "ps", "volume ls", "plugin ls", "inspect box", "port box", "image ls",
		"builder prune -f"} {
		if out, err := h.docker(strings.Fields(command)...); err != nil {
			t.Errorf("docker %s: %v\n%s", command, err, out)
		}
	}
}
