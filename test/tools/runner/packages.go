package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// goPackage is the part of go list's output that the runner needs.
type goPackage struct {
	ImportPath, Dir                          string
	GoFiles, TestGoFiles, XTestGoFiles       []string
	Imports, TestImports, XTestImports, Deps []string
}

// The packages of this module, without and with the build tags of the lab tests.
var (
	plainPackages = sync.OnceValues(func() ([]goPackage, error) { return listPackages("") })
	labPackages   = sync.OnceValues(func() ([]goPackage, error) { return listPackages("lab") })
)

// output returns what a command prints. An error includes the command's error messages.
func output(command ...string) (string, error) {
	out, err := exec.Command(command[0], command[1:]...).Output()
	if exit, failed := errors.AsType[*exec.ExitError](err); failed {
		err = fmt.Errorf("%w: %s", err, strings.TrimSpace(string(exit.Stderr)))
	}
	if err != nil {
		return "", fmt.Errorf("%s %s: %w", command[0], command[1], err)
	}
	return string(out), nil
}

func listPackages(tags string) (list []goPackage, err error) {
	const fields = "-json=ImportPath,Dir,GoFiles,TestGoFiles,XTestGoFiles,Imports,TestImports,XTestImports,Deps"
	out, err := output("go", "list", fields, "-tags="+tags, "./...")
	if err != nil {
		return nil, err
	}
	for decoder := json.NewDecoder(strings.NewReader(out)); ; {
		var p goPackage
		if err := decoder.Decode(&p); errors.Is(err, io.EOF) {
			return list, nil
		} else if err != nil {
			return nil, fmt.Errorf("decode the output of go list: %w", err)
		}
		list = append(list, p)
	}
}

// dir returns the directory of the package, relative to the root of the repository.
func (p goPackage) dir() string { return strings.TrimPrefix(p.ImportPath, "shoal/") }

func (p goPackage) testFiles() []string { return slices.Concat(p.TestGoFiles, p.XTestGoFiles) }

// matchAny reports whether a text matches one of the expressions. Separate expressions that start with a literal are
// many times faster than one with alternatives.
func matchAny(expressions ...string) func(text []byte) bool {
	var patterns []*regexp.Regexp
	for _, expression := range expressions {
		patterns = append(patterns, regexp.MustCompile(expression))
	}
	return func(text []byte) bool {
		return slices.ContainsFunc(patterns, func(p *regexp.Regexp) bool { return p.Match(text) })
	}
}

// filesWith returns those of the package's files whose text matches.
func (p goPackage) filesWith(matches func([]byte) bool, files []string) (matching []string, err error) {
	for _, name := range files {
		text, err := os.ReadFile(filepath.Join(p.Dir, name))
		if err != nil {
			return nil, err
		}
		if matches(text) {
			matching = append(matching, name)
		}
	}
	return matching, nil
}

// matchesIn returns the first group of each match of a pattern in some of the package's files.
func (p goPackage) matchesIn(pattern *regexp.Regexp, files []string) (matches []string, err error) {
	for _, name := range files {
		text, err := os.ReadFile(filepath.Join(p.Dir, name))
		if err != nil {
			return nil, err
		}
		for _, match := range pattern.FindAllSubmatch(text, -1) {
			matches = append(matches, string(match[1]))
		}
	}
	return matches, nil
}

var testFunction = regexp.MustCompile(`\nfunc ((?:Test|Fuzz|Example)\w*)\(`)

// testsIn returns the names of the tests in some of the package's files.
func (p goPackage) testsIn(files []string) ([]string, error) {
	names, err := p.matchesIn(testFunction, files)
	return slices.DeleteFunc(names, func(name string) bool { return name == "TestMain" }), err
}

var labConstraint = matchAny(`//go:build (.* )?lab\b`)

// labTests returns the names of the package's tests that have the build tag lab.
func (p goPackage) labTests() ([]string, error) {
	files, err := p.filesWith(labConstraint, p.testFiles())
	if err != nil {
		return nil, err
	}
	return p.testsIn(files)
}
