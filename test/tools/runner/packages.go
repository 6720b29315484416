package main

import (
	"bytes"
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
)

// goPackage is the part of go list's output that the runner needs.
type goPackage struct {
	ImportPath, Dir                    string
	GoFiles, TestGoFiles, XTestGoFiles []string
}

// listPackages returns the packages of this module that go list prints for the arguments.
func listPackages(args ...string) (list []goPackage, err error) {
	const fields = "-json=ImportPath,Dir,GoFiles,TestGoFiles,XTestGoFiles"
	out, err := exec.Command("go", append([]string{"list", fields}, args...)...).Output()
	if err != nil {
		return nil, fmt.Errorf("go list %s: %w", strings.Join(args, " "), err)
	}
	for decoder := json.NewDecoder(bytes.NewReader(out)); ; {
		var p goPackage
		if err := decoder.Decode(&p); errors.Is(err, io.EOF) {
			return list, nil
		} else if err != nil {
			return nil, fmt.Errorf("decode the output of go list: %w", err)
		}
		if strings.HasPrefix(p.ImportPath, "shoal/") {
			list = append(list, p)
		}
	}
}

func (p goPackage) testFiles() []string { return slices.Concat(p.TestGoFiles, p.XTestGoFiles) }

// filesWith returns those of the package's files whose text matches a pattern.
func (p goPackage) filesWith(pattern *regexp.Regexp, files []string) (matching []string, err error) {
	for _, name := range files {
		text, err := os.ReadFile(filepath.Join(p.Dir, name))
		if err != nil {
			return nil, err
		}
		if pattern.Match(text) {
			matching = append(matching, name)
		}
	}
	return matching, nil
}

var testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Example)\w*)\(`)

// testsIn returns the names of the tests in some of the package's files.
func (p goPackage) testsIn(files []string) (names []string, err error) {
	for _, name := range files {
		text, err := os.ReadFile(filepath.Join(p.Dir, name))
		if err != nil {
			return nil, err
		}
		for _, match := range testFunction.FindAllSubmatch(text, -1) {
			if name := string(match[1]); name != "TestMain" {
				names = append(names, name)
			}
		}
	}
	return names, nil
}

// anyOf returns the value of -run that selects the tests.
func anyOf(names []string) string { return "^(" + strings.Join(names, "|") + ")$" }

// concurrency matches code that starts a goroutine, or waits for one.
var concurrency = regexp.MustCompile(`(?m)^\s*go [\w.]+\(|\.Go\(|AfterFunc\(|^\s*select \{`)

// concurrentPackages returns the packages of shoald that have unit tests, and goroutines in their code or tests.
func concurrentPackages() (concurrent []goPackage, err error) {
	all, err := listPackages("-deps", "shoal/cmd/shoald")
	for _, p := range all {
		files, readErr := p.filesWith(concurrency, slices.Concat(p.GoFiles, p.testFiles()))
		if err = errors.Join(err, readErr); len(files) > 0 && len(p.testFiles()) > 0 {
			concurrent = append(concurrent, p)
		}
	}
	return concurrent, err
}

// notCoveredByRace matches the test files that the suite race leaves out, or runs with few inputs.
var notCoveredByRace = regexp.MustCompile(`(?m)^//go:build .*!race|"pgregory.net/rapid"`)

// testsBesideRace returns the tests of a concurrent package that the suite race does not run in full.
func (p goPackage) testsBesideRace() ([]string, error) {
	files, filesErr := p.filesWith(notCoveredByRace, p.testFiles())
	partial, partialErr := p.testsIn(files)
	all, allErr := p.testsIn(p.testFiles())
	return slices.DeleteFunc(all, func(name string) bool {
		return !slices.Contains(partial, name) && !bulkTests.MatchString(name)
	}), errors.Join(filesErr, partialErr, allErr)
}
