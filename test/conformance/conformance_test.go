//go:build lab

package conformance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// TestScripts runs every script with every docker CLI that is there. Scripts in
// testdata/together have names and ports of their own and run side by side; those
// in testdata/alone change nodes or count what is there, so each has the lab for
// itself.
func TestScripts(t *testing.T) {
	t.Parallel()
	clis := clients(t)
	l := labtest.Up(t, lab.Config{Dir: "/run/shoal-conf", Prefix: "sconf", Subnet: "10.79.0.0/24"}, "whoami.tar",
		"whoami-v2.tar")
	registries := map[string]string{"REGISTRY": openRegistry(t, l), "PRIVATE": privateRegistry(t, l)}
	for i, c := range clis {
		t.Run(c.version, func(t *testing.T) {
			p := params(l, c, registries)
			p.Condition = func(name string) (bool, error) { return condition(name, i == 0, c) }
			t.Run("together", func(t *testing.T) {
				p.Dir = filepath.Join("testdata", "together")
				testscript.Run(t, p)
			})
			t.Run("alone", func(t *testing.T) {
				if i > 0 {
					return // these are about nodes, and take their time; what differs between CLIs is in the others
				}
				p.Dir = filepath.Join("testdata", "alone")
				testscript.RunT(labtest.OneByOne{T: t}, p)
			})
			t.Run("left", func(t *testing.T) { nothingLeft(t, l) })
		})
	}
}

// client is one docker CLI.
type client struct{ version, dir string }

// clients finds the docker of PATH and those that test/tools/setup/packages has made: Debian's, and the newest.
func clients(t *testing.T) []client {
	t.Helper()
	var found []client
	if path, err := exec.LookPath("docker"); err == nil {
		found = append(found, client{dir: filepath.Dir(path)})
	}
	cache := filepath.Join(labtest.Cache(t), "docker")
	for _, version := range []string{"29", "20.10"} {
		if _, err := os.Stat(filepath.Join(cache, version, "docker")); err == nil {
			found = append(found, client{dir: filepath.Join(cache, version)})
		}
	}
	if len(found) == 0 {
		need.Feature(t, "docker-cli", errors.New("no docker in PATH and none below "+cache))
	}
	for i := range found {
		out, err := exec.Command(
			filepath.Join(found[i].dir, "docker"), "version", "--format", "{{.Client.Version}}").Output()
		// Without a daemon the client prints its version and fails.
		if found[i].version = strings.TrimSpace(string(out)); found[i].version == "" {
			t.Fatalf("docker in %s does not know its version: %v", found[i].dir, err)
		}
	}
	return found
}

// params are what scripts find: the CLI as docker, the hosts' addresses as H1 to
// H3, the API of h1 as DOCKER_HOST, the built programs as BIN, and commands.
func params(l *lab.Lab, c client, registries map[string]string) testscript.Params {
	s := scripts{lab: l}
	return testscript.Params{
		RequireUniqueNames: true,
		Setup: func(env *testscript.Env) error {
			for _, h := range l.Hosts() {
				env.Setenv(strings.ToUpper(h.Name), h.Address.String())
			}
			for name, address := range registries {
				env.Setenv(name, address)
			}
			for name, value := range map[string]string{
				"DOCKER_HOST": "unix://" + l.Hosts()[0].Socket, "DOCKER_CONFIG": env.WorkDir, "CLI": c.version,
				"PATH": c.dir + ":" + env.Getenv("PATH"),
				"BIN":  filepath.Dir(labtest.Program(env.T().(testing.TB), "whoami")),
			} {
				env.Setenv(name, value)
			}
			return nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"docker": s.docker, "on": s.on, "eventually": s.eventually, "curlcount": s.curlcount, "netctl": s.netctl,
			"authority": s.authority, "shoald": s.shoald, "settings": s.settings, "nowhere": s.nowhere,
			"boximage": boximage, "volumeplugin": volumeplugin, "pluginimage": s.pluginimage,
			"everywhere": s.everywhere, "csidriver": s.csidriver, "leader": s.leader, "power": s.power,
			"receiver": receiver,
		},
	}
}

// condition evaluates what scripts write in brackets before a command.
func condition(name string, first bool, c client) (bool, error) {
	switch name {
	case "first-cli": // the hosts keep the images of the scripts that ran before
		return first, nil
	case "pins-updates": // 29 has forgotten to ask for the digest of an update's image, and networks' names
		return !strings.HasPrefix(c.version, "29."), nil
	case "jobs-in-stacks", "shows-not-found": // 20.10 has words of its own for what the daemon does not find
		return !strings.HasPrefix(c.version, "20."), nil
	}
	return false, fmt.Errorf("unknown condition %q", name)
}

// nothingLeft checks that scripts removed what they made, and removes what a
// failed one left, so that the next CLI starts with the lab that the first had.
func nothingLeft(t *testing.T, l *lab.Lab) {
	h := l.Hosts()[0]
	type object struct{ ID, Name string }
	made := func(path string) (left []object, err error) {
		err = h.Call(t.Context(), http.MethodGet, path, nil, &left)
		return slices.DeleteFunc(left, func(o object) bool { return o.Name == "ingress" }), err
	}
	for kind, list := range map[string]string{"/services/": "/services",
		"/networks/": "/networks?" + url.Values{"filters": {`{"driver":{"overlay":true}}`}}.Encode(),
		"/secrets/":  "/secrets", "/configs/": "/configs"} {
		left, err := made(list)
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range left {
			t.Errorf("scripts left %+v", o)
			labtest.Eventually(t, 30*time.Second, "remove it", func() error {
				return h.Call(t.Context(), http.MethodDelete, kind+o.ID, nil, nil)
			})
		}
	}
	labtest.Eventually(t, 30*time.Second, "no task is left", func() error {
		left, err := made("/tasks")
		if err == nil && len(left) > 0 {
			err = fmt.Errorf("%d tasks are left", len(left))
		}
		return err
	})
}

// fetch is one request on a connection of its own.
func fetch(ctx context.Context, url string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, labtest.Within(5*time.Second))
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	answer, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(request)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	raw, err := io.ReadAll(answer.Body)
	return string(raw), err
}
