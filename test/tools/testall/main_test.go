package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const commit = "git -c user.name=test -c user.email=test@example.com commit -q --allow-empty -m test"

func shell(t *testing.T, command string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
}

// cancelOn interrupts a run when a part prints "interrupt".
type cancelOn struct {
	strings.Builder
	cancel func()
}

func (c *cancelOn) Write(p []byte) (int, error) {
	if slices.Contains(strings.Split(string(p), "\n"), "interrupt") {
		c.cancel()
	}
	return c.Builder.Write(p)
}

func TestRunResumesAtTheSameCommit(t *testing.T) {
	outside := t.TempDir()
	t.Setenv("OUTSIDE", outside)
	t.Chdir(t.TempDir())
	shell(t, "git init -q; "+commit)
	r := run{history: history(filepath.Join(outside, "history"))}
	for _, name := range []string{"a", "b", "c"} {
		r.parts = append(r.parts, part{name, "echo ran " + name + ` $RAPID_SEED; [ ` + name + ` != b ] || eval "$B"`})
	}
	seeds := map[string]string{}
	for _, row := range []struct {
		name, before, seed, b string
		ran, status           string
		passes, sameSeed      bool
	}{
		{name: "an interruption", b: "echo interrupt; sleep 60", ran: "ab", status: `a +passed.*\nb +interrupted`},
		{name: "a failure", b: "false", ran: "bc", status: `b +FAILED.* never *\nc +passed`},
		{name: "the failed part", ran: "b", passes: true, sameSeed: true, status: `b +passed`},
		{name: "a cut-off record", before: `printf '\n{"Part":' >>$OUTSIDE/history`, passes: true},
		{name: "another seed", seed: "7", ran: "abc", passes: true, status: `a +passed with SEED=7 `},
		{name: "the same seed", seed: "7", passes: true},
		{name: "a modified tree", before: "touch file", ran: "abc", passes: true, status: "UNCOMMITTED"},
		{name: "a tree that is still modified", ran: "abc", passes: true},
		{name: "a new commit", before: "git add file; " + commit, b: "false", ran: "abc",
			status: `b +FAILED with SEED=\d+ +[0-9a-f]{8} `},
		{name: "a commit during a part", b: commit, ran: "bc", passes: true, status: `a +not run.*\nb +not run`},
	} {
		shell(t, row.before)
		t.Setenv("B", row.b)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		out := &cancelOn{cancel: cancel}
		r.out = out
		if err := r.resume(ctx, row.seed); (err == nil) != row.passes {
			t.Errorf("%s: the run ended with %v", row.name, err)
		}
		if err := r.report(); err != nil {
			t.Fatal(err)
		}
		ran := ""
		for _, match := range regexp.MustCompile(`(?m)^ran (.) (\d+)$`).FindAllStringSubmatch(out.String(), -1) {
			if row.sameSeed && seeds[match[1]] != match[2] {
				t.Errorf("%s: the seed changed from %s to %s", row.name, seeds[match[1]], match[2])
			}
			ran, seeds[match[1]] = ran+match[1], match[2]
		}
		if ran != row.ran || !regexp.MustCompile(row.status).MatchString(out.String()) {
			t.Errorf("%s: want the parts %q and the status %q, got:\n%s", row.name, row.ran, row.status, out)
		}
	}
}

func TestInvalidInputIsRejected(t *testing.T) {
	t.Chdir(t.TempDir()) // no part can run here
	t.Setenv("SEED", "x")
	for name, want := range map[string]string{"smi": `unknown part "smi"`, "sim": `invalid SEED "x"`} {
		if err := start(false, []string{name}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", name, err, want)
		}
	}
}

func TestPartsIncludeEveryMachine(t *testing.T) {
	makefile, err := os.ReadFile("../../../Makefile")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range strings.Fields(string(regexp.MustCompile(`MACHINES := (.+)`).FindSubmatch(makefile)[1])) {
		if _, err := selectParts(parts, []string{"machine-" + name}); err != nil {
			t.Error(err)
		}
	}
}
