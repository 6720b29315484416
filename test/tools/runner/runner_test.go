package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// TestMain starts in the root of the repository, as the runner does.
func TestMain(m *testing.M) {
	if err := os.Chdir("../../.."); err != nil {
		panic(err)
	}
	m.Run()
}

func TestResult(t *testing.T) {
	step := goTest{Flags: "-tags lab", Packages: []string{"./p"}}.step("p")
	const repeat = "CGO_ENABLED=0 SHOAL_OPTIONAL=,${SHOAL_OPTIONAL:-} go test -count=1 -timeout 15m0s -tags lab -run "
	exit := errors.New("exit status 1")
	for name, row := range map[string]struct {
		output   string
		err      error
		passed   int
		failures []Failure
		shown    string
	}{
		"a command without events is one test": {output: "0 issues.", passed: 1},
		"a failed command shows its output": {
			output: "x.go:1: unused", err: exit, failures: []Failure{{"p: exit status 1", step.Command, ""}},
			shown: "unused",
		},
		"a pattern that matches no test fails": {
			output: `{"Action":"pass","Package":"shoal/p"}`, failures: []Failure{{"p: no test ran", step.Command, ""}},
		},
		"only the innermost failure is listed": {
			output: `{"Action":"output","Package":"shoal/p","Test":"TestA/it's_1.2","Output":"wrong\n"}
				{"Action":"fail","Package":"shoal/p","Test":"TestA/it's_1.2"}
				{"Action":"pass","Package":"shoal/p","Test":"TestA/other"}
				{"Action":"fail","Package":"shoal/p","Test":"TestA"}
				{"Action":"fail","Package":"shoal/p"}`,
			err: exit, passed: 1, shown: "wrong",
			failures: []Failure{{"./p TestA/it's_1.2", repeat + `'^TestA$/^it'\''s_1\.2$' ./p`, ""}},
		},
		"the logs of a lab do not hide the last message": {
			output: `{"Action":"output","Package":"shoal/p","Test":"TestA","Output":"    a_test.go:1: seed 1\n"}
				{"Action":"output","Package":"shoal/p","Test":"TestA","Output":"    a_test.go:2: lost:\n"}
				{"Action":"output","Package":"shoal/p","Test":"TestA","Output":"        a request\n"}
				{"Action":"output","Package":"shoal/p","Test":"TestA","Output":"    labtest.go:3: the log of h1\n"}
				{"Action":"fail","Package":"shoal/p","Test":"TestA"}`,
			err: exit, shown: "the log of h1",
			failures: []Failure{{"./p TestA", repeat + "'^TestA$' ./p", "    a_test.go:2: lost:\n        a request\n"}},
		},
		"a test that hangs fails with its package": {
			output: `{"Action":"output","Package":"shoal/p","Test":"TestHangs","Output":"goroutine 1\n"}
				{"Action":"fail","Package":"shoal/p"}`,
			err: exit, failures: []Failure{{"./p TestHangs", repeat + "'^TestHangs$' ./p", ""}}, shown: "goroutine 1",
		},
		"a package that does not compile shows the error": {
			output: `{"Action":"build-output","ImportPath":"shoal/p","Output":"undefined: x\n"}
				{"Action":"fail","Package":"shoal/p"}`,
			err: exit, failures: []Failure{{"./p", repeat + "'.' ./p", ""}}, shown: "undefined: x",
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCollector()
			if err := c.read(strings.NewReader(row.output)); err != nil {
				t.Fatal(err)
			}
			r := c.result(step, row.err)
			if r.Passed != row.passed || !reflect.DeepEqual(r.Failures, row.failures) {
				t.Errorf("%d passed and %q failed, want %d and %q", r.Passed, r.Failures, row.passed, row.failures)
			}
			if !strings.Contains(r.Output, row.shown) {
				t.Errorf("the output %q lacks %q", r.Output, row.shown)
			}
			var summary strings.Builder
			if passed := summarize(&summary, []Result{r}, nil, time.Second); passed != (row.failures == nil) {
				t.Errorf("the run passed: %t\n%s", passed, &summary)
			}
			for _, f := range row.failures {
				if !strings.Contains(summary.String(), f.Message+"    "+f.Repeat) {
					t.Errorf("the summary lacks the message or the command %s:\n%s", f.Repeat, &summary)
				}
			}
		})
	}
}

// TestClassesOfSteps hangs until its timeout unless the light steps and all regular steps run at the same time.
func TestClassesOfSteps(t *testing.T) {
	for slots, light := range map[int]int{1: 1, 2: 1, 8: 4} {
		t.Chdir(t.TempDir())
		if err := os.MkdirAll(workDir, 0o755); err != nil {
			t.Fatal(err)
		}
		var steps []Step
		for i := range slots + light {
			steps = append(steps, Step{Name: strconv.Itoa(i), Command: fmt.Sprintf(
				"test -e alone; touch s%d; until [ $(ls s* | wc -l) = %d ]; do sleep 0.01; done", i, slots+light)})
			if i < light {
				steps[i].Class = Light
			}
		}
		steps = append(steps, exclusive(Step{Name: "alone", Command: "sleep 0.05; touch alone"}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for i, r := range runSteps(ctx, steps, slots) {
			if r.Passed != 1 {
				t.Errorf("step %d with %d slots: %+v", i, slots, r)
			}
		}
	}
}

func TestLabsDoNotInheritGOGC(t *testing.T) {
	steps, err := stepsOf([]string{"cli", "e2e", "race", "upgrade", "conformance", "webui"})
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range steps {
		if env, _, _ := strings.Cut(s.Command, " go test "); strings.Contains(env, "GOGC") {
			t.Errorf("the daemons of %s %s inherit GOGC: %s", s.Suite, s.Name, s.Command)
		}
	}
}

func TestUnknownSuiteIsRejected(t *testing.T) {
	for _, names := range [][]string{
		nil, {"unit", "uint"}, {"shard"}, {"shard", ""}, {"shard", "0"}, {"shard", "4"}, {"shard", "1 2"},
		{"check", "no-such-commit"}, {"check", "--all"},
	} {
		if steps, _, err := selectSteps(names); err == nil {
			t.Errorf("%q selects %d steps", names, len(steps))
		}
	}
}

func TestLeftoverProcessIsKilledAndFailsTheRun(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "sh", "-c", "echo; read -r _")
	cmd.Env = []string{runMarker}
	_, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	if err := errors.Join(inputErr, outputErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	if _, err := output.Read(make([]byte, 1)); err != nil { // the process has its environment now
		t.Fatal(err)
	}
	killed, err := killLeftovers(runMarker, 0)
	if err != nil || len(killed) != 1 || !strings.HasPrefix(killed[0], strconv.Itoa(cmd.Process.Pid)+" ") {
		t.Fatalf("killed %q: %v", killed, err)
	}
	if err := cmd.Wait(); err == nil || !strings.Contains(err.Error(), "killed") {
		t.Errorf("the process ended with %v", err)
	}
	if summarize(new(strings.Builder), []Result{{Passed: 1}}, killed, time.Second) {
		t.Error("the run passed")
	}
}

// CI runs the behavior scripts with one CLI, so it could skip a line that has a condition.
func TestBehaviorScriptsHaveNoConditions(t *testing.T) {
	conditional := regexp.MustCompile(`(?m)^\[!?[a-z-]+\] .*`)
	for name := range strings.SplitSeq(behaviorScripts, "|") {
		archive, err := os.ReadFile("test/conformance/testdata/together/" + name + ".txtar")
		if err != nil {
			t.Fatal(err)
		}
		script, _, _ := strings.Cut(string(archive), "\n-- ")
		if line := conditional.FindString(script); line != "" {
			t.Errorf("%s has the conditional line %q: remove the script from behaviorScripts", name, line)
		}
	}
}

func TestRaceDetectorCoversTheConcurrentPackages(t *testing.T) {
	_, packages, err := splitByConcurrency()
	if err != nil {
		t.Fatal(err)
	}
	beside := map[string][]string{}
	for _, p := range packages {
		if beside[p.ImportPath], err = p.testsBesideRace(); err != nil {
			t.Fatal(err)
		}
	}
	for path, want := range map[string]bool{"node/vrrp": true, "overlay/endpoint": true, "control/scheduler": false} {
		if _, got := beside["shoal/"+path]; got != want {
			t.Errorf("%s runs under the race detector: %t", path, got)
		}
	}
	tests := beside["shoal/control/leader"]
	if !slices.Contains(tests, "TestFullNetwork") || !slices.Contains(tests, "TestUpdateKeepsItsFloor") {
		t.Errorf("the suite unit must keep the tests of limits and properties, but has only %v", tests)
	}
}
