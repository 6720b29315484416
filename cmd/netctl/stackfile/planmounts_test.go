package stackfile

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"

	"shoal/cmd/netctl/client"
	"shoal/control/api"
)

// pathDaemon is a cluster of one node, whose paths are identified by their last element.
type pathDaemon struct {
	paths            map[string]api.PathState
	failure, volume  string
	status, requests int
}

func (d *pathDaemon) RoundTrip(r *http.Request) (*http.Response, error) {
	d.requests++
	var response any = []api.VolumeCopy{{Name: d.volume}}
	if r.Method == http.MethodPost {
		var paths []string
		if err := json.NewDecoder(r.Body).Decode(&paths); err != nil {
			return nil, err
		}
		n := api.NodePaths{Hostname: "h1", Error: d.failure, Paths: map[string]api.PathState{}}
		for _, name := range paths {
			n.Paths[name] = d.paths[filepath.Base(name)]
		}
		response = []api.NodePaths{n}
	}
	w := httptest.NewRecorder()
	w.WriteHeader(cmp.Or(d.status, http.StatusOK))
	err := json.NewEncoder(w).Encode(response)
	return w.Result(), err
}

// checkoutWith creates a git work tree with a service "a" that has these keys.
func checkoutWith(t *testing.T, keys string, extra ...string) Source {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "project")
	all := map[string]string{"compose.yaml": "services:\n  a: {image: x, " + keys + "}\n", ".gitignore": "/db/*\n",
		"db/rows/1": "", "site/css/a.css": "", "app.conf": "", "logs/.gitkeep": "", "../private": "",
		"sub/base.yaml": "services: {b: {image: x, volumes: ['./state:/s']}}",
		"include.yaml":  "include: [sub/base.yaml]"}
	for _, name := range extra {
		all[name] = ""
	}
	for name, text := range all {
		name = filepath.Join(dir, name)
		if err := cmp.Or(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	if err := cmp.Or(os.Symlink("..", filepath.Join(dir, "up")), exec.Command("git", "init", dir).Run()); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PWD", dir)
	return Source{Name: "shop", Project: true, Files: []string{filepath.Join(dir, "compose.yaml")}}
}

// plannedMounts returns the stack, and its mounts and notes or the error as text.
func plannedMounts(t *testing.T, from Source, m *managers, d *pathDaemon) (*Stack, string) {
	t.Helper()
	s, err := Load(t.Context(), from)
	if err == nil {
		err = s.PlanMounts(t.Context(), m, client.Client{Transport: d},
			func(outside []string) error { return fmt.Errorf("confirm %s", filepath.Base(outside[0])) })
	}
	if err != nil {
		return nil, err.Error()
	}
	specs, err := s.serviceSpecs(t.Context(), m)
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Join(s.Notes, "\n") + "\n"
	for _, key := range sorted(specs) {
		for _, v := range specs[key].TaskTemplate.ContainerSpec.Mounts {
			text += fmt.Sprintf("%s=%s[%s] ", v.Target, v.Source,
				cmp.Or(v.VolumeOptions, &mount.VolumeOptions{}).Subpath)
		}
	}
	for _, a := range s.archives {
		text += fmt.Sprint("without", a.Exclude)
	}
	return s, text
}

func TestRelativeSources(t *testing.T) {
	has := func(name string, empty bool) pathDaemon {
		return pathDaemon{paths: map[string]api.PathState{name: {Exists: true, Empty: empty}}}
	}
	for _, c := range []struct {
		volumes, want string
		daemon        pathDaemon
	}{
		{volumes: "./new/conf:/d, ./logs:/l", want: "/d=shop_dir-new.conf[] /l=shop_dir-logs[]"},
		{volumes: "./my conf.d:/d", want: "/d=shop_dir-my-conf-d-3e9dd2d9[]"},
		{volumes: "$PWD/new:/d, ../project/new/:/e", want: "/d=shop_dir-new[] /e=shop_dir-new[]"},
		{volumes: "./db:/d", want: "volume import shop_dir-db"},
		{volumes: "./db:/d:ro", want: "./db (files): uploaded\n"},
		{volumes: "./db/rows:/d, ./db:/e:ro", want: "/d=shop_dir-db[rows] /e=shop_dir-db[]"},
		{volumes: "./site:/d, ./site/css:/e:ro", want: "/d=shop_files-site[] /e=shop_files-site[css]"},
		{volumes: "./site:/d, ./site/new:/e", want: "/e=shop_files-site[new] without[new]"},
		{volumes: "./site:/d, /d/css", want: "without[css]"},
		{volumes: "./new.conf:/d", want: "./new.conf does not exist"},
		{volumes: "../private:/d", want: "confirm private"},
		{volumes: "./up/private:/d", want: "confirm private"},
		{volumes: "/srv/new:/d", want: "/d=/srv/new[]"},
		{volumes: "{type: bind, source: ./site, target: /d, x-shoal-mount: data}", want: "/d=shop_dir-site[]"},
		{volumes: "{type: bind, source: ./site, target: /d, x-shoal-mount: dat}", want: "must be host, data or files"},
		{"./site:/d, ./site/new:/e", "./site/new (host)", has("site", false)},
		{"./app.conf:/d", "./app.conf (files)", has("app.conf", true)},
		{"./site:/d", "/d=shop_dir-site[]", pathDaemon{volume: "shop_dir-site"}},
		{"./new/part:/d", "/d=shop_dir-new[part]", pathDaemon{volume: "shop_dir-new"}},
		{"./new:/d", "does not exist on this machine", pathDaemon{volume: "shop_files-new"}},
		{"./new:/d", "could not be checked on h1 (down)", pathDaemon{failure: "down"}},
		{"./new:/d", "/d=shop_dir-new[]", pathDaemon{status: http.StatusForbidden}},
	} {
		_, got := plannedMounts(t, checkoutWith(t, "volumes: ["+c.volumes+"]"), newManagers(), &c.daemon)
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: want %q in:\n%s", c.volumes, c.want, got)
		}
	}
}

func TestRelativeSourcesOfOtherFiles(t *testing.T) {
	from := checkoutWith(t, "extends: {file: sub/base.yaml, service: b}")
	from.Files = append(from.Files, filepath.Join(filepath.Dir(from.Files[0]), "include.yaml"))
	_, got := plannedMounts(t, from, newManagers(), &pathDaemon{})
	if strings.Count(got, "=shop_dir-sub.state[]") != 2 {
		t.Error(got)
	}
}

func TestSecondCheckoutKeepsDecisions(t *testing.T) {
	const keys = "volumes: [./new:/d, ./site:/e]"
	m, second := newManagers(), &pathDaemon{}
	s, _ := plannedMounts(t, checkoutWith(t, keys), m,
		&pathDaemon{paths: map[string]api.PathState{"site": {Exists: true}}})
	m.deploy(t, s, ResolveNever)
	want := string(m.services["shop_a"])
	s, notes := plannedMounts(t, checkoutWith(t, keys, "new/file"), m, second)
	m.deploy(t, s, ResolveNever)
	if got := string(m.services["shop_a"]); got != want || second.requests > 0 || strings.Contains(notes, "warning") {
		t.Errorf("after %d requests:\n%s\nwant:\n%s\n%s", second.requests, got, want, notes)
	}
	file, _ := write(t, m)
	s, err := LoadPasted(t.Context(), "shop", file, nil, true)
	if err != nil {
		t.Fatal(err)
	}
	m.deploy(t, s, ResolveNever)
	if got := string(m.services["shop_a"]); got != want {
		t.Errorf("the exported file changed the service:\n%s\nwant:\n%s", got, want)
	}
}

func TestAnonymousVolumeOfProjectHasNoWarning(t *testing.T) {
	s, got := plannedMounts(t, checkoutWith(t, "volumes: [/d]"), newManagers(), &pathDaemon{})
	if s == nil || strings.Contains(got, "warning") {
		t.Error(got)
	}
}

func TestLabelAloneGrantsNoBindMount(t *testing.T) {
	m := newManagers()
	s, _ := plannedMounts(t, checkoutWith(t,
		`deploy: {labels: {shoal.project.mounts: '{"new":{"Kind":"host","Source":"/srv"}}'}}`), m, &pathDaemon{})
	m.deploy(t, s, ResolveNever)
	_, got := plannedMounts(t, checkoutWith(t, "volumes: [./new:/d]"), m, &pathDaemon{})
	if !strings.Contains(got, "/d=shop_dir-new[]") {
		t.Error(got)
	}
}

func TestMountWarningsOutsideProjectMode(t *testing.T) {
	const socket = "volumes: [/var/run/docker.sock:/s]"
	for keys, want := range map[string]string{
		"volumes: [./app.conf:/d:ro]":           "exists on this machine",
		"volumes: [./new:/d:ro]":                "exists on no node",
		"volumes: [/srv/local:/d]":              "leaves the data in /srv/local behind",
		"volumes: [/d]":                         "anonymous volume",
		"labels: [traefik.enable=true]":         "deploy.labels",
		socket:                                  "own node",
		socket + ", command: --providers.swarm": "",
		"volumes: [/srv/nfs:/d, /proc:/p]":      "",
		"volumes: [/srv/local:/d], deploy: {placement: {constraints: [node.hostname==h1]}}": "",
	} {
		from := checkoutWith(t, keys)
		from.Project = false
		_, got := plannedMounts(t, from, newManagers(), &pathDaemon{paths: map[string]api.PathState{
			"local": {Exists: true}, "nfs": {Exists: true, Shared: true}}})
		if !strings.Contains(got, want) || strings.Contains(got, "warning:") != (want != "") {
			t.Errorf("%s: want %q in:\n%s", keys, want, got)
		}
		if s, got := plannedMounts(t, from, newManagers(), &pathDaemon{status: http.StatusNotFound}); s == nil {
			t.Errorf("%s with an older daemon: %s", keys, got)
		}
	}
}
