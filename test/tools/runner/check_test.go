package main

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// TestCheckSelectsAffectedTests describes each selected step as "SUITE STEP:", followed by its command.
func TestCheckSelectsAffectedTests(t *testing.T) {
	t.Setenv("SHOAL_RACE_FOLLOWS", "1")
	all, err := stepsOfCI()
	if err != nil {
		t.Fatal(err)
	}
	const cluster, upgrade = "race cluster:", "^TestUpgrade$/^newest$"
	for file, row := range map[string]struct{ runs, omits []string }{
		"docs/reference/metrics.md": {
			runs:  []string{"./test/lint ", "./node/metrics "},
			omits: []string{"golangci", cluster, "cli scripts:", "integration ", "./control/scheduler "},
		},
		"control/scheduler/new_test.go": {
			runs:  []string{"lint golangci-lint:", "./control/scheduler "},
			omits: []string{cluster, "cli scripts:", "./control/leader "},
		},
		"control/scheduler/deleted.go": {
			runs:  []string{"./control/scheduler ", "./control/leader ", cluster, "cli scripts:"},
			omits: []string{upgrade, "eBPF objects:", "web UI:", "./dns/zone ", "integration dataplane/nft:", "vm "},
		},
		"control/api/service.go":        {runs: []string{upgrade}},
		"node/volume/record.go":         {runs: []string{upgrade}},
		"dataplane/netfilter/write.go":  {runs: []string{"integration dataplane/hostfirewall:"}},
		"dataplane/httpproxy/auth.go":   {runs: []string{"integration test/integration/https:"}},
		"cmd/netctl/ui/web/src/app.tsx": {runs: []string{"web UI:", "webui browser:"}, omits: []string{cluster}},
		"node/builder/protocol/new.go":  {runs: []string{"builder unit tests:"}},
		"test/e2e/ipv6_test.go": {
			runs:  []string{"^TestLab$/^(DualStack|HostWithoutIPv6|Mesh6)$", "^(TestUnderlayOfIPv6)$", cluster},
			omits: []string{"vm ", "cli scripts:"},
		},
		"node/daemon/daemon.go": {runs: []string{"cli node scripts:", "TestResumeFails"}},
		"go.sum":                {runs: []string{"./dns/zone ", "integration dataplane/nft:", cluster}},
		"overlay/fastpath/bpf/mesh.h": {
			runs:  []string{"eBPF objects:", "integration test/integration/ports:", "fastpath.test", "(SilentNode)"},
			omits: []string{"ipvs.test", "web UI:"},
		},
	} {
		c, err := newChange([]string{file})
		if err != nil {
			t.Fatal(err)
		}
		steps, omitted := checkSteps(all, c)
		var selected strings.Builder
		for _, s := range steps {
			selected.WriteString("\n" + s.Suite + " " + s.Name + ": " + s.Command + " ")
		}
		for _, part := range slices.Concat(row.runs, row.omits) {
			if want := slices.Contains(row.runs, part); strings.Contains(selected.String(), part) != want {
				t.Errorf("%s selects %q: %t", file, part, !want)
			}
		}
		if !strings.Contains(omitted, " soak,") || strings.Contains(omitted, " unit,") {
			t.Errorf("%s omits:\n%s", file, omitted)
		}
	}
}

func TestAreasMatchTheRepository(t *testing.T) {
	steps, err := integrationSteps()
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range steps {
		if _, listed := areas[s.Name]; !listed && strings.HasPrefix(s.Name, "test/") {
			t.Errorf("add %s to areas", s.Name)
		}
	}
	subtests, tests, err := e2eTestsByFile()
	if err != nil {
		t.Fatal(err)
	}
	for dir, paths := range areas {
		if strings.HasPrefix(dir, "test/e2e/") && len(subtests[dir])+len(tests[dir]) == 0 {
			t.Errorf("update areas: %s has no test", dir)
		}
		for _, path := range append(paths, dir) {
			if _, err := os.Stat(path); err != nil {
				t.Errorf("update areas: %v", err)
			}
		}
	}
}

func TestOnlySelfContainedTestsAreCached(t *testing.T) {
	t.Setenv("SHOAL_RACE_FOLLOWS", "")
	for _, row := range []struct {
		dir, seed string
		cached    bool
	}{
		{"control/scheduler", "", true}, {"control/scheduler", "7", false}, {"test/lint/names", "", false},
		{"internal/durable", "", false},
	} {
		t.Setenv("RAPID_SEED", row.seed)
		steps, err := unitSteps()
		i := slices.IndexFunc(steps, func(s Step) bool { return strings.Contains(s.Command+" ", " ./"+row.dir+" ") })
		if err != nil || i < 0 {
			t.Fatalf("no step runs %s: %v", row.dir, err)
		}
		if strings.Contains(steps[i].Command, "-count=1") == row.cached {
			t.Errorf("%+v: %s", row, steps[i].Command)
		}
	}
}

func TestChangedFilesIncludeCommitsAndTheWorkingTree(t *testing.T) {
	t.Chdir(t.TempDir())
	const script = `git init -q; git config user.name test; git config user.email test@example.com
		echo ignored >.gitignore; echo text >moved; touch kept edited; git add .; git commit -qm first
		git checkout -q --track -b topic; git mv moved renamed; git commit -qm second
		echo text >edited; touch ignored 'new filé'`
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for base, want := range map[string]string{"": "edited,moved,renamed,new filé", "HEAD": "edited,new filé"} {
		if files, _, err := changedFiles(base); err != nil || strings.Join(files, ",") != want {
			t.Errorf("since %q: got %q and %v, want %s", base, files, err, want)
		}
	}
}
