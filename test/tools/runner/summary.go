package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
)

// Result is the result of a step, or the sum of several results.
type Result struct {
	Suite, Step string
	Passed      int
	// Cached is the number of packages whose results came from Go's test cache.
	Cached   int
	Failures []Failure
	// Skips counts the skipped tests by the feature that they need.
	Skips map[string]int
	// Attributes has the measurements that tests passed to testing.T.Attr.
	Attributes []string
	// Output explains the failures.
	Output  string
	Elapsed time.Duration
	// LongestPackage is the longest run of a package that passed, without the time to compile it.
	LongestPackage time.Duration
	// Timeout is the limit for LongestPackage, or 0.
	Timeout time.Duration
	// CPU is the CPU time of the step's processes and containers.
	CPU time.Duration
}

// Failure is a failed test or command, with the command that repeats it and the last message of the test.
type Failure struct{ Name, Repeat, Message string }

func (r Result) skipped() (n int) {
	for _, count := range r.Skips {
		n += count
	}
	return n
}

// progress returns the line that is printed when a step ends.
func (r Result) progress() string {
	status := "ok"
	if len(r.Failures) > 0 {
		status = "FAIL"
	}
	return fmt.Sprintf("%-4s  %-12s %-34s %5.0f s %5.0f s CPU\n", status, r.Suite, r.Step, r.Elapsed.Seconds(),
		r.CPU.Seconds())
}

func (r Result) counts() string {
	return fmt.Sprintf("%4d passed, %d failed, %d skipped", r.Passed, len(r.Failures), r.skipped())
}

// sum adds up the results of a suite, or all results if the name is empty.
func sum(results []Result, suite string) Result {
	total := Result{Skips: map[string]int{}}
	for _, r := range results {
		if suite != "" && r.Suite != suite {
			continue
		}
		total.Passed += r.Passed
		total.Cached += r.Cached
		total.CPU += r.CPU
		total.Failures = append(total.Failures, r.Failures...)
		total.Attributes = append(total.Attributes, r.Attributes...)
		for feature, n := range r.Skips {
			total.Skips[feature] += n
		}
	}
	return total
}

// summarize prints the summary and reports whether the run passed. leftovers are the processes that had to be killed.
func summarize(w io.Writer, results []Result, leftovers []string, elapsed time.Duration) bool {
	fmt.Fprintln(w, "\nSummary")
	for i, r := range results {
		if i == 0 || r.Suite != results[i-1].Suite {
			suite := sum(results, r.Suite)
			fmt.Fprintf(w, "  %-12s %s, %.0f s CPU\n", r.Suite, suite.counts(), suite.CPU.Seconds())
		}
	}
	total := sum(results, "")
	for _, line := range total.Attributes {
		fmt.Fprintln(w, "Measured:", line)
	}
	if total.Cached > 0 {
		fmt.Fprintln(w, "Packages with results from Go's test cache:", total.Cached)
	}
	var features []string
	for _, feature := range slices.Sorted(maps.Keys(total.Skips)) {
		features = append(features, fmt.Sprintf("%s (%d)", feature, total.Skips[feature]))
	}
	if len(features) > 0 {
		fmt.Fprintln(w, "Skipped tests need:", strings.Join(features, ", "))
	}
	for _, r := range results {
		if r.Timeout > 0 && r.LongestPackage > r.Timeout*2/3 {
			fmt.Fprintf(w, "Warning: %s %s took %s of its timeout of %s: split the step in test/tools/runner\n",
				r.Suite, r.Step, r.LongestPackage, r.Timeout)
		}
	}
	for _, process := range leftovers {
		fmt.Fprintln(w, "FAIL: a test left a process behind, which was killed:", process)
	}
	for _, f := range total.Failures {
		fmt.Fprintf(w, "FAIL: %s\n%s    %s\n", f.Name, f.Message, f.Repeat)
	}
	status := "PASS"
	if len(total.Failures) > 0 || len(leftovers) > 0 || total.Passed == 0 {
		status = "FAIL"
	}
	fmt.Fprintf(w, "%s: %s in %s, %.0f s CPU\n", status, strings.TrimSpace(total.counts()), elapsed.Round(time.Second),
		total.CPU.Seconds())
	return status == "PASS"
}
