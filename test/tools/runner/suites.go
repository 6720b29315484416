package main

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
)

// Suite is a named group of steps.
type Suite struct {
	Name, Description string
	Steps             func() ([]Step, error)
}

// suites lists the suites in the order in which their steps start. The longest steps on labs come first, so that the
// short steps fill the slots at the end.
var suites = []Suite{
	{"lint", "golangci-lint on the main module", fixed([]Step{lintStep(".")})},
	{"rules", "the project's own rules, which the suite unit also runs", fixed(ruleSteps())},
	{"lint-extra", "linters for the web UI, eBPF and the test clients", fixed(extraLintSteps())},
	{"builder", "linters and unit tests of the module cmd/shoal-build", fixed(builderSteps())},
	{"cli", "a cluster of three hosts, driven by the docker CLI", fixed(cliSteps())},
	{"unit", "go test ./...", unitSteps},
	{"race", "the race detector on the concurrent packages and on a cluster", raceSteps},
	{"upgrade", "rolling upgrades under load from each released version", fixed(upgradeSteps())},
	{"e2e", "clusters that serve traffic while their components fail", fixed(e2eSteps())},
	{"sim", "many nodes in one process, with faults", fixed(simSteps())},
	{"conformance", "an old docker CLI and other API clients", fixed(conformanceSteps())},
	{"webui", "the web UI in Chromium", fixed(webUISteps())},
	{"integration", "packages on the real kernel and containerd", integrationSteps},
	{"soak", "two minutes of all features together, with faults", fixed(soakSteps())},
	{"demo", "the script of make demo", fixed(demoSteps())},
	{"clients", "netctl builds for macOS and Windows", fixed(clientSteps())},
	{"extra", "slow tests that CI leaves out", fixed(extraSteps())},
	{"vm", "tests that need IPVS or WireGuard, in QEMU", fixed(vmSteps(machines))},
	{"vm-extra", "more tests in QEMU", fixed(vmSteps(moreMachines))},
}

func fixed(steps []Step) func() ([]Step, error) { return func() ([]Step, error) { return steps, nil } }

func exclusive(s Step) Step {
	s.Class = Exclusive
	return s
}

func light(s Step) Step {
	s.Class = Light
	return s
}

// lintStep runs golangci-lint on the module in a directory.
func lintStep(dir string) Step {
	return Step{Name: "golangci-lint", Command: "test/lint/golangci " + dir, Nice: lowestPriority}
}

func ruleSteps() []Step {
	return []Step{goTest{Packages: []string{"./test/lint/..."}}.step("architecture and names")}
}

func extraLintSteps() []Step {
	return []Step{
		light(Step{Name: "web UI", Command: "cmd/netctl/ui/web/build check"}),
		light(goTest{Require: "clang", Run: generatedTest, Packages: []string{"./test/lint"}}.step("eBPF objects")),
		lintStep("test/conformance/goclient"),
		// The module has only a main function around the docker CLI, which takes minutes to analyze.
		light(Step{Name: "gofmt", Command: "! gofmt -l test/conformance/cli | grep ."}),
	}
}

func builderSteps() []Step {
	const tests = lessGC + " CGO_ENABLED=0 go test -C cmd/shoal-build -json -count=1 -vet=off ./..."
	return []Step{lintStep("cmd/shoal-build"), {Name: "unit tests", Command: tests, Nice: lowestPriority}}
}

// generatedTest compiles the eBPF programs. The suite lint-extra runs it, because it requires clang.
const generatedTest = "^TestGenerated$"

// unitSteps runs all unit tests. With SHOAL_RACE_FOLLOWS, it leaves out those that the suite race runs in full.
func unitSteps() ([]Step, error) {
	tests := goTest{Env: fixedSeed, Flags: "-p 4", Skip: generatedTest, Packages: []string{"./..."}}
	if os.Getenv("SHOAL_RACE_FOLLOWS") == "" {
		return []Step{tests.step("packages")}, nil
	}
	all, allErr := listPackages("shoal/...")
	concurrent, err := concurrentPackages()
	err = errors.Join(err, allErr)
	tests.Packages = nil
	rest, names := tests, []string(nil)
	rest.Flags = "-p 2" // each of these tests uses a whole CPU
	for _, p := range all {
		if !slices.ContainsFunc(concurrent, func(c goPackage) bool { return c.Dir == p.Dir }) {
			tests.Packages = append(tests.Packages, relative(p.ImportPath))
			continue
		}
		own, ownErr := p.testsBesideRace()
		if err = errors.Join(err, ownErr); len(own) > 0 {
			rest.Packages, names = append(rest.Packages, relative(p.ImportPath)), append(names, own...)
		}
	}
	return []Step{tests.step("sequential packages"), rest.only(anyOf(names)).step("properties and limits")}, err
}

// labFeatures lists what every test on a lab needs.
const labFeatures = "root,netns,vxlan,nft,containerd"

// labTest describes the tests of one package that have the build tag lab. They require labFeatures and features.
func labTest(pkg, features string) goTest {
	return goTest{Flags: "-tags lab", Require: strings.Trim(labFeatures+","+features, ","), Packages: []string{pkg}}
}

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

// bulkTests matches tests of size and load limits. The race detector makes them about ten times slower, so they would
// measure the detector. The suite unit runs them.
var bulkTests = regexp.MustCompile("^Test(AFloodOfBodiesIsCheap|AssignmentOfAnySize|EveryRouteBoundsBodies|" +
	"ExecsAreBounded|FullNetwork|LargeEntriesAreBounded|LargestService|LimitsOfStoredObjects|RestoreInBatches|" +
	"NothingWaitsForAWrongClock|StoredValuesStay)$")

// fixedSeed gives the property tests the same inputs in every run, unless the caller sets another seed.
const fixedSeed = "RAPID_SEED=${RAPID_SEED:-1}"

func raceSteps() ([]Step, error) {
	packages := goTest{
		Env:   "CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 RAPID_CHECKS=5 " + fixedSeed,
		Flags: "-race -p 3", Skip: bulkTests.String(),
	}
	concurrent, err := concurrentPackages()
	for _, p := range concurrent {
		packages.Packages = append(packages.Packages, relative(p.ImportPath))
	}
	cluster := labTest("./test/e2e", "").with(`SHOAL_LAB_DAEMON="$PWD/bin/race/shoald" SHOAL_LAB_PATIENCE=3`)
	return []Step{
		exclusive(packages.step("packages")),
		// The suite e2e uses the same lab, so one of the two steps would only wait in its slot.
		exclusive(cluster.only("^TestLab$/^(Mesh|Names|ScaleUpDown|LeaderKilled)$").step("cluster")),
	}, err
}

func conformanceTest(features string) goTest {
	g := labTest("./test/conformance", "docker-cli,docker-registry,"+features)
	g.Flags += " -parallel 8"
	return g
}

// cliSteps has two steps, because the node scripts take longer and mostly wait. The next suite starts in the meantime.
func cliSteps() []Step {
	tests := conformanceTest("")
	return []Step{
		tests.only("^TestNodeScripts$").step("node scripts"),
		tests.only("^TestScripts$/^newest$").step("scripts"),
	}
}

// behaviorScripts lists the scripts about what the daemon does with tasks. They have no line for a specific CLI, so
// CI runs them only with the newest CLI.
const behaviorScripts = "attachable|jobs|place|rotate|scale|sight|trouble|volume"

// conformanceSteps leaves out the tests that make stacks and make test-builder run. It also leaves out the CLI in
// PATH, which differs between machines. The newest and the oldest CLI together run every line of the scripts.
func conformanceSteps() []Step {
	rest := conformanceTest("docker-clients,shoal-build")
	newestOnly := "^TestScripts$/^debian$/^together$/^(" + behaviorScripts + ")$"
	return []Step{
		rest.only("^TestScripts$/^debian$").except(newestOnly).step("docker 20.10"),
		rest.except("^Test(Scripts|NodeScripts|Stacks|NFS|Build)$|" + ansibleTest).step("clients"),
	}
}

// These tests are slow, so they run in the suite extra, outside CI.
const (
	ansibleTest           = "^TestClients$/^all$/^ansible$"
	nativeSnapshotterTest = "^TestSuiteWithoutOverlay$"
)

func extraSteps() []Step {
	return []Step{
		labTest("./bench/engine", kernelFeatures).step("bench/engine"),
		labTest("./bench/mesh", kernelFeatures).step("bench/mesh"),
		conformanceTest("docker-clients").only(ansibleTest).step("ansible"),
		labTest("./node/runtime/containerd", "").only(nativeSnapshotterTest).step("native snapshotter"),
	}
}

// kernelFeatures lists what the suites e2e and integration require of the machine.
const kernelFeatures = "bridge,haproxy,xfs,ext4,socket-hooks,fast-path"

func e2eSteps() []Step {
	e2e := labTest("./test/e2e", kernelFeatures)
	return []Step{
		e2e.only("^TestLab$").step("shared lab"), e2e.except("^TestLab$").step("special labs"),
		labTest("./test/system/migrate", "dockerd").only("^TestOneService$").step("migration"),
	}
}

// upgradeSteps runs alone. No request may be lost, and a stopping task has only one second to accept its last
// connections.
func upgradeSteps() []Step { return []Step{exclusive(labTest("./test/upgrade", "").step("releases"))} }

// simSteps leaves TestLarge to make sim.
func simSteps() []Step {
	tests := goTest{Require: "simulation", Skip: "^TestLarge$", Packages: []string{"./test/sim"}}
	return []Step{tests.with("SHOAL_SIM=short SHOAL_SIM_SEED=${SHOAL_SIM_SEED:-1}").step("short")}
}

// soakSteps runs alone, because planned operations may lose no request.
func soakSteps() []Step {
	tests := labTest("./test/soak", "ext4,clock").only("^TestSoak$")
	return []Step{exclusive(tests.with("SHOAL_SOAK_SEED=${SHOAL_SOAK_SEED:-1}").step("short"))}
}

// demoSteps runs alone for the same reason. Its lab does not conflict with that of make lab.
func demoSteps() []Step {
	const command = "LAB=/run/shoal-demo test/tools/demo/run -prefix demo -subnet 10.96.255.0/24"
	return []Step{exclusive(Step{Name: "script", Command: command})}
}

func clientSteps() []Step {
	return []Step{{Name: "macOS and Windows", Command: "make clients", Nice: lowestPriority}}
}

func webUISteps() []Step {
	return []Step{labTest("./test/integration/webui", "busybox,browser,docker-registry").step("browser")}
}

// ownSuite lists the packages with lab tests that another suite or a make target runs.
var ownSuite = []string{
	"./test/e2e", "./test/conformance", "./test/upgrade", "./test/integration/webui", "./test/system/machine",
	"./test/system/migrate", "./bench/engine", "./bench/mesh", "./test/soak",
}

// lightPackages matches the packages whose lab tests start no containers. Most of them wait for the kernel to create
// and remove links, or for a packet that must not arrive.
var lightPackages = regexp.MustCompile(`^\./(dataplane/|overlay/|node/(plan|resolver|volume|vrrp)$|packaging$|` +
	`test/integration/crash$)`)

// integrationSteps returns one step for each other package that has tests with the build tag lab. The step runs only
// those tests, because the suite unit runs the others.
func integrationSteps() (steps []Step, err error) {
	packages, err := listPackages("-tags", "lab", "shoal/...")
	if err != nil {
		return nil, err
	}
	for _, p := range packages {
		files, filesErr := p.filesWith(labConstraint, p.testFiles())
		tests, err := p.testsIn(files)
		if err := errors.Join(filesErr, err); err != nil {
			return nil, err
		}
		dir := relative(p.ImportPath)
		if len(tests) == 0 || slices.Contains(ownSuite, dir) {
			continue
		}
		step := labTest(dir, kernelFeatures+",redis,dockerd,servers,ufw,wireguard-go").with(fixedSeed).
			only(anyOf(tests)).except(nativeSnapshotterTest).step(dir[2:])
		if lightPackages.MatchString(dir) {
			step = light(step)
		}
		steps = append(steps, step)
	}
	return steps, nil
}

var labConstraint = regexp.MustCompile(`(?m)^//go:build (.* )?lab\b`)
