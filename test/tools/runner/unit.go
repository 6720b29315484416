package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

// fixedSeed gives the property tests the same inputs in every run, unless the caller sets another seed.
const fixedSeed = "RAPID_SEED=${RAPID_SEED:-1}"

// unitOptional lists what the unit tests may lack. The suite sim runs the simulation.
const unitOptional = "simulation"

// unitEnv provides a docker CLI on machines that have none.
const unitEnv = `PATH="$PATH:$PWD/.cache/docker/29" ` + fixedSeed

// bulkTests matches tests of size and load limits. The race detector makes them about ten times slower, so they would
// measure the detector. The suite unit runs them.
var bulkTests = regexp.MustCompile("^Test(AFloodOfBodiesIsCheap|AssignmentOfAnySize|EveryRouteBoundsBodies|" +
	"ExecsAreBounded|FullNetwork|LargeEntriesAreBounded|LargestService|LimitsOfStoredObjects|RestoreInBatches|" +
	"NothingWaitsForAWrongClock|StoredValuesStay)$")

// unitPackage is a package with unit tests.
type unitPackage struct {
	goPackage
	// only lists the tests to run, or is nil for all tests.
	only []string
}

// unitSteps runs all unit tests. With SHOAL_RACE_FOLLOWS, it leaves out those that the suite race runs in full.
func unitSteps() ([]Step, error) {
	sequential, concurrent, err := splitByConcurrency()
	tests := goTest{Env: unitEnv, Flags: fmt.Sprint("-p ", 2*cpus), Optional: unitOptional, Skip: generatedTest}
	if os.Getenv("SHOAL_RACE_FOLLOWS") == "" {
		return packageSteps("packages", tests, slices.Concat(sequential, concurrent)), err
	}
	var partial []unitPackage
	for _, p := range concurrent {
		names, namesErr := p.testsBesideRace()
		if err = errors.Join(err, namesErr); len(names) > 0 {
			partial = append(partial, unitPackage{p.goPackage, names})
		}
	}
	rest := tests
	rest.Flags = fmt.Sprint("-p ", cpus) // each of these tests uses a whole CPU
	return slices.Concat(packageSteps("sequential packages", tests, sequential),
		packageSteps("properties and limits", rest, partial)), err
}

func raceSteps() ([]Step, error) {
	tests := goTest{
		Env:   "CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 RAPID_CHECKS=5 " + unitEnv,
		Flags: fmt.Sprint("-race -p ", cpus+1), Optional: unitOptional, Skip: bulkTests.String(),
	}
	_, concurrent, err := splitByConcurrency()
	var steps []Step
	for _, step := range packageSteps("packages", tests, concurrent) {
		steps = append(steps, exclusive(step))
	}
	cluster := labTest("./test/e2e").with(`SHOAL_LAB_DAEMON="$PWD/bin/race/shoald" SHOAL_LAB_PATIENCE=3`).
		only("^TestLab$/^(Mesh|Names|ScaleUpDown|LeaderKilled)$").step("cluster")
	// The suite e2e uses the same lab, so one of the two steps would only wait in its slot.
	cluster = exclusive(cluster).when(either(onDaemon, onPaths("test/e2e")))
	return append(steps, cluster.needs("run race", "build build-race")), err
}

// packageSteps returns a step for the packages that may use Go's test cache, and a step for the other packages.
func packageSteps(name string, tests goTest, packages []unitPackage) (steps []Step) {
	for _, cached := range []bool{false, true} {
		group := slices.DeleteFunc(slices.Clone(packages), func(p unitPackage) bool { return p.cacheable() != cached })
		build := func(include func(dir string) bool) (Step, bool) {
			g := tests
			var names []string
			for _, p := range group {
				if include(p.dir()) {
					g.Packages, names = append(g.Packages, relative(p.ImportPath)), append(names, p.only...)
				}
			}
			g.Cached = cached
			if names != nil {
				g.Run = anyOf(names)
			}
			return g.step(name + map[bool]string{false: " (uncached)"}[cached]), len(g.Packages) > 0
		}
		if step, ok := build(func(string) bool { return true }); ok {
			step.Rest = "the unaffected packages"
			step.Narrow = func(c *change) (Step, bool) {
				// The project's rules read every file.
				return build(func(dir string) bool { return c.unit[dir] || strings.HasPrefix(dir, "test/lint") })
			}
			steps = append(steps, step)
		}
	}
	return steps
}

// cacheable reports whether Go's test cache knows all inputs of the package's tests. The cache records the files and
// variables that a test process reads, but not what other programs read, or what the machine provides.
func (p goPackage) cacheable() bool {
	return !slices.ContainsFunc(slices.Concat(p.Imports, p.TestImports, p.XTestImports), func(pkg string) bool {
		return pkg == "os/exec" || strings.HasSuffix(pkg, "/testscript") ||
			strings.HasPrefix(pkg, "shoal/test/") && pkg != "shoal/test/framework/stall"
	})
}

// hasGoroutines matches code that starts a goroutine, or waits for one.
var hasGoroutines = matchAny(`\tgo [\w.]+\(`, `\.Go\(`, `AfterFunc\(`, `\tselect \{`)

// splitByConcurrency returns the packages with unit tests. The concurrent packages are those of shoald that have
// goroutines in their code or tests.
func splitByConcurrency() (sequential, concurrent []unitPackage, err error) {
	all, err := plainPackages()
	if err != nil {
		return nil, nil, err
	}
	daemon := all[slices.IndexFunc(all, func(p goPackage) bool { return p.dir() == "cmd/shoald" })]
	for _, p := range all {
		if len(p.testFiles()) == 0 {
			continue
		}
		files, readErr := p.filesWith(hasGoroutines, slices.Concat(p.GoFiles, p.testFiles()))
		err = errors.Join(err, readErr)
		if len(files) > 0 && (p.Dir == daemon.Dir || slices.Contains(daemon.Deps, p.ImportPath)) {
			concurrent = append(concurrent, unitPackage{goPackage: p})
		} else {
			sequential = append(sequential, unitPackage{goPackage: p})
		}
	}
	return sequential, concurrent, err
}

// notCoveredByRace matches the test files that the suite race leaves out, or runs with few inputs.
var notCoveredByRace = matchAny(`//go:build .*!race`, `"pgregory.net/rapid"`)

// testsBesideRace returns the tests of a concurrent package that the suite race does not run in full.
func (p goPackage) testsBesideRace() ([]string, error) {
	files, filesErr := p.filesWith(notCoveredByRace, p.testFiles())
	partial, partialErr := p.testsIn(files)
	all, allErr := p.testsIn(p.testFiles())
	return slices.DeleteFunc(all, func(name string) bool {
		return !slices.Contains(partial, name) && !bulkTests.MatchString(name)
	}), errors.Join(filesErr, partialErr, allErr)
}
