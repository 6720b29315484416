// Command runner runs the project's test lanes one after another; lanes that do not depend on real time run in the
// background. It prints the number of tests in each lane, the failures, and the kernel features that skipped tests
// need. Exit status 0 means that every lane passed.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

func main() {
	only := flag.String("only", "", "comma separated lanes to run (all)")
	short := flag.Bool("short", false, "leave out the lane that boots a virtual machine")
	flag.Parse()
	if flag.NArg() > 0 {
		fail(fmt.Errorf("unexpected argument %q: lanes are named by -only", flag.Arg(0)))
	}
	if err := os.MkdirAll(workDir, 0o755); err != nil {
		fail(err)
	}
	os.Exit(summary(runAll(slices.DeleteFunc(lanes(), func(l Lane) bool {
		return !wanted(*only, l.Name) || *short && l.Background || l.OnRequest && *only == ""
	}))))
}

// runAll returns the results in the order of lanes.
func runAll(lanes []Lane) []Result {
	results := make([]Result, len(lanes))
	var background sync.WaitGroup
	for i, lane := range lanes {
		if lane.Background {
			background.Go(func() { results[i] = lane.run() })
		}
	}
	var running sync.WaitGroup
	var ended chan struct{} // of the lane before
	for i, lane := range lanes {
		if lane.Background {
			continue
		}
		if lane.Next && ended != nil {
			<-ended
		} else if !lane.Beside {
			running.Wait()
		}
		own := make(chan struct{})
		ended = own
		running.Go(func() { defer close(own); results[i] = lane.run() })
	}
	running.Wait()
	if err := endBackground(); err != nil {
		fmt.Println("lanes:", err) // the background lanes take longer
	}
	background.Wait()
	return results
}

func (l Lane) run() Result {
	fmt.Printf("\n=== %s: %s\n", l.Name, l.What)
	began := time.Now()
	r := l.Run()
	r.Lane, r.Took = l.Name, time.Since(began)
	fmt.Println(r.line())
	return r
}

func wanted(only, lane string) bool {
	if only == "" {
		return true
	}
	for _, name := range strings.Split(only, ",") {
		if name == lane {
			return true
		}
	}
	return false
}

// summary prints the results and returns the exit status.
func summary(results []Result) int {
	var total Result
	fmt.Println("\n=== lanes")
	for _, r := range results {
		fmt.Println(r.line())
		total.Passed += r.Passed
		total.Failed += r.Failed
		total.Skipped += r.Skipped
	}
	for _, r := range results {
		for _, line := range r.Figures {
			fmt.Printf("measured in %s: %s\n", r.Lane, line)
		}
	}
	for _, r := range results {
		for _, test := range r.slowest() {
			fmt.Printf("slow in %s: %s\n", r.Lane, test)
		}
	}
	for _, r := range results {
		for reason, n := range r.Reasons {
			fmt.Printf("skipped in %s: %s (%d)\n", r.Lane, reason, n)
		}
	}
	for _, r := range results {
		for _, f := range r.Failures {
			fmt.Printf("FAILED in %s: %s\n", r.Lane, f)
		}
	}
	fmt.Printf("%d passed, %d failed, %d skipped\n", total.Passed, total.Failed, total.Skipped)
	if total.Failed > 0 || total.Passed == 0 {
		return 1
	}
	return 0
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, "lanes:", err)
	os.Exit(1)
}

// workDir contains the programs that lanes build. It is not under version control.
var workDir = filepath.Join(".cache", "lanes")
