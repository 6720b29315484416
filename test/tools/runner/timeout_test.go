package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

const crashingTests = `package p
import ("os"; "sync"; "syscall"; "testing"; "time")
func TestHangs(t *testing.T) {
	for _, name := range []string{"a", "b"} {
		t.Run(name, func(t *testing.T) { t.Log("unrelated"); t.Parallel(); time.Sleep(time.Hour) })
	}
}
func TestPanics(t *testing.T) { t.Log("unrelated"); panic("broken") }
func TestUnlocks(t *testing.T) { t.Log("unrelated"); new(sync.Mutex).Unlock() }
func TestIsKilled(t *testing.T) { t.Log("unrelated"); syscall.Kill(os.Getpid(), syscall.SIGKILL) }
func TestPasses(t *testing.T) {}
`

// TestCrashIsNamedAndSparesSeparateTests uses the real go test, because the events of a crash are not documented.
func TestCrashIsNamedAndSparesSeparateTests(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := errors.Join(os.MkdirAll(workDir, 0o755), os.WriteFile("go.mod", []byte("module p\ngo 1.27\n"), 0o644),
		os.WriteFile("p_test.go", []byte(crashingTests), 0o644)); err != nil {
		t.Fatal(err)
	}
	command := goTest{}.separately([]string{"TestHangs", "TestPanics", "TestUnlocks", "TestIsKilled", "TestPasses"})
	r := Step{Command: strings.Replace(command, packageTimeout.String(), "3s", 1)}.run(t.Context(), nil)
	causes := map[string]string{
		"./p TestHangs/a": "test timed out", "./p TestHangs/b": "test timed out", "./p TestPanics": "panic: broken",
		"./p TestUnlocks": "unlock of unlocked mutex", "./p TestIsKilled": "signal: killed",
	}
	if r.Passed != 1 || len(r.Failures) != len(causes) {
		t.Fatalf("%d tests passed, and these failed: %q", r.Passed, r.Failures)
	}
	for _, f := range r.Failures {
		if cause, known := causes[f.Name]; !known || !strings.Contains(f.Message, cause) {
			t.Errorf("%s has the message %q, want %q", f.Name, f.Message, cause)
		}
	}
}

func TestSummaryWarnsBeforeAPackageTimesOut(t *testing.T) {
	for elapsed, want := range map[time.Duration]bool{9 * time.Minute: false, 11 * time.Minute: true} {
		run := fmt.Sprintf(`{"Action":"pass","Package":"shoal/p","Test":"TestA"}
			{"Action":"pass","Package":"shoal/p","Elapsed":%.3f}
		`, elapsed.Seconds())
		c := newCollector()
		if err := c.read(strings.NewReader(run + run)); err != nil { // separate runs do not add up
			t.Fatal(err)
		}
		var summary strings.Builder
		passed := summarize(&summary, []Result{c.result(goTest{}.step("p"), nil)}, nil, time.Hour)
		if !passed || strings.Contains(summary.String(), "of its timeout") != want {
			t.Errorf("after %s, the summary is:\n%s", elapsed, &summary)
		}
	}
}
