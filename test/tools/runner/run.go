package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Result is the result of a lane.
type Result struct {
	Lane                    string
	Passed, Failed, Skipped int
	Took                    time.Duration
	// Failures lists the failed tests or commands. Reasons counts skipped tests by their reason.
	Failures []string
	Reasons  map[string]int
	// Seconds is how long each test without subtests ran, by its package and name.
	Seconds map[string]float64
	// Figures has what tests measured and passed to testing.T.Attr, a line each.
	Figures []string
}

func (r Result) line() string {
	return fmt.Sprintf("%-12s %4d passed %3d failed %3d skipped  %s",
		r.Lane, r.Passed, r.Failed, r.Skipped, r.Took.Round(100*time.Millisecond))
}

// event is a line of go test -json.
type event struct {
	Action, Package, Test, Output string
	Key, Value                    string  // of an attribute
	Elapsed                       float64 // seconds
}

// goTest runs go test with the arguments and environment and counts its tests.
func goTest(env []string, args ...string) Result {
	cmd := exec.Command("go", append([]string{"test", "-json"}, args...)...)
	return run(cmd, env)
}

// run runs a command that prints go test -json events.
func run(cmd *exec.Cmd, env []string) Result { return runWith(cmd, env, (*exec.Cmd).Start) }

// runInBackground is run with the lowest priority.
func runInBackground(cmd *exec.Cmd) Result { return runWith(cmd, nil, startInBackground) }

func runWith(cmd *exec.Cmd, env []string, start func(*exec.Cmd) error) Result {
	cmd.Env = append(append(os.Environ(), "CGO_ENABLED=0"), env...)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = start(cmd)
	}
	if err != nil {
		return Result{Failed: 1, Failures: []string{err.Error()}}
	}
	c := newCounter()
	c.read(out)
	if err := cmd.Wait(); err != nil && c.Failed == 0 {
		c.Failed++
		c.Failures = append(c.Failures, fmt.Sprintf("%s: %v", strings.Join(cmd.Args, " "), err))
	}
	return c.Result
}

// counter counts events. It prints the output of failed tests only.
type counter struct {
	Result
	output map[string][]string
	// parents are the tests that have subtests.
	parents map[string]bool
}

func newCounter() *counter {
	return &counter{
		Result: Result{Reasons: map[string]int{}, Seconds: map[string]float64{}}, output: map[string][]string{},
		parents: map[string]bool{},
	}
}

func (c *counter) read(r io.Reader) {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			fmt.Println(lines.Text())
			continue
		}
		c.add(e)
	}
}

func (c *counter) add(e event) {
	key := e.Package + " " + e.Test
	if e.Elapsed > 0 && e.Test != "" {
		if !c.parents[key] {
			c.Seconds[key] = e.Elapsed
		}
		if parent := strings.LastIndexByte(key, '/'); parent > len(e.Package) {
			c.parents[key[:parent]] = true
		}
	}
	switch e.Action {
	case "attr":
		c.Figures = append(c.Figures, fmt.Sprintf("%s %s: %s", e.Test, e.Key, e.Value))
	case "output", "build-output":
		c.output[key] = append(c.output[key], e.Output)
	case "pass":
		if e.Test != "" {
			c.Passed++
		}
		delete(c.output, key)
	case "skip":
		if e.Test != "" {
			c.Skipped++
			c.Reasons[reason(c.output[key])]++
		}
		delete(c.output, key)
	case "fail", "build-fail":
		c.Failed++
		c.Failures = append(c.Failures, strings.TrimSpace(key))
		c.print(key)
		if e.Test == "" { // the tests that were still running say why
			for _, key := range slices.Sorted(maps.Keys(c.output)) {
				if strings.HasPrefix(key, e.Package+" ") {
					c.print(key)
				}
			}
		}
	}
}

// print prints a test's output once.
func (c *counter) print(key string) {
	fmt.Print(strings.Join(c.output[key], ""))
	delete(c.output, key)
}

// reason finds the message of test/framework/need in a skipped test's output.
func reason(output []string) string {
	for _, line := range output {
		if _, words, found := strings.Cut(line, "needs "); found {
			return strings.TrimSpace(words)
		}
	}
	return strings.TrimSpace(strings.Join(output, " "))
}

// command runs a command that counts as one test.
func command(name string, args ...string) Result {
	cmd := exec.Command(name, args...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if err := cmd.Run(); err != nil {
		return Result{Failed: 1, Failures: []string{fmt.Sprintf("%s: %v", strings.Join(cmd.Args, " "), err)}}
	}
	return Result{Passed: 1}
}

// shownSlow is how many of a lane's slowest tests are printed.
const shownSlow = 5

// slowest returns the lane's slowest tests with their times.
func (r Result) slowest() []string {
	names := slices.SortedFunc(maps.Keys(r.Seconds), func(x, y string) int {
		return cmp.Compare(r.Seconds[y], r.Seconds[x])
	})
	names = names[:min(shownSlow, len(names))]
	for i, name := range names {
		names[i] = fmt.Sprintf("%s %.0f s", name, r.Seconds[name])
	}
	return names
}

// sum adds results up.
func sum(results ...Result) Result {
	total := Result{Reasons: map[string]int{}, Seconds: map[string]float64{}}
	for _, r := range results {
		total.Passed += r.Passed
		total.Failed += r.Failed
		total.Skipped += r.Skipped
		total.Failures = append(total.Failures, r.Failures...)
		total.Figures = append(total.Figures, r.Figures...)
		maps.Copy(total.Seconds, r.Seconds)
		for words, n := range r.Reasons {
			total.Reasons[words] += n
		}
	}
	return total
}

// compile builds the lab tests of a package as one static program and returns its path.
func compile(pkg string) (string, Result) {
	name := strings.NewReplacer("./", "", "/", "-").Replace(pkg) + ".test"
	path, err := filepath.Abs(filepath.Join(workDir, name))
	if err != nil {
		return "", Result{Failed: 1, Failures: []string{err.Error()}}
	}
	return path, command("go", "test", "-c", "-tags", "lab", "-o", path, pkg)
}
