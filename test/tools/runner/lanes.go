package main

import (
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Lane is a group of tests.
type Lane struct {
	Name, What string
	// Background lanes start first, with the lowest priority. Their tests must not depend on real time.
	Background bool
	// Beside lanes run at the same time as the lane before them: both mostly wait, and neither measures time.
	Beside bool
	// Next lanes begin when the lane before them has ended, even if others still run.
	Next bool
	// OnRequest lanes run only if they are named.
	OnRequest bool
	Run       func() Result
}

func lanes() []Lane {
	return []Lane{
		{Name: "tidy", What: "the project's rules, and linters", Run: tidy},
		{Name: "unit", What: "planners, properties, decoders", Run: unit},
		{Name: "lab", What: "hosts as network namespaces on this kernel", Run: lab},
		{Name: "e2e", What: "whole clusters, while things fail", Beside: true, Run: e2e},
		{Name: "vm", What: "the same under a kernel that has IPVS", Background: true,
			Run: func() Result { return vm(machines) }},
		{Name: "kernel", What: "more tests under that kernel", Background: true, OnRequest: true,
			Run: func() Result { return vm(moreMachines) }},
		{Name: "upgrade", What: "clusters under load, from each released version to this one, node by node",
			Run: upgrade},
		{Name: "conformance", What: "the docker CLI and other clients against a lab", Run: conformance},
		{Name: "sim", What: "many nodes in one process, with faults", Beside: true, Run: sim},
		{Name: "page", What: "netctl ui in Chromium against a lab", Next: true, Run: page},
	}
}

func tidy() Result {
	return sum(command("go", "vet", "-tags", "lab", "./..."), lint(), command("cmd/netctl/ui/web/build", "check"),
		goTest([]string{"SHOAL_REQUIRE=clang"}, "-count=1", "./test/lint"))
}

// lint builds the linters that test/lint/tools/go.mod pins, and runs them over every file, lab tests included.
func lint() Result {
	dir, err := filepath.Abs(workDir)
	if err != nil {
		return Result{Failed: 1, Failures: []string{err.Error()}}
	}
	built := command("go", "build", "-modfile=test/lint/tools/go.mod", "-o", dir+"/", "tool")
	if built.Failed > 0 {
		return built
	}
	// revive knows no build tags, so it gets the files of the lab by name.
	revive := dir + "/revive -config test/lint/revive.toml ./... $(git grep -l '^//go:build lab' -- '*.go')"
	return sum(command("sh", "-c", "gofmt -d $(git ls-files '*.go')"), command("sh", "-c", revive),
		command("go", "vet", "-vettool="+dir+"/go-errorlint", "-tags", "lab", "./..."),
		command(dir+"/staticcheck", "-tags", "lab", "./..."))
}

func unit() Result { return goTest(nil, packages()...) }

// packages returns the packages of the unit lane: all without a lane of their own.
func packages() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(tests(""))), func(pkg string) bool {
		return pkg == "shoal/test/lint" || pkg == "shoal/test/sim"
	})
}

// labPackages returns the packages with tests against a real kernel or containerd. They have more test files with the
// build tag lab. Packages with a lane or a make target of their own are left out.
func labPackages() []string {
	all, plain := tests("lab"), tests("")
	maps.DeleteFunc(all, func(pkg, files string) bool {
		return files == plain[pkg] || slices.Contains(
			[]string{endToEnd, "shoal/test/conformance", "shoal/test/upgrade", "shoal/test/system/machine",
				"shoal/test/system/migrate", "shoal/test/integration/webui"}, pkg)
	})
	return slices.Sorted(maps.Keys(all))
}

// tests returns the test files of every package for a build tag.
func tests(tag string) map[string]string {
	out, err := exec.Command(
		"go", "list", "-tags", tag, "-f", "{{.ImportPath}} {{.TestGoFiles}}{{.XTestGoFiles}}", "shoal/...").
		Output()
	if err != nil {
		fail(err)
	}
	files := map[string]string{}
	for line := range strings.Lines(string(out)) {
		pkg, list, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[pkg] = list
	}
	return files
}

// endToEnd is the package of the lane e2e. It takes as long as all packages of the lane lab.
const endToEnd = "shoal/test/e2e"

func lab() Result { return labTests(labPackages()...) }

// withoutPrograms lists its tests that run once more without eBPF.
const withoutPrograms = "^TestLab$/^(Idle|ScaleUpDown)$"

func e2e() Result {
	plain := []string{"SHOAL_LAB_BALANCER=nft", "SHOAL_LAB_DATAPATH=kernel"}
	return sum(labTests(endToEnd),
		goTest(plain, "-tags", "lab", "-count=1", "-timeout", "5m", "-run", withoutPrograms, endToEnd))
}

func labTests(packages ...string) Result {
	require := "SHOAL_REQUIRE=root,netns,vxlan,nft,bridge,containerd,haproxy,xfs,ext4,socket-hooks,fast-path"
	flags := []string{"-tags", "lab", "-count=1", "-p=1", "-timeout", "20m"}
	return goTest([]string{require}, append(flags, packages...)...)
}

// conformance leaves out the stacks of real programs, because their images are large: make stacks runs them.
func conformance() Result {
	require := "SHOAL_REQUIRE=root,netns,vxlan,nft,containerd,docker-cli,docker-registry,docker-clients"
	return goTest([]string{require}, "-tags", "lab", "-count=1", "-parallel", "8", "-timeout", "15m",
		"-skip", "^Test(Stacks|NFS)$", "./test/conformance")
}

func page() Result {
	require := "SHOAL_REQUIRE=root,netns,vxlan,nft,containerd,busybox,browser"
	return goTest([]string{require}, "-tags", "lab", "-count=1", "-timeout", "8m", "./test/integration/webui")
}

func upgrade() Result {
	require := "SHOAL_REQUIRE=root,netns,vxlan,nft,containerd"
	return goTest([]string{require}, "-tags", "lab", "-count=1", "-run", "^TestUpgrade$", "-timeout", "10m",
		"./test/upgrade")
}

func sim() Result { return goTest(nil, "-count=1", "-short", "./test/sim") }
