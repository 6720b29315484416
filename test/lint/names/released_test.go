package names

import (
	"flag"
	"go/constant"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/test/framework/labtest"
)

var writeReleased = flag.Bool("write-released", false, "record the names of the newest release in testdata")

// releasedFile lists the names that releases offered to scripts and programs. Each line has a kind and a name. The kind
// "release" lists the releases whose names were recorded. JSON fields are in namesFile.
const releasedFile = "testdata/released.txt"

// TestReleasedStays: what a released version offered is offered by each later one.
func TestReleasedStays(t *testing.T) {
	raw, err := os.ReadFile(releasedFile)
	if err != nil {
		t.Fatal(err)
	}
	released := strings.Split(strings.TrimSpace(string(raw)), "\n")
	now := slices.Concat(flags(t, "netctl"), flags(t, "shoald"), labels(t), servedRoutes(),
		rows(t, "metric", "../../../docs/reference/metrics.md", "(?m)^\\| `(shoal_[a-z_]+)` \\| ([a-z]+) \\|"),
		rows(t, "file", "../../../docs/internals/state-on-disk.md", "(?m)^\\| `([^`]+)` \\| (truth|cache|output) \\|"))
	slices.Sort(now)
	newest := "release " + labtest.Releases[len(labtest.Releases)-1].Commit
	if *writeReleased {
		all := slices.Concat(released, now, []string{newest})
		slices.Sort(all)
		released = slices.DeleteFunc(slices.Compact(all), func(line string) bool { return line == "" })
		if err := os.WriteFile(releasedFile, []byte(strings.Join(released, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Contains(released, newest) {
		t.Errorf("the names of %s are not recorded: run go test ./test/lint/names -write-released", newest)
	}
	for _, line := range released {
		if _, found := slices.BinarySearch(now, line); !found && !strings.HasPrefix(line, "release ") {
			t.Errorf("%s: a released version offered it, and this one does not", line)
		}
	}
}

// servedRoutes lists the routes of the API. A test in node/daemon checks that each of them has a handler.
func servedRoutes() (out []string) {
	for _, route := range routes.All() {
		if !slices.Contains(wire.UnsupportedRoutes(), route.String()) {
			out = append(out, "route "+route.String())
		}
	}
	return out
}

// flags lists the flags of a program and of its commands, as its manual pages have them.
func flags(t *testing.T, program string) (out []string) {
	t.Helper()
	dir := t.TempDir()
	if text, err := exec.Command("go", "run", "../../../cmd/"+program, "man", dir).CombinedOutput(); err != nil {
		t.Fatalf("manual pages of %s: %v\n%s", program, err, text)
	}
	pages, err := filepath.Glob(filepath.Join(dir, program+"*"))
	if err != nil || len(pages) < 3 {
		t.Fatalf("%s has %d manual pages: %v", program, len(pages), err)
	}
	for _, page := range pages {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		name := strings.TrimSuffix(filepath.Base(page), filepath.Ext(page))
		out = append(out, "command "+name)
		for _, found := range regexp.MustCompile(`(?m)^(?:\\fB(-.)\\fP, )?\\fB(--[a-z0-9-]+)\\fP`).
			FindAllStringSubmatch(string(text), -1) {
			out = append(out, strings.Join(strings.Fields("flag "+name+" "+found[2]+" "+found[1]), " "))
		}
	}
	return out
}

// labels lists the labels that Shoal gives a meaning to.
func labels(t *testing.T) (out []string) {
	t.Helper()
	m, err := loadModule()
	if err != nil {
		t.Fatal(err)
	}
	for _, object := range m.Info.Defs {
		c, ok := object.(*types.Const)
		if !ok || !strings.HasPrefix(c.Pkg().Path(), "shoal/control/api") || c.Val().Kind() != constant.String {
			continue
		}
		if value := constant.StringVal(c.Val()); strings.HasPrefix(value, "shoal.") && value != "shoal." {
			out = append(out, "label "+value)
		}
	}
	return out
}

// rows lists the rows of a table in a page of the manual, of which other tests say that it is true.
func rows(t *testing.T, kind, page, row string) (out []string) {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, found := range regexp.MustCompile(row).FindAllStringSubmatch(string(text), -1) {
		out = append(out, kind+" "+strings.Join(found[1:], " "))
	}
	if len(out) < 10 {
		t.Fatalf("%s has %d rows", page, len(out))
	}
	return out
}
