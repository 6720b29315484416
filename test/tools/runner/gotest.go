package main

import (
	"cmp"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

// goTest describes a run of go test.
type goTest struct {
	// Env and Flags select how the tests are built and run, so they are part of the command that repeats a test.
	Env, Flags string
	// Optional lists the features whose absence may skip a test.
	Optional string
	// Run and Skip are the patterns of the flags -run and -skip.
	Run, Skip string
	Packages  []string
	// Cached permits results from Go's test cache.
	Cached bool
	// Timeout replaces packageTimeout.
	Timeout time.Duration
}

// lessGC saves the compiler and the unit tests about a fifth of their CPU time.
const lessGC = "GOGC=400"

// packageTimeout ends a test that hangs. go test applies it to the sum of a package's tests.
const packageTimeout = 15 * time.Minute

func (g goTest) only(pattern string) goTest {
	g.Run = pattern
	return g
}

func (g goTest) except(pattern string) goTest {
	g.Skip = pattern
	return g
}

func (g goTest) with(env string) goTest {
	g.Env = env
	return g
}

func (g goTest) step(name string) Step {
	env := words(g.Env, optional(g.Optional))
	if !strings.Contains(env, "CGO_ENABLED") {
		env = words("CGO_ENABLED=0", env)
	}
	testGC, compilerGC := lessGC, ""
	// Daemons must run as they do in production, and the race detector multiplies the size of the heap.
	if strings.Contains(g.Flags, "-tags lab") || strings.Contains(g.Flags, "-race") {
		testGC, compilerGC = "", "-toolexec 'env "+lessGC+"'"
	}
	timeout := cmp.Or(g.Timeout, packageTimeout)
	command := []string{env, testGC, "go test -json -vet=off -timeout", timeout.String(), g.Flags, compilerGC}
	// The property tests read their seed before the cache records which variables a test reads.
	if !g.Cached || os.Getenv("RAPID_SEED") != "" {
		command = append(command, "-count=1")
	}
	if g.Run != "" {
		command = append(command, "-run", quote(g.Run))
	}
	if g.Skip != "" {
		command = append(command, "-skip", quote(g.Skip))
	}
	tests := selection{run: g.Run, skip: g.Skip}
	if len(g.Packages) == 1 && !strings.HasSuffix(g.Packages[0], "...") {
		tests.path = g.Packages[0]
	}
	return Step{
		Name: name, Command: words(append(command, g.Packages...)...), Tests: []selection{tests}, Timeout: timeout,
		Repeat: func(pkg, test string) string {
			return words(env, "go test -count=1 -timeout", timeout.String(), g.Flags, "-run", quote(testPattern(test)),
				relative(pkg))
		},
	}
}

// separately returns a command that runs go test once for each test, so that they do not share a timeout.
func (g goTest) separately(tests []string) string {
	var commands []string
	for _, test := range tests {
		commands = append(commands, g.only(testPattern(test)).step("").Command)
	}
	return inSequence(commands)
}

// inSequence returns a shell command that runs all commands, and then fails if any of them failed.
func inSequence(commands []string) string {
	return "status=0; " + strings.Join(commands, " || status=1; ") + " || status=1; exit $status"
}

// words joins the parts of a command that are not empty.
func words(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), " ")
}

// quote returns text as one word of a shell command.
func quote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

// relative returns the directory of a package of this module.
func relative(pkg string) string { return "./" + strings.TrimPrefix(pkg, "shoal/") }

// anyOf returns the value of -run that selects the tests.
func anyOf(names []string) string { return "^(" + strings.Join(names, "|") + ")$" }

// testPattern returns the value of -run that selects exactly one test, or every test if the name is empty.
func testPattern(test string) string {
	if test == "" {
		return "."
	}
	levels := strings.Split(test, "/")
	for i, level := range levels {
		levels[i] = "^" + regexp.QuoteMeta(level) + "$"
	}
	return strings.Join(levels, "/")
}
