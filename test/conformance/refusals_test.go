//go:build lab

package conformance

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// The objects that refused commands name.
const (
	flagNetwork   = "flags-net"
	flagContainer = "flags-box"
)

// around has what a command needs before and behind the flag that is tried.
var around = map[string]struct{ before, behind []string }{
	"run":    {[]string{"--network", flagNetwork}, []string{"shoal/whoami"}},
	"update": {nil, []string{flagContainer}},
	"rm":     {nil, []string{flagContainer}},
	"commit": {nil, []string{flagContainer}},
	"build":  {nil, []string{"."}},
	"pull":   {nil, []string{"shoal/whoami"}},
	"import": {nil, []string{"-"}},
	"rmi":    {nil, []string{"shoal/whoami"}},
	"search": {nil, []string{"whoami"}},
	// The CLI does not send --log-opt without --log-driver.
	"service create":     {[]string{"--detach", "--log-driver", "json-file"}, []string{"shoal/whoami"}},
	"secret create":      {nil, []string{"flags-secret"}},
	"network create":     {[]string{"--driver", "overlay"}, []string{"flags-new"}},
	"network connect":    {nil, []string{flagNetwork, flagContainer}},
	"network disconnect": {nil, []string{flagNetwork, flagContainer}},
	"volume create":      {nil, []string{"flags-volume"}},
	"plugin create":      {nil, []string{"flags-plugin", "."}},
	"plugin push":        {nil, []string{"flags-plugin"}},
}

// attempt returns the arguments of docker that try an example. The page names the command that has the flag first.
func (r flagRow) attempt(e example, commands map[string][]string) []string {
	command := r.commands[slices.IndexFunc(r.commands, func(c string) bool {
		return !strings.HasPrefix(e.flag, "--") || slices.Contains(commands[c], e.flag)
	})]
	args, with := strings.Fields(command), around[command]
	if !strings.HasPrefix(e.flag, "--") { // it is no flag, but what the command is about
		return append(args, e.flag)
	}
	if len(with.before) == 0 || with.before[0] != e.flag {
		args = append(args, with.before...)
	}
	if e.value != "" {
		e.flag += "=" + e.value
	}
	return slices.Concat(args, []string{e.flag}, with.behind)
}

// TestRefusals gives every flag and command that the page calls refused to a daemon, which answers with the page's
// words.
func TestRefusals(t *testing.T) {
	t.Parallel()
	cli := newestCLI(t)
	rows, commands := flagRows(t), flagsOf(t, cli)
	l := labtest.Up(t, lab.Config{Hosts: 1, Dir: "/run/shoal-refusals", Prefix: "sref", Subnet: "10.94.0.0/24"},
		"whoami.tar")
	dir := buildContext(t)
	docker := func(args ...string) (string, error) {
		ctx, cancel := context.WithTimeout(t.Context(), labtest.Within(20*time.Second))
		defer cancel()
		cmd := exec.CommandContext(ctx, filepath.Join(cli.dir, "docker"), args...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+l.Hosts()[0].Socket, "DOCKER_CONFIG="+dir)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	for _, args := range [][]string{
		{"network", "create", "--driver", "overlay", "--attachable", flagNetwork},
		{"create", "--name", flagContainer, "--network", flagNetwork, "shoal/whoami"},
	} {
		if out, err := docker(args...); err != nil {
			t.Fatalf("docker %q: %v: %s", args, err, out)
		}
	}
	for _, r := range rows {
		if r.class != "refused" {
			continue
		}
		tries := r.flags
		if r.all {
			tries = []example{{}}
		}
		for _, e := range tries {
			args := r.attempt(e, commands)
			if r.all {
				args = append(strings.Fields(r.commands[0]), around[r.commands[0]].behind...)
			}
			t.Run(strings.Join(args, " "), func(t *testing.T) {
				t.Parallel()
				if out, err := docker(args...); err == nil || !says(out, r.words) {
					t.Errorf("%v: %s\nthe page says: %s", err, out, r.words)
				}
			})
		}
	}
}

// says reports whether a text has the words of the page, in which an ellipsis stands for any name.
func says(text, words string) bool {
	words = strings.ReplaceAll(words, "linux/amd64", "linux/"+runtime.GOARCH)
	for _, part := range strings.Split(words, "…") {
		_, rest, found := strings.Cut(text, part)
		if !found {
			return false
		}
		text = rest
	}
	return true
}

// buildContext returns a directory with what docker build and docker plugin create read before they ask the daemon.
func buildContext(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string]string{"Dockerfile": "FROM scratch\n", "config.json": "{}"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Mkdir(filepath.Join(dir, "rootfs"), 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}
