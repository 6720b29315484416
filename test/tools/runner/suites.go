package main

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// Suite is a named group of steps.
type Suite struct {
	Name, Description string
	// Shard is the part of CI that runs the suite, from 1 to shards. It is 0 for a suite that CI does not run.
	Shard int
	// Needs applies to the steps that declare no needs of their own.
	Needs Needs
	Steps func() ([]Step, error)
}

// shards is the number of parts of CI. Each part takes about the same CPU time.
const shards = 3

var (
	needsLinter = Needs{Targets: golangci}
	needsLab    = Needs{"run", "build"}
	needsCLI    = Needs{"run cli", "build"}
)

// suites lists the suites in the order in which their steps start. The longest steps on labs come first, so that the
// short steps fill the slots at the end.
var suites = []Suite{
	{"lint", "golangci-lint on the main module, and errcheck on new lines", 1, needsLinter,
		fixed(lintStep(".").when(onGoCode))},
	{"rules", "the project's own rules, which the suite unit also runs", 0, Needs{}, fixed(ruleStep())},
	{"lint-extra", "linters for the web UI, workflows and test clients, and whether generated files are current", 1,
		needsLinter, fixed(extraLintSteps()...)},
	{"builder", "the module cmd/shoal-build, the tools for releases, and the license notices", 1, needsLinter,
		fixed(builderSteps()...)},
	{"cli", "a cluster of three hosts, driven by the docker CLI", 3, needsCLI, fixed(cliSteps()...)},
	{"unit", "go test ./...", 1, Needs{Packages: "run cli"}, unitSteps},
	{"race", "the race detector on the concurrent packages and on a cluster", 2, Needs{Packages: "run cli race"},
		raceSteps},
	{"upgrade", "rolling upgrades under load, and the state directories of each release", 2,
		Needs{"run", "build prebuild-shoald"}, fixed(upgradeStep(), storedStateStep())},
	{"e2e", "clusters that serve traffic while their components fail", 2, Needs{"run bench migration", "build"},
		e2eSteps},
	{"sim", "many nodes in one process, with faults", 1, Needs{"run", ""}, fixed(simStep())},
	{"conformance", "an old docker CLI and other API clients", 3, Needs{"run conformance", "build builder"},
		fixed(conformanceSteps()...)},
	{"webui", "the web UI in Chromium", 2, Needs{"run page", "build"}, fixed(webUIStep())},
	{"integration", "all other tests with the build tag lab, on the real kernel and containerd", 3,
		Needs{"run cli bench migration servers tunnel", "build"}, integrationSteps},
	{"soak", "the riskiest operations and faults, with all features together", 1, Needs{"run", "build builder"},
		fixed(soakStep())},
	{"demo", "the script of make demo", 3, needsLab, fixed(demoStep())},
	{"clients", "netctl builds for macOS and Windows", 1, Needs{}, fixed(clientStep())},
	{"extra", "short benchmark runs, the Ansible playbook and containerd's native snapshotter", 0,
		Needs{"run conformance bench", "build"}, fixed(extraSteps()...)},
	{"vm", "tests that need IPVS or WireGuard, in QEMU", 1, needsVM, fixed(vmSteps(machines)...)},
	{"vm-extra", "more load balancer, firewall and link tests in QEMU", 0, needsVM, fixed(vmSteps(moreMachines)...)},
}

// list returns the steps of the suite.
func (s Suite) list() (steps []Step, err error) {
	own, err := s.Steps()
	if err != nil {
		return nil, fmt.Errorf("list the steps of suite %s: %w", s.Name, err)
	}
	for _, step := range own {
		step.Suite = s.Name
		if step.Needs == (Needs{}) {
			step.Needs = s.Needs
		}
		steps = append(steps, step)
	}
	return steps, nil
}

func fixed(steps ...Step) func() ([]Step, error) { return func() ([]Step, error) { return steps, nil } }

// lintStep runs golangci-lint on the module in a directory.
func lintStep(dir string) Step {
	name := strings.TrimSuffix("golangci-lint "+path.Base(dir), " .")
	return Step{Name: name, Command: "test/lint/golangci " + dir, Nice: lowestPriority}
}

func ruleStep() Step {
	return goTest{Skip: generatedTest, Packages: []string{"./test/lint/..."}}.step("architecture and names")
}

func extraLintSteps() []Step {
	web := Step{Name: "web UI", Command: "cmd/netctl/ui/web/build check"}
	objects := goTest{Run: generatedTest, Packages: []string{"./test/lint"}}.step("eBPF objects")
	// The module has only a main function around the docker CLI, which takes minutes to analyze.
	format := Step{Name: "gofmt", Command: "! gofmt -l test/conformance/cli | grep ."}
	workflows := Step{Name: "actionlint", Command: "go tool -C test/lint/tools actionlint -shellcheck= -pyflakes="}
	return []Step{
		light(web.when(onPaths("cmd/netctl/ui/web")).needs("page", "")),
		light(objects.when(onEBPF).needs("bpf", "")),
		lintStep("test/conformance/goclient").when(onPaths("test/conformance/goclient")),
		light(format.when(onPaths("test/conformance/cli"))),
		lintStep("packaging/tools").when(onPaths("packaging/tools")),
		light(workflows.when(onPaths(".github"))),
	}
}

func builderSteps() []Step {
	changed := func(c *change) bool { return c.builder }
	tests := words(lessGC, optional(""), "CGO_ENABLED=0 go test -C cmd/shoal-build -json -count=1 -vet=off ./...")
	bundle := Step{Name: "release tools",
		Command: words(optional(""), "go test -C packaging/tools -json -count=1 ./...")}
	notices := Step{Name: "license notices", Command: "sh -eu packaging/testdata/notices"}
	return []Step{
		lintStep("cmd/shoal-build").when(changed),
		{Name: "unit tests", Command: tests, Nice: lowestPriority, When: changed},
		light(bundle.when(onPaths("packaging/tools"))),
		light(notices.when(onPaths("packaging", "go.mod", "cmd/shoal-build/go.mod")).needs("", "build builder")),
	}
}

// generatedTest compiles the eBPF programs. The suite lint-extra runs it, because it requires clang.
const generatedTest = "^TestGenerated$"

// labTest describes the tests of one package that have the build tag lab.
func labTest(pkg string) goTest {
	return goTest{Flags: "-tags lab", Optional: vmFeatures + "," + optionalPrograms, Packages: []string{pkg}}
}

func conformanceTest() goTest {
	g := labTest("./test/conformance")
	g.Flags += " -parallel 8"
	return g
}

// cliSteps has two steps, because the node scripts take longer and mostly wait. The next suite starts in the meantime.
func cliSteps() []Step {
	tests := onPaths("test/conformance", "test/framework/lab", "test/framework/labtest", "go.mod")
	lifeCycle := onCode("cmd/shoald", "control/ca", "control/join", "control/manager", "control/seal", "node/cluster",
		"node/apiserver", "node/daemon", "node/plugins", "node/settings")
	return []Step{
		conformanceTest().only("^TestNodeScripts$").step("node scripts").when(either(tests, lifeCycle)),
		conformanceTest().only("^TestScripts$/^newest$").step("scripts").
			when(either(tests, onCode("cmd/netctl", "control", "internal", "node"))),
	}
}

// behaviorScripts lists the scripts about what the daemon does with tasks. They have no line for a specific CLI, so
// CI runs them only with the newest CLI.
const behaviorScripts = "attachable|jobs|place|rotate|scale|sight|trouble|volume"

// conformanceSteps leaves out the tests that make stacks and make test-builder run. It also leaves out the CLI in
// PATH, which differs between machines. The newest and the oldest CLI together run every line of the scripts.
func conformanceSteps() []Step {
	newestOnly := "^TestScripts$/^debian$/^together$/^(" + behaviorScripts + ")$"
	// The suite cli runs the scripts in these directories.
	changed := func(c *change) bool {
		return slices.ContainsFunc(c.files, func(file string) bool {
			return within(file, []string{"test/conformance"}) &&
				!within(file, []string{"test/conformance/testdata/together", "test/conformance/testdata/alone"})
		})
	}
	return []Step{
		conformanceTest().only("^TestScripts$/^debian$").except(newestOnly).step("docker 20.10"),
		conformanceTest().except("^Test(Scripts|NodeScripts|Stacks|NFS|Build|SameAsCompose)$|" + ansibleTest).
			step("clients").when(changed),
		conformanceTest().only("^TestSameAsCompose$").step("Compose").needs("run migration compose", "build builder").
			when(onPaths("test/conformance/differential_test.go", "test/conformance/testdata/differential",
				"cmd/netctl/compose")),
	}
}

// These tests are slow, so they run in the suite extra, outside CI.
const (
	ansibleTest           = "^TestClients$/^all$/^ansible$"
	nativeSnapshotterTest = "TestSuiteWithoutOverlay"
)

func extraSteps() []Step {
	return []Step{
		labTest("./bench/engine").step("bench/engine"),
		labTest("./bench/mesh").step("bench/mesh"),
		conformanceTest().only(ansibleTest).step("ansible"),
		labTest("./node/runtime/containerd").only(testPattern(nativeSnapshotterTest)).step("native snapshotter"),
	}
}

// upgradeStep runs alone. No request may be lost, and a stopping task has only one second to accept its last
// connections.
func upgradeStep() Step {
	tests := labTest("./test/upgrade")
	step := exclusive(tests.except(storedStateTest).step("releases"))
	step.Rest = "the older releases"
	step.Narrow = func(c *change) (Step, bool) {
		return tests.only("^TestUpgrade$/^newest$").step(""), c.storedTypes || c.edited["test/upgrade"]
	}
	return step
}

const storedStateTest = "^TestStoredState$"

func storedStateStep() Step {
	return labTest("./test/upgrade").only(storedStateTest).step("state directories").
		when(func(c *change) bool { return c.storedTypes || c.edited["test/upgrade"] })
}

// simStep leaves TestLarge to make sim.
func simStep() Step {
	tests := goTest{Skip: "^TestLarge$", Packages: []string{"./test/sim"}}
	return tests.with("SHOAL_SIM=short SHOAL_SIM_SEED=${SHOAL_SIM_SEED:-1}").step("short").
		when(onPaths("test/sim", "test/soak/edits"))
}

// soakStep runs alone, because planned operations may lose no request.
func soakStep() Step {
	tests := labTest("./test/soak").only("^TestRiskiestSteps$")
	return exclusive(tests.step("riskiest steps").when(onPaths("test/soak")))
}

// demoStep runs alone for the same reason. Its lab does not conflict with that of make lab.
func demoStep() Step {
	const command = "LAB=/run/shoal-demo test/tools/demo/run -prefix demo -subnet 10.96.255.0/24"
	return exclusive(Step{Name: "script", Command: command, When: onPaths("test/tools/demo")})
}

func clientStep() Step {
	return Step{Name: "macOS and Windows", Command: "make clients", Nice: lowestPriority}
}

func webUIStep() Step {
	return labTest("./test/integration/webui").step("browser").
		when(onPaths("cmd/netctl/ui/web", "test/integration/webui"))
}

// ownSuite lists the packages with lab tests that another suite or a make target runs.
var ownSuite = []string{
	"./test/e2e", "./test/conformance", "./test/upgrade", "./test/integration/webui", "./test/system/machine",
	"./test/system/migrate", "./bench/engine", "./bench/mesh", "./test/soak", "./test/soak/edits",
}

// lightPackages matches the packages whose lab tests start no containers. Most of them wait for the kernel to create
// and remove links, or for a packet that must not arrive.
var lightPackages = regexp.MustCompile(`^\./(dataplane/|overlay/|node/(freezer|plan|resolver|volume|vrrp)$|` +
	`packaging$|test/integration/crash$)`)

const installTests = "./test/integration/install"

// integrationSteps returns one step for each other package that has tests with the build tag lab. The step runs only
// those tests, because the suite unit runs the others.
func integrationSteps() (steps []Step, err error) {
	packages, err := labPackages()
	if err != nil {
		return nil, err
	}
	for _, p := range packages {
		tests, err := p.labTests()
		if err != nil {
			return nil, err
		}
		tests = slices.DeleteFunc(tests, func(name string) bool { return name == nativeSnapshotterTest })
		dir := relative(p.ImportPath)
		if len(tests) == 0 || slices.Contains(ownSuite, dir) {
			continue
		}
		all := labTest(dir).with(fixedSeed)
		if dir == installTests {
			all.Timeout = 2 * packageTimeout // TestLabCluster has three long parts
		}
		step := all.only(anyOf(tests)).step(p.dir()).when(onLabTests(p.dir()))
		if lightPackages.MatchString(dir) {
			step = light(step)
		}
		switch dir {
		case installTests:
			// Each test takes minutes. The tests run in sequence, because their servers share the host's limits, such
			// as fs.inotify.max_user_instances.
			step.Command = all.separately(tests)
			step = step.needs("run cli servers project", "build builder prebuild-bookworm prebuild-package")
		case "./test/integration/packages":
			step = step.needs("run cli servers", "build prebuild-trixie")
		case "./test/integration/addresses":
			step = step.needs("run addresses", "build")
		case "./test/integration/parity":
			step = step.needs("run fail2ban", "build")
		case "./test/integration/standbyfaults":
			step = step.needs("run standby", "build")
		case "./test/integration/patroni":
			step = step.needs("run patroni", "build")
		case "./test/compat":
			step = step.needs("run", "prebuild-netctl")
		case "./test/integration/trust":
			step = step.needs("run trust", "build builder prebuild-netctl")
		case "./test/integration/tutorial":
			step = step.needs("run servers tutorial", "build builder prebuild-bookworm")
		}
		steps = append(steps, step)
	}
	return steps, nil
}
