package main

import (
	"errors"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// e2eTable is the file of test/e2e that lists the subtests of TestLab.
const e2eTable = "e2e_test.go"

var (
	e2eRow      = regexp.MustCompile(`\{"(\w+)", (\w+)\}`)
	e2eFunction = regexp.MustCompile(`\nfunc (\w+)\(w \*world\)`)
)

// e2eSteps runs the cluster tests. Together they take too long for make check, so it selects them by file.
func e2eSteps() ([]Step, error) {
	subtests, tests, err := e2eTestsByFile()
	e2e := labTest("./test/e2e")
	byFile := func(step Step, names map[string][]string, prefix string) Step {
		step.Rest = "the tests of other features"
		step.Narrow = func(c *change) (Step, bool) {
			var selected []string
			for file, own := range names {
				if c.touches(file) || c.touchesCode(areas[file]...) {
					selected = append(selected, own...)
				}
			}
			slices.Sort(selected)
			return e2e.only(prefix + anyOf(selected)).step(""), len(selected) > 0
		}
		return step
	}
	return []Step{
		byFile(e2e.only("^TestLab$").step("shared lab"), subtests, "^TestLab$/"),
		byFile(e2e.except("^TestLab$").step("special labs"), tests, ""),
		labTest("./test/system/migrate").only("^TestOneService$").step("migration").
			when(onPaths("test/system/migrate", "cmd/netctl/migrate")),
	}, err
}

// e2eTestsByFile returns the subtests of TestLab and the other tests that each file of test/e2e implements.
func e2eTestsByFile() (subtests, tests map[string][]string, err error) {
	packages, err := labPackages()
	if err != nil {
		return nil, nil, err
	}
	p := packages[slices.IndexFunc(packages, func(p goPackage) bool { return p.dir() == "test/e2e" })]
	table, err := os.ReadFile(filepath.Join(p.Dir, e2eTable))
	// The tables of the tests that follow TestLab have other subtests.
	own, _, _ := strings.Cut(string(table), "\n}\n")
	subtestOf := map[string]string{}
	for _, row := range e2eRow.FindAllStringSubmatch(own, -1) {
		subtestOf[row[2]] = row[1]
	}
	subtests, tests = map[string][]string{}, map[string][]string{}
	for _, name := range slices.DeleteFunc(p.testFiles(), func(name string) bool { return name == e2eTable }) {
		file := path.Join(p.dir(), name)
		functions, functionsErr := p.matchesIn(e2eFunction, []string{name})
		for _, function := range functions {
			if subtest := subtestOf[function]; subtest != "" {
				subtests[file] = append(subtests[file], subtest)
			}
		}
		var testsErr error
		tests[file], testsErr = p.testsIn([]string{name})
		err = errors.Join(err, functionsErr, testsErr)
	}
	return subtests, tests, err
}
