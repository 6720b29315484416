package lint

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

var (
	link    = regexp.MustCompile(`\]\(\s*([^)\s]+)\)`)
	heading = regexp.MustCompile(`(?m)^#+ (.+)$`)
	anchor  = regexp.MustCompile(`<a id="([^"]+)">`)
	// fenced matches a block of code, in which a # begins a comment and not a heading.
	fenced = regexp.MustCompile("(?ms)^```.*?^```$")
	// named matches a page that a comment or a message in the code names.
	named = regexp.MustCompile(`(?:^|[^a-z/])(docs/[A-Za-z0-9/-]+\.md)`)
)

// TestLinks checks that every link of every page leads to a file that exists and, with an anchor, to a heading of it,
// and that every page that the code names exists.
func TestLinks(t *testing.T) {
	pages := files(t, ".md")
	anchors := map[string]map[string]bool{}
	for path, text := range pages {
		anchors[path] = anchorsOf(text)
	}
	for path, text := range pages {
		for _, m := range link.FindAllStringSubmatch(fenced.ReplaceAllString(text, ""), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			file, place, _ := strings.Cut(m[1], "#")
			target := path
			if file != "" {
				target = filepath.Join(filepath.Dir(path), file)
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s links to %s, which does not exist", path, m[1])
			} else if place != "" && !anchors[target][place] {
				t.Errorf("%s links to %s, but the page has no such heading", path, m[1])
			}
		}
	}
	for path, text := range files(t, ".go") {
		for _, m := range named.FindAllStringSubmatch(text, -1) {
			if pages[filepath.Join(root, m[1])] == "" {
				t.Errorf("%s names %s, which does not exist", path, m[1])
			}
		}
	}
}

// anchorsOf returns what a link to a page may have behind its #: the page's headings as GitHub spells them, and anchors
// that the page sets itself.
func anchorsOf(page string) map[string]bool {
	found := map[string]bool{}
	for _, m := range anchor.FindAllStringSubmatch(page, -1) {
		found[m[1]] = true
	}
	for _, m := range heading.FindAllStringSubmatch(fenced.ReplaceAllString(page, ""), -1) {
		found[strings.Map(func(r rune) rune {
			switch {
			case r == ' ':
				return '-'
			case r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsDigit(r):
				return unicode.ToLower(r)
			}
			return -1
		}, m[1])] = true
	}
	return found
}

// TestPagesAreNarrow checks that no line of text has more than 160 characters.
// Table rows and code blocks are exempt.
func TestPagesAreNarrow(t *testing.T) {
	for page, text := range files(t, ".md") {
		for line := range strings.Lines(fenced.ReplaceAllString(text, "")) {
			if n := utf8.RuneCountInString(strings.TrimSuffix(line, "\n")); n > 160 && !strings.HasPrefix(line, "|") {
				t.Errorf("%s has a line of %d characters: %.60s...", page, n, line)
			}
		}
	}
}

// shown matches a package and tests of it, possibly with a subtest each.
var shown = regexp.MustCompile("`([a-z0-9/]+)`((?:,? Test[A-Za-z0-9]+(?:/[A-Za-z0-9]+)?)+)")

// TestPagesNameTestsThatAreThere checks that every test that a page names exists.
func TestPagesNameTestsThatAreThere(t *testing.T) {
	sources := map[string]string{}
	found := 0
	for page, text := range files(t, ".md") {
		for _, m := range shown.FindAllStringSubmatch(text, -1) {
			if sources[m[1]] == "" {
				sources[m[1]] = testsOf(t, filepath.Join(root, m[1]))
			}
			for _, name := range strings.Fields(m[2]) {
				found++
				test, part, _ := strings.Cut(strings.Trim(name, ","), "/")
				if !strings.Contains(sources[m[1]], "func "+test+"(") {
					t.Errorf("%s: package %s has no %s", page, m[1], test)
				} else if part != "" && !strings.Contains(sources[m[1]], `"`+part+`"`) {
					t.Errorf("%s: %s of package %s has no part %s", page, test, m[1], part)
				}
			}
		}
	}
	if found == 0 {
		t.Error("no page names a test: has the form changed?")
	}
}

// located matches a file or a directory of the code.
var located = regexp.MustCompile(
	"`((?:bench|cmd|control|dataplane|dns|examples|internal|node|overlay|packaging|test)/[a-z0-9_/-]+(?:\\.[a-z]+)?)`")

// TestPagesNameFilesThatAreThere checks that every file and directory of the code that a page names exists.
func TestPagesNameFilesThatAreThere(t *testing.T) {
	for page, text := range files(t, ".md") {
		for _, m := range located.FindAllStringSubmatch(text, -1) {
			if _, err := os.Stat(filepath.Join(root, m[1])); err != nil {
				t.Errorf("%s: there is no %s", page, m[1])
			}
		}
	}
}

// placed matches a name of the code and the file that has it, such as "`additions` in `control/api/additions.go`".
var placed = regexp.MustCompile("`(?:[a-z]+\\.)?([A-Za-z]+)`(?:\\s+in\\s+|\\s+\\()`([a-z]+/[a-z0-9_/]+\\.go)`")

// TestPagesNameCodeThatIsThere checks that a file has the name for which a page refers to it.
func TestPagesNameCodeThatIsThere(t *testing.T) {
	found := 0
	for page, text := range files(t, ".md") {
		for _, m := range placed.FindAllStringSubmatch(text, -1) {
			found++
			code, err := os.ReadFile(filepath.Join(root, m[2]))
			if err != nil || !regexp.MustCompile(`\b`+m[1]+`\b`).Match(code) {
				t.Errorf("%s: %s is not in %s: %v", page, m[1], m[2], err)
			}
		}
	}
	if found < 5 {
		t.Errorf("pages name the place of %d things: has the form changed?", found)
	}
}

// testsOf returns the text of a package's test files.
func testsOf(t *testing.T, dir string) string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	var text strings.Builder
	for _, path := range paths {
		raw, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		text.Write(raw)
	}
	return text.String()
}

var makeCommand = regexp.MustCompile(`(?m)^\s*(?:\$ )?make ([a-z][a-z-]*)`)

// TestReadmeCommands checks that every make target that the README names exists.
func TestReadmeCommands(t *testing.T) {
	readme, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	makefile, err := os.ReadFile("../../Makefile")
	if err != nil {
		t.Fatal(err)
	}
	found := makeCommand.FindAllStringSubmatch(string(readme), -1)
	if len(found) == 0 {
		t.Fatal("the README names no make target")
	}
	for _, m := range found {
		if !strings.Contains(string(makefile), fmt.Sprintf("\n%s:", m[1])) {
			t.Errorf("README.md says make %s, which the Makefile does not have", m[1])
		}
	}
}

const root = "../.."

// files returns the text of all files of the repository whose names end with ending, by path.
func files(t *testing.T, ending string) map[string]string {
	t.Helper()
	texts := map[string]string{}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (path != root && strings.HasPrefix(d.Name(), ".") || d.Name() == "node_modules"):
			return filepath.SkipDir
		case d.IsDir() || !strings.HasSuffix(path, ending):
			return nil
		}
		raw, err := os.ReadFile(path)
		texts[path] = string(raw)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(texts) == 0 {
		t.Fatalf("no file ends with %s", ending)
	}
	return texts
}
