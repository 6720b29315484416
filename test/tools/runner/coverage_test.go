package main

import (
	"errors"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// suitesOfCI returns the suites that .ci/run passes to the runner.
func suitesOfCI(t *testing.T, args ...string) (names []string) {
	t.Helper()
	cmd := exec.Command(".ci/run", args...)
	cmd.Env = append(os.Environ(), "MAKEFLAGS=--silent RUNNER=echo", "MAKELEVEL=")
	out, err := cmd.Output()
	names = strings.Fields(string(out))
	if err == nil && len(names) == 2 && names[0] == "shard" {
		names, err = shardSuites(names[1])
	}
	if err != nil || len(names) == 0 {
		t.Fatalf(".ci/run %v printed %q: %v", args, out, err)
	}
	return names
}

// commandsOutsideCI returns the text of the files that run tests without the runner.
func commandsOutsideCI(t *testing.T) string {
	t.Helper()
	makefile, makeErr := os.ReadFile("Makefile")
	parts, partsErr := os.ReadFile("test/tools/testall/parts.go")
	if err := errors.Join(makeErr, partsErr); err != nil {
		t.Fatal(err)
	}
	return string(makefile) + string(parts)
}

func TestShardsCoverEverySuite(t *testing.T) {
	outside := commandsOutsideCI(t)
	var sharded []string
	for shard := 1; shard <= shards; shard++ {
		sharded = append(sharded, suitesOfCI(t, strconv.Itoa(shard))...)
		if !strings.Contains(outside, `".ci/run `+strconv.Itoa(shard)) {
			t.Errorf("make test-all omits shard %d", shard)
		}
	}
	whole := suitesOfCI(t)
	slices.Sort(sharded)
	slices.Sort(whole)
	if !slices.Equal(sharded, whole) {
		t.Errorf("the shards run %v, but .ci/run runs %v", sharded, whole)
	}
	for _, suite := range suites {
		if !slices.Contains(whole, suite.Name) && suite.Name != "rules" && // a part of the suite unit
			!strings.Contains(outside, "runner "+suite.Name+`"`) {
			t.Errorf("neither CI nor make test-all runs the suite %s", suite.Name)
		}
	}
}

func allSteps(t *testing.T) (steps []Step) {
	t.Helper()
	for _, suite := range suites {
		own, err := suite.list()
		if err != nil {
			t.Fatal(err)
		}
		steps = append(steps, own...)
	}
	return steps
}

func TestEveryLabTestRunsSomewhere(t *testing.T) {
	packages, err := listPackages("lab,bind")
	if err != nil {
		t.Fatal(err)
	}
	var selections []selection
	for _, step := range allSteps(t) {
		if strings.Contains(step.Command, "-tags lab") {
			selections = append(selections, step.Tests...)
		}
	}
	named := regexp.MustCompile(`\bTest[A-Z]\w+`).FindAllString(commandsOutsideCI(t), -1)
	var existing []string
	for _, p := range packages {
		tests, err := p.labTests()
		if err != nil {
			t.Fatal(err)
		}
		existing = append(existing, tests...)
		for _, name := range tests {
			selects := func(s selection) bool { return s.includes(testID{p.ImportPath, name}) }
			if !slices.ContainsFunc(selections, selects) && !slices.Contains(named, name) {
				t.Errorf("no suite or make target runs %s of %s", name, p.dir())
			}
		}
	}
	for _, name := range named {
		if !slices.Contains(existing, name) {
			t.Errorf("the Makefile or make test-all selects %s, which does not exist", name)
		}
	}
}

func TestEveryStepRestrictsSkips(t *testing.T) {
	for _, s := range allSteps(t) {
		if strings.Contains(s.Command, "go test") && !strings.Contains(s.Command, "SHOAL_OPTIONAL=") {
			t.Errorf("%s %s may skip any test: %s", s.Suite, s.Name, s.Command)
		}
	}
}

func TestStepFailsIfATestDidNotRun(t *testing.T) {
	const output = `{"Action":"pass","Package":"shoal/p","Test":"TestLab/Mesh"}
		{"Action":"pass","Package":"shoal/p","Test":"TestLab/Names/IPv4"}
		{"Action":"pass","Package":"shoal/p","Test":"TestLab/Names"}
		{"Action":"pass","Package":"shoal/p","Test":"TestLab"}
		{"Action":"pass","Package":"shoal/q","Test":"TestOther"}
	`
	skipped := func(pkg, test, feature string) string {
		id := `"Package":"shoal/` + pkg + `","Test":"` + test + `"`
		return `{"Action":"output",` + id + `,"Output":"x_test.go:1: needs ` + feature + `: missing"}` + "\n" +
			`{"Action":"skip",` + id + `}`
	}
	for _, row := range []struct{ run, more, want string }{
		{run: "^TestLab$/^(Mesh|Names)$"},
		{run: "^TestLab$/^(Mesh|Names)$/^IPv4$"},
		{run: "^TestLab$/^(Mesh|Renamed)$", want: "./p ^TestLab$/^Renamed$"},
		{run: "^TestLab$/^Renamed$", want: "./p ^TestLab$/^Renamed$"},
		{run: "^TestLab$/^Mesh$/^IPv4$", want: "./p ^TestLab$/^Mesh$/^IPv4$"},
		{run: "^Test(Lab|Renamed)$/^Mesh$", want: "./p ^TestRenamed$"},
		{run: "^TestLab$|^TestOther$", want: "./p ^TestOther$"},
		{more: skipped("dataplane/ipvs", "TestLabSuite", "ipvs")},
		{more: skipped("p", "TestFirewalls", "firewalls")},
		{more: skipped("p", "TestIPVS", "ipvs"), want: "./p TestIPVS"},
		{more: skipped("test/e2e", "TestLab/New", "ipvs"), want: "./test/e2e TestLab/New"},
	} {
		c := newCollector()
		if err := c.read(strings.NewReader(output + row.more)); err != nil {
			t.Fatal(err)
		}
		var failures []string
		for _, f := range c.result(labTest("./p").only(row.run).step("p"), nil).Failures {
			failures = append(failures, f.Name)
		}
		if got := strings.Join(failures, ", "); got != row.want {
			t.Errorf("-run %q with %s: the failures are %q, want %q", row.run, row.more, got, row.want)
		}
	}
}
