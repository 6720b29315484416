package stackfile

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"shoal/cmd/netctl/client"
)

func putFiles(t *testing.T, from Source, files map[string]string) {
	t.Helper()
	for name, text := range files {
		name = filepath.Join(filepath.Dir(from.Files[0]), name)
		if err := cmp.Or(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
}

// replies contains what a user can reply. The empty reply stands for a script.
var replies = []string{"", "yes", "no"}

type dialog struct {
	questions, notes string
	err              error
}

// mentions reports whether the user was asked about a text, or warned in a script.
func (d dialog) mentions(reply, text string) bool {
	for line := range strings.Lines(d.notes) {
		if reply == "" && strings.HasPrefix(line, "warning") && strings.Contains(line, text) {
			return true
		}
	}
	return strings.Contains(d.questions, text)
}

func deployWithReply(t *testing.T, from Source, m *managers, reply string, allowed ...string) (d dialog) {
	t.Helper()
	s, err := Load(t.Context(), from)
	if err != nil {
		t.Fatal(err)
	}
	s.AllowedUploads = allowed
	if reply != "" {
		s.Ask = func(question string) bool {
			d.questions += question
			return reply == "yes"
		}
	}
	d.err = s.PlanMounts(t.Context(), m, client.Client{Transport: &pathDaemon{}},
		func([]string) error { return errors.New("outside the project") })
	if d.err == nil {
		m.deploy(t, s, ResolveNever)
	}
	d.notes = strings.Join(s.Notes, "\n")
	return d
}

func mounting(volumes string) map[string]string {
	return map[string]string{"compose.yaml": "services: {a: {image: x, volumes: [" + volumes + "]}}"}
}

// A directory that no service can write is never data, and ignored files become neither kind silently. An earlier
// read-only deployment without files does not affect the result.
func TestDirectoryDecisions(t *testing.T) {
	from, count := checkoutWith(t, ""), 0
	for _, parent := range []string{"./site", "./db"} {
		for _, file := range []string{"", ".gitkeep", "index.html"} {
			for _, option := range []string{"", ":ro"} {
				for i := range 2 * len(replies) {
					count++
					m, dir, reply := newManagers(), fmt.Sprint(parent, "/", count), replies[i/2]
					if i%2 == 1 {
						putFiles(t, from, mounting(dir+":/d:ro"))
						deployWithReply(t, from, m, reply)
					}
					putFiles(t, from, mounting(dir+":/d"+option))
					if file != "" {
						putFiles(t, from, map[string]string{dir + "/" + file: ""})
					}
					unclear := parent == "./db" && file == "index.html" && option == ""
					data := option == "" && file != "index.html" || unclear && reply != "yes"
					d := deployWithReply(t, from, m, reply)
					spec := string(m.services["shop_a"])
					if d.err != nil || strings.Contains(spec, "shop_dir-") != data ||
						d.mentions(reply, dir) != unclear {
						t.Errorf("%s%s with %q, case %d: %+v", dir, option, file, i, d)
					}
					d = deployWithReply(t, from, m, "yes")
					if d.err != nil || d.questions != "" || string(m.services["shop_a"]) != spec {
						t.Errorf("%s%s with %q, case %d, unchanged: %+v", dir, option, file, i, d)
					}
				}
			}
		}
	}
}

func TestMissingDirectoryReplacesNoUpload(t *testing.T) {
	const keys = "volumes: ['./dist:/d:ro', '../absent:/e:ro']"
	m := newManagers()
	for step, files := range [][]string{nil, {"dist/index.html"}, nil} {
		if d := deployWithReply(t, checkoutWith(t, keys, files...), m, ""); (d.err != nil) != (step == 2) {
			t.Errorf("step %d: %+v", step, d)
		}
	}
}

func TestMissingDirectoryEqualsEmptyDirectory(t *testing.T) {
	from, versions := checkoutWith(t, "volumes: ['./new:/d:ro']"), map[string]bool{}
	for range 2 {
		s, _ := plannedMounts(t, from, newManagers(), &pathDaemon{})
		for _, a := range s.archives {
			versions[string(a.data)] = true
		}
		if err := os.MkdirAll(filepath.Join(s.projectDir, "new"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if len(versions) != 1 {
		t.Errorf("the upload has %d versions", len(versions))
	}
}

// Release 6 stored empty read-only directories in volumes, which users may have filled.
func TestReadOnlyVolumeIsReplacedOnlyOnRequest(t *testing.T) {
	for _, files := range [][]string{nil, {"conf.d/a"}} {
		for _, reply := range replies {
			m := newManagers()
			deployWithReply(t, checkoutWith(t,
				"volumes: [{type: bind, source: ./conf.d, target: /d, read_only: true, x-shoal-mount: data}]"), m, "")
			before := string(m.services["shop_a"])
			d := deployWithReply(t, checkoutWith(t, "volumes: ['./conf.d:/d:ro']", files...), m, reply)
			if d.err != nil || d.mentions(reply, "shop_dir-conf") != (files != nil) ||
				(string(m.services["shop_a"]) != before) != (files != nil && reply == "yes") {
				t.Errorf("%v, reply %q: %+v", files, reply, d)
			}
		}
	}
}

// An ignored file reaches the cluster silently only if the user has named it.
func TestIgnoredUploadsAreAnnounced(t *testing.T) {
	for _, file := range []string{".env.local", "css/my ä.local", "cache.local/deep/key"} {
		from := checkoutWith(t, "", "site/"+file)
		dir := filepath.Dir(from.Files[0])
		putFiles(t, from, map[string]string{".gitignore": "*.local", ".dockerignore": "**/*.local"})
		check := func(volumes, reply string, want bool, allowed ...string) {
			t.Helper()
			putFiles(t, from, mounting(volumes))
			d := deployWithReply(t, from, newManagers(), reply, allowed...)
			if d.mentions(reply, file) != want || (d.err != nil) != (want && reply == "no") {
				t.Errorf("%s in %s, reply %q: %+v", file, volumes, reply, d)
			}
		}
		for volumes, want := range map[string]bool{".:/app": true, "./site:/d:ro": true, "./sub:/d": false,
			".:/app, /app/site": false, ".:/app, ./site/" + file + ":/f:ro": false} {
			for _, reply := range replies {
				check(volumes, reply, want)
			}
		}
		check(".:/app", "no", false, filepath.Join(dir, "site"))
		if err := exec.Command("git", "-C", dir, "add", "--force", ".").Run(); err != nil {
			t.Fatal(err)
		}
		check(".:/app", "no", false)
		if err := os.RemoveAll(filepath.Join(dir, ".git")); err != nil {
			t.Fatal(err)
		}
		check("./site:/d", "", true)
		check("./site:/d", "no", false)
	}
}

func TestIgnoredOverrideFileIsAnnounced(t *testing.T) {
	const override = "compose.override.yaml"
	base := checkoutWith(t, "")
	t.Chdir(filepath.Dir(base.Files[0]))
	for _, pattern := range []string{override, "other", "*"} {
		putFiles(t, base, map[string]string{".gitignore": pattern, override: "services: {a: {ports: ['6379:6379']}}"})
		for i := range 4 * len(replies) {
			from := Source{Name: "shop", Project: i&1 == 0, Files: []string{"compose.yaml", override}}
			found, reply := i&2 == 0, replies[i/4]
			if found {
				if err := from.FindFiles(); err != nil {
					t.Fatal(err)
				}
			}
			d, want := deployWithReply(t, from, newManagers(), reply), found && pattern == override
			if d.mentions(reply, "a.ports") != want || (d.err != nil) != (want && reply == "no") {
				t.Errorf("%s is ignored, case %d: %+v", pattern, i, d)
			}
		}
	}
}
