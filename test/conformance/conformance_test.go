//go:build lab

package conformance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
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

// TestScripts runs the scripts of testdata/together with each docker CLI. Each script uses its own names and ports, so
// the scripts run concurrently. That includes the name of an image that docker run fetches from h1, because its pull
// fails if the image arrives between two of the CLI's requests.
func TestScripts(t *testing.T) {
	t.Parallel()
	clis := clients(t)
	l := labtest.Up(t, lab.Config{Dir: "/run/shoal-conf", Prefix: "sconf", Subnet: "10.79.0.0/24"}, "whoami.tar",
		"whoami-v2.tar")
	registries := startRegistries(t, l)
	for i, c := range clis {
		passed := t.Run(c.name, func(t *testing.T) {
			p := params(l, c, registries)
			p.Condition = func(name string) (bool, error) { return condition(name, i == 0, c) }
			p.Dir = filepath.Join("testdata", "together")
			if t.Run("together", func(t *testing.T) { testscript.Run(t, p) }) {
				nothingLeft(t, l)
			}
		})
		if !passed && i+1 < len(clis) {
			labtest.Reset(t, l)
			startRegistries(t, l)
		}
	}
}

// TestNodeScripts runs the scripts of testdata/alone one after the other. They change nodes or count objects, so each
// script needs the whole lab. They do not depend on the version of the CLI.
func TestNodeScripts(t *testing.T) {
	t.Parallel()
	cli := clients(t)[0]
	l := labtest.Up(t, lab.Config{Dir: "/run/shoal-nodes", Prefix: "snod", Subnet: "10.79.1.0/24"}, "whoami.tar",
		"whoami-v2.tar")
	p := params(l, cli, map[string]string{"REGISTRY": openRegistry(t, l), "LAB": filepath.Dir(l.Hosts()[0].Dir)})
	p.Dir = filepath.Join("testdata", "alone")
	runInOrder(t, l, p, func() { openRegistry(t, l) })
	nothingLeft(t, l)
}

// runInOrder runs scripts one after the other. After a failed script it re-creates the lab and calls prepare, so that
// the failure cannot affect later scripts.
func runInOrder(t *testing.T, l *lab.Lab, p testscript.Params, prepare func()) {
	testscript.RunT(labtest.OneByOne{T: t, AfterFailure: func() {
		labtest.Reset(t, l)
		prepare()
	}}, p)
}

// startRegistries starts the open and the private registry, and returns the variables with their addresses.
func startRegistries(t *testing.T, l *lab.Lab) map[string]string {
	return map[string]string{"REGISTRY": openRegistry(t, l), "PRIVATE": privateRegistry(t, l)}
}

// client is one docker CLI. Its name is the name of its subtest.
type client struct{ name, version, dir string }

// clients returns the docker CLIs that exist: the newest and Debian's, which test/tools/setup/packages provides, and
// the CLI in PATH.
func clients(t *testing.T) []client {
	t.Helper()
	cache := filepath.Join(labtest.Cache(t), "docker")
	var found []client
	for _, c := range []struct{ name, program string }{
		{"newest", filepath.Join(cache, "29", "docker")},
		{"debian", filepath.Join(cache, "20.10", "docker")},
		{"installed", "docker"},
	} {
		path, err := exec.LookPath(c.program)
		if err != nil {
			continue
		}
		// Without a daemon the client prints its version and fails.
		out, err := exec.Command(path, "version", "--format", "{{.Client.Version}}").Output()
		version := strings.TrimSpace(string(out))
		if version == "" {
			t.Fatalf("%s does not print its version: %v", path, err)
		}
		found = append(found, client{name: c.name, version: version, dir: filepath.Dir(path)})
	}
	if len(found) == 0 {
		need.Feature(t, "docker-cli", errors.New("no docker in PATH and none below "+cache))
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

// nothingLeft checks that the scripts removed the objects that they created.
func nothingLeft(t *testing.T, l *lab.Lab) {
	h := l.Hosts()[0]
	type object struct{ ID, Name string }
	made := func(path string) (left []object, err error) {
		err = h.Call(t.Context(), http.MethodGet, path, nil, &left)
		return slices.DeleteFunc(left, func(o object) bool { return o.Name == "ingress" }), err
	}
	overlays := "/networks?" + url.Values{"filters": {`{"driver":{"overlay":true}}`}}.Encode()
	for _, list := range []string{"/services", overlays, "/secrets", "/configs"} {
		left, err := made(list)
		if err != nil {
			t.Fatal(err)
		}
		if len(left) > 0 {
			t.Fatalf("the scripts left %+v in %s", left, list)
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
