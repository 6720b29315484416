// Package lint contains the project's own rules as code: which packages may import which, which packages must be pure,
// who may lock threads and write files, and that every package has one comment. Each rule is a pure function from
// parsed files to complaints. Each has a test with code that it must reject, so that a rule cannot silently stop
// working. Everything that a common linter checks is left to the linters, see .golangci.yml.
package lint

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strings"
)

// File is one parsed Go file.
type File struct {
	// Path is relative to the module, with slashes.
	Path   string
	Syntax *ast.File
	Set    *token.FileSet
}

// Package returns the directory of the file.
func (f File) Package() string { return filepath.ToSlash(filepath.Dir(f.Path)) }

// Test reports whether the file is only built for tests.
func (f File) Test() bool { return strings.HasSuffix(f.Path, "_test.go") }

// Parse reads one file.
func Parse(path string, src any) (File, error) {
	set := token.NewFileSet()
	syntax, err := parser.ParseFile(set, path, src, parser.ParseComments)
	return File{Path: filepath.ToSlash(path), Syntax: syntax, Set: set}, err
}

// Load parses every Go file of the module at root.
func Load(root string) ([]File, error) {
	var files []File
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && path != root && strings.HasPrefix(d.Name(), ".") {
			return filepath.SkipDir
		}
		if d.IsDir() || !strings.HasSuffix(path, ".go") {
			return nil
		}
		f, err := Parse(path, nil)
		if err != nil {
			return err
		}
		if f.Path, err = filepath.Rel(root, path); err != nil {
			return err
		}
		files = append(files, f)
		return nil
	})
	return files, err
}

// PackageComments reports packages without exactly one package comment.
func PackageComments(files []File) (complaints []string) {
	docs := map[string]int{}
	for _, f := range files {
		if f.Test() {
			continue
		}
		n := 0
		if f.Syntax.Doc != nil &&
			(strings.HasPrefix(f.Syntax.Doc.Text(), "Package ") || strings.HasPrefix(f.Syntax.Doc.Text(), "Command ")) {
			n = 1
		}
		docs[f.Package()] += n
	}
	for pkg, n := range docs {
		if n != 1 {
			complaints = append(complaints, fmt.Sprintf("package %s has %d package comments", pkg, n))
		}
	}
	return complaints
}
