package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
)

// event is a line of go test -json.
type event struct {
	Action, Package, Test, Output string
	Key, Value                    string  // of an attribute
	Elapsed                       float64 // in seconds
}

// testID identifies a test, or a package if the name is empty.
type testID struct{ pkg, name string }

// contains reports whether other is a subtest of the test, or a test of the package.
func (id testID) contains(other testID) bool {
	return id != other && id.pkg == other.pkg && (id.name == "" || strings.HasPrefix(other.name, id.name+"/"))
}

// collector counts the events of one step. It keeps the output of failed tests only.
type collector struct {
	passed int
	skips  map[string]int
	// cached counts the packages whose results came from Go's test cache.
	cached int
	failed []testID
	// ended lists the tests that passed, failed or were skipped. orphans are the skipped tests that no suite runs.
	ended, orphans []testID
	// messages has the last message of each failed test.
	messages map[testID]string
	// running has the output of the tests that have not ended.
	running map[testID][]string
	// shown is the output of the failed tests, and other is the output that belongs to no test.
	shown, other strings.Builder
	attributes   []string
	sawEvent     bool
	// longest is the longest run of a package that passed.
	longest time.Duration
}

func newCollector() *collector {
	return &collector{skips: map[string]int{}, messages: map[testID]string{}, running: map[testID][]string{}}
}

// maxLine is the size limit of one line of output, in bytes.
const maxLine = 16 << 20

func (c *collector) read(r io.Reader) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, maxLine)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil || e.Action == "" {
			fmt.Fprintln(&c.other, lines.Text())
			continue
		}
		c.sawEvent = true
		c.add(e)
	}
	return lines.Err()
}

func (c *collector) add(e event) {
	id := testID{e.Package, e.Test}
	if e.Test != "" && slices.Contains([]string{"pass", "fail", "skip"}, e.Action) {
		c.ended = append(c.ended, id)
	}
	switch e.Action {
	case "attr":
		c.attributes = append(c.attributes, fmt.Sprintf("%s %s: %s", e.Test, e.Key, e.Value))
	case "build-output":
		c.other.WriteString(e.Output)
	case "output":
		c.running[id] = append(c.running[id], e.Output)
		if e.Test == "" && strings.HasPrefix(e.Output, "ok ") && strings.Contains(e.Output, "\t(cached)") {
			c.cached++
		}
	case "pass":
		if e.Test != "" {
			c.passed++
		} else {
			c.longest = max(c.longest, time.Duration(e.Elapsed)*time.Second)
		}
		delete(c.running, id)
	case "skip":
		if e.Test != "" {
			feature := missingFeature(c.running[id])
			c.skips[feature]++
			if runsNowhere(id, feature) {
				c.orphans = append(c.orphans, id)
			}
		}
		delete(c.running, id)
	case "fail":
		c.fail(id)
	}
}

// fail records a failure. A test that is still running when its package fails has hung or crashed, so it fails too.
func (c *collector) fail(id testID) {
	unfinished := slices.SortedFunc(maps.Keys(c.running), func(x, y testID) int { return cmp.Compare(y.name, x.name) })
	unfinished = slices.DeleteFunc(unfinished, func(other testID) bool { return id.name != "" || !id.contains(other) })
	failed := append(unfinished, id)
	// go test attributes a crash to whichever test printed last, or to the package.
	var cause string
	for _, each := range failed {
		if i := slices.IndexFunc(c.running[each], crashMessage.MatchString); i >= 0 {
			cause = "    " + strings.TrimSpace(c.running[each][i]) + "\n"
		}
	}
	for _, each := range failed {
		output := strings.Join(c.running[each], "")
		c.shown.WriteString(output)
		c.messages[each] = lastMessage(output) + cause
		delete(c.running, each)
		if !slices.ContainsFunc(c.failed, each.contains) { // the innermost failure is the most precise
			c.failed = append(c.failed, each)
		}
	}
}

// crashMessage matches the line that says why a test binary ended early. A timeout is also a panic.
var crashMessage = regexp.MustCompile(`^(panic|fatal error|signal): `)

// testMessage matches a message from a test file, with up to ten continuation lines.
var testMessage = regexp.MustCompile(`(?m)^    \w+_test\.go:\d+: .*\n(?:        .*\n){0,10}`)

// lastMessage returns the message that most likely explains a failure. The end of the output does not, because a lab
// adds the logs of its daemons.
func lastMessage(output string) string {
	messages := testMessage.FindAllString(output, -1)
	if len(messages) == 0 {
		return ""
	}
	return messages[len(messages)-1]
}

// missingFeature returns the feature that test/framework/need names in the output of a skipped test.
func missingFeature(output []string) string {
	for _, line := range output {
		if _, rest, found := strings.Cut(line, ": needs "); found {
			feature, _, _ := strings.Cut(rest, ":")
			return feature
		}
	}
	return "no reason given"
}

// result returns the result of a step whose command ended with err.
func (c *collector) result(s Step, err error) Result {
	r := Result{Suite: s.Suite, Step: s.Name, Passed: c.passed, Cached: c.cached, Skips: c.skips}
	r.Attributes, r.LongestPackage, r.Timeout = c.attributes, c.longest, s.Timeout
	for _, id := range c.failed {
		repeat := s.Command
		if s.Repeat != nil {
			repeat = s.Repeat(id.pkg, id.name)
		}
		name := words(relative(id.pkg), id.name)
		r.Failures = append(r.Failures, Failure{Name: name, Repeat: repeat, Message: c.messages[id]})
	}
	switch {
	case len(r.Failures) > 0:
	case err != nil:
		r.Failures = []Failure{{Name: fmt.Sprintf("%s: %v", s.Name, err), Repeat: s.Command}}
	case !c.sawEvent:
		r.Passed = 1
	case r.Passed+r.skipped() == 0:
		r.Failures = []Failure{{Name: s.Name + ": no test ran", Repeat: s.Command}}
	default:
		r.Failures = c.testsNotRun(s)
	}
	if len(r.Failures) > 0 {
		r.Output = c.other.String() + c.shown.String() + "complete output: " + s.logFile() + "\n"
	}
	return r
}

// testsNotRun returns a failure for each test that a successful step was expected to run, or to leave to another step.
func (c *collector) testsNotRun(s Step) (failures []Failure) {
	for _, tests := range s.Tests {
		for _, part := range tests.unmatched(c.ended) {
			failures = append(failures, Failure{Name: words(tests.path, part), Repeat: s.Command,
				Message: "    no test matches this pattern: update it in test/tools/runner\n"})
		}
	}
	for _, id := range c.orphans {
		failures = append(failures, Failure{Name: words(relative(id.pkg), id.name), Repeat: s.Command,
			Message: "    the test was skipped, and no virtual machine runs it: add it to test/tools/runner/vm.go\n"})
	}
	return failures
}
