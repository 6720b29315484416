package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

// change describes what differs from a base commit. All paths are relative to the root of the repository.
type change struct {
	files []string
	// edited contains the packages with a changed file, and rebuilt those whose code or whose dependencies changed.
	edited, rebuilt map[string]bool
	// unit and lab contain the packages whose tests may have another result, without and with the build tag lab.
	unit, lab map[string]bool
	// storedTypes is set if a changed file defines a format that the daemon stores or sends.
	storedTypes bool
	// builder is set if the code of the module cmd/shoal-build changed, or a package that it imports.
	builder bool
}

// changedFiles returns the files that differ between a commit and the working tree, including untracked files. The
// default commit is the one at which the branch left its upstream branch, or else HEAD.
func changedFiles(base string) (files []string, commit string, err error) {
	if base == "" {
		if base, err = output("git", "merge-base", "HEAD", "@{upstream}"); err != nil {
			base = "HEAD"
		}
	}
	commit, err = output("git", "rev-parse", "--verify", "--end-of-options", strings.TrimSpace(base)+"^{commit}")
	if err != nil {
		return nil, "", fmt.Errorf("unknown commit %q (%w): set BASE to a commit of this repository", base, err)
	}
	commit = strings.TrimSpace(commit)
	// Without --no-renames, git would omit the old path of a moved file.
	tracked, trackedErr := output("git", "diff", "--name-only", "--no-renames", "-z", commit, "--")
	untracked, untrackedErr := output("git", "ls-files", "--others", "--exclude-standard", "-z")
	files = strings.FieldsFunc(tracked+untracked, func(r rune) bool { return r == 0 })
	return files, commit, errors.Join(trackedErr, untrackedErr)
}

// newChange finds the packages that the files affect.
func newChange(files []string) (*change, error) {
	plain, plainErr := plainPackages()
	withLab, labErr := labPackages()
	if err := errors.Join(plainErr, labErr); err != nil {
		return nil, err
	}
	c := &change{files: files, edited: map[string]bool{}, rebuilt: map[string]bool{}}
	recompiled := map[string]bool{}
	for _, file := range files {
		if dir := owner(file, withLab); dir != "" {
			c.edited[dir] = true
			recompiled[dir] = recompiled[dir] || isCode(file)
		}
	}
	modules := slices.Contains(files, "go.mod") || slices.Contains(files, "go.sum")
	for _, p := range withLab {
		c.rebuilt[p.dir()] = modules || recompiled[p.dir()] || anyIn(recompiled, p.Deps)
	}
	var unitErr, storedErr, builderErr error
	c.unit, unitErr = c.affectedTests(plain)
	c.lab, labErr = c.affectedTests(withLab)
	c.storedTypes, storedErr = c.changesStoredTypes()
	c.builder, builderErr = c.changesBuilder()
	return c, errors.Join(unitErr, labErr, storedErr, builderErr)
}

// owner returns the innermost package whose directory contains a file, or "".
func owner(file string, packages []goPackage) string {
	for dir := path.Dir(file); dir != "."; dir = path.Dir(dir) {
		if slices.ContainsFunc(packages, func(p goPackage) bool { return p.dir() == dir }) {
			return dir
		}
	}
	return ""
}

// isCode reports whether a file may be compiled or embedded into its package.
func isCode(file string) bool {
	return !strings.HasSuffix(file, "_test.go") && !strings.HasSuffix(file, ".md") &&
		!strings.Contains(file, "/testdata/")
}

// anyIn reports whether a set of directories contains one of the imported packages.
func anyIn(dirs map[string]bool, imports []string) bool {
	return slices.ContainsFunc(imports, func(pkg string) bool {
		dir, own := strings.CutPrefix(pkg, "shoal/")
		return own && dirs[dir]
	})
}

// parentPath matches the constant start of a path with which a test reads a file outside its package, such as a page of
// the manual.
var parentPath = regexp.MustCompile(`"(\.\./\.\.[\w./-]*)`)

func (c *change) affectedTests(packages []goPackage) (map[string]bool, error) {
	affected := map[string]bool{}
	for _, p := range packages {
		paths, err := p.matchesIn(parentPath, p.testFiles())
		if err != nil {
			return nil, err
		}
		readsChange := slices.ContainsFunc(paths, func(name string) bool { return c.touches(path.Join(p.dir(), name)) })
		affected[p.dir()] = len(p.testFiles()) > 0 && (c.edited[p.dir()] || c.rebuilt[p.dir()] || readsChange ||
			anyIn(c.rebuilt, slices.Concat(p.TestImports, p.XTestImports)))
	}
	return affected, nil
}

// within reports whether a file is one of the paths, or is below one of them.
func within(file string, paths []string) bool {
	return slices.ContainsFunc(paths, func(p string) bool { return file == p || strings.HasPrefix(file, p+"/") })
}

// touches reports whether any file changed at or below the paths.
func (c *change) touches(paths ...string) bool {
	return slices.ContainsFunc(c.files, func(file string) bool { return within(file, paths) })
}

// touchesCode is like touches, but ignores tests and their data.
func (c *change) touchesCode(paths ...string) bool {
	return slices.ContainsFunc(c.files, func(file string) bool { return isCode(file) && within(file, paths) })
}

// jsonTypes lists the types that are encoded as JSON, as PACKAGE.TYPE.
const jsonTypes = "test/lint/names/testdata/names.json"

// formatPackages are the packages whose main job is a stored or wire format.
var formatPackages = []string{"control/api", "control/fsm", "control/raftstore", "control/seal", "overlay/endpoint"}

var structType = regexp.MustCompile(`(?m)^(?:type |\t)(\w+) +struct\b`)

func (c *change) changesStoredTypes() (bool, error) {
	raw, err := os.ReadFile(jsonTypes)
	if err != nil {
		return false, err
	}
	var types map[string]json.RawMessage
	if err := json.Unmarshal(raw, &types); err != nil {
		return false, fmt.Errorf("decode %s: %w", jsonTypes, err)
	}
	for _, file := range c.files {
		if !c.rebuilt["cmd/shoald"] || path.Ext(file) != ".go" || !isCode(file) {
			continue
		}
		if slices.Contains(formatPackages, path.Dir(file)) {
			return true, nil
		}
		text, err := os.ReadFile(file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
		for _, match := range structType.FindAllSubmatch(text, -1) {
			if types[path.Dir(file)+"."+string(match[1])] != nil {
				return true, nil
			}
		}
	}
	return false, nil
}

var ownImport = regexp.MustCompile(`(?m)^\t"(shoal/[\w/]+)"$`)

// changesBuilder reads the imports from the source, because go list would download BuildKit.
func (c *change) changesBuilder() (bool, error) {
	const dir = "cmd/shoal-build"
	files, err := fs.Glob(os.DirFS(dir), "*.go")
	if err != nil {
		return false, err
	}
	imports, err := goPackage{Dir: dir}.matchesIn(ownImport, files)
	return c.touches(dir) || anyIn(c.rebuilt, imports), err
}
