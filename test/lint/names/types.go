package names

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Module is every package of the module with its types, dependencies first.
type Module struct {
	Packages []*Typed
	Info     *types.Info
}

// Typed is one package.
type Typed struct {
	*types.Package
	Files []*ast.File
}

// LoadTypes reads the module at root. What it imports from elsewhere comes compiled, out
// of the build cache.
func LoadTypes(root string) (*Module, error) {
	listed, err := list(
		root,
		"-deps",
		"-f",
		`{{if .Module}}{{if .Module.Main}}{{.ImportPath}}	{{.Dir}}	{{join .GoFiles `+
			`"	"}}{{else}}{{.ImportPath}}{{end}}{{else}}{{.ImportPath}}{{end}}`,
		"./...",
	)
	if err != nil {
		return nil, err
	}
	var elsewhere []string
	own := slices.DeleteFunc(listed, func(fields []string) bool {
		if len(fields) == 1 {
			elsewhere = append(elsewhere, fields[0])
		}
		return len(fields) == 1
	})
	exports, err := compiled(root, elsewhere)
	if err != nil {
		return nil, err
	}
	set := token.NewFileSet()
	m := &Module{Info: &types.Info{
		Types: map[ast.Expr]types.TypeAndValue{}, Uses: map[*ast.Ident]types.Object{},
		Defs:      map[*ast.Ident]types.Object{},
		Instances: map[*ast.Ident]types.Instance{},
	}}
	config := types.Config{
		Importer: ownImporter{m,
			importer.ForCompiler(set, "gc",
				func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })},
	}
	for _, fields := range own {
		p := &Typed{}
		for _, name := range fields[2:] {
			file, err := parser.ParseFile(set, filepath.Join(fields[1], name), nil, parser.SkipObjectResolution)
			if err != nil {
				return nil, err
			}
			p.Files = append(p.Files, file)
		}
		if p.Package, err = config.Check(fields[0], set, p.Files, m.Info); err != nil {
			return nil, fmt.Errorf("check the types of %s: %w", fields[0], err)
		}
		m.Packages = append(m.Packages, p)
	}
	return m, nil
}

// list runs go list and splits what it prints into lines and fields.
func list(root string, args ...string) (lines [][]string, err error) {
	cmd := exec.Command("go", append([]string{"list"}, args...)...)
	cmd.Dir = root
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("list the packages of the module: %w", err)
	}
	for line := range strings.Lines(string(out)) {
		lines = append(lines, strings.Split(strings.TrimRight(line, "\n"), "\t"))
	}
	return lines, nil
}

// compiled returns the file with the types of each package.
func compiled(root string, packages []string) (map[string]string, error) {
	lines, err := list(root, append([]string{"-export", "-f", "{{.ImportPath}}\t{{.Export}}"}, packages...)...)
	exports := map[string]string{}
	for _, fields := range lines {
		exports[fields[0]] = fields[1]
	}
	return exports, err
}

// ownImporter gives the module's packages as they were read, so that a type is one type
// everywhere.
type ownImporter struct {
	*Module
	others types.Importer
}

// Import implements types.Importer.
func (i ownImporter) Import(path string) (*types.Package, error) {
	for _, p := range i.Packages {
		if p.Path() == path {
			return p.Package, nil
		}
	}
	return i.others.Import(path)
}
