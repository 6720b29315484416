package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"
)

// machine is a virtual machine and the lab tests that it runs one after the other.
type machine struct {
	// env is an environment variable of all its tests, or empty.
	env   string
	tests []selection
}

// selection is some tests of a package, by the patterns of go test's flags -run and -skip.
type selection struct{ path, run, skip string }

// machines lists the lab tests that also run under Debian's kernel: those that need what this machine's kernel lacks
// (IPVS, ipvlan, SCTP, WireGuard, NFS), and those that show whether an older kernel takes what Shoal gives it. The
// machine that takes longest comes first.
var machines = []machine{
	{"SHOAL_LAB_BALANCER=ipvs", []selection{{"./test/e2e", "^TestLab$/^(Mesh|Encrypted|CountsConnections)$", ""}}},
	{"", []selection{
		{"./dataplane/hostfirewall", "^TestLab", ""},
		{"./dataplane/returnpath", "^TestLab", ""},
		{"./dataplane/doorbell", "^TestLab", ""},
		{"./overlay/rtnl", ".", "^TestCost"},
		{"./overlay/fastpath", "^TestLabFrames$/^filters$/^programs_at_both$", ""},
		{"./overlay/fastpath", "^TestLabConntrack$", ""},
		{"./dataplane/socklb", "^TestLab(PeerAddresses|Suite)$/^(IPv.*|algorithms|sctp)$", ""},
		{"./dataplane/sockdiag", "InTheKernel$", ""},
		{"./node/volume", "^TestLab", ""},
	}},
	{"", []selection{{"./dataplane/ipvs", "^TestLab", ""}}},
}

// moreMachines are those of make test-kernel. The lanes lab and e2e run the same tests under this machine's kernel.
var moreMachines = []machine{
	{"SHOAL_LAB_BALANCER=ipvs", []selection{{"./test/e2e", "^TestLab$/^(VIPSourceAddress|SourceKept|Policy)$", ""}}},
	// For nftables the kernel's version makes little difference between the families.
	{"", []selection{{"./dataplane/nft", "^TestLab", "^TestLabSuite$/^packets$/^IPv6$"}}},
}

// vm runs lab tests in virtual machines with IPVS. Each machine keeps one processor busy, so there are as many at a
// time as processors. If this machine's kernel has IPVS, the lab lane covers these tests.
func vm(machines []machine) Result {
	if _, err := os.Stat("/proc/net/ip_vs"); err == nil {
		return Result{Passed: 1}
	}
	programs, built := guestPrograms(machines)
	if built.Failed > 0 {
		return built
	}
	all := make([]Result, len(machines))
	var running sync.WaitGroup
	free := make(chan struct{}, runtime.NumCPU())
	for i, m := range machines {
		free <- struct{}{}
		running.Go(func() {
			defer func() { <-free }()
			began := time.Now()
			all[i] = m.run(programs)
			// The clock in the machine says nothing about how long the lane takes.
			all[i].Seconds = map[string]float64{m.name(): time.Since(began).Seconds()}
		})
	}
	running.Wait()
	return sum(all...)
}

// eventWriter is the program that turns the output of tests into the events of go test -json.
const eventWriter = "cmd/test2json"

// guestPrograms builds the tests of all machines and eventWriter. It returns the programs by their packages.
func guestPrograms(machines []machine) (map[string]string, Result) {
	path, err := filepath.Abs(filepath.Join(workDir, "test2json"))
	if err != nil {
		return nil, Result{Failed: 1, Failures: []string{err.Error()}}
	}
	programs := map[string]string{eventWriter: path}
	if built := command("go", "build", "-o", path, eventWriter); built.Failed > 0 {
		return nil, built
	}
	for _, m := range machines {
		for _, s := range m.tests {
			if programs[s.path] != "" {
				continue
			}
			program, built := compile(s.path)
			if built.Failed > 0 {
				return nil, built
			}
			programs[s.path] = program
		}
	}
	return programs, Result{}
}

// name says in which machine tests take long.
func (m machine) name() string {
	paths := make([]string, len(m.tests))
	for i, s := range m.tests {
		paths[i] = s.path
	}
	return "machine for " + strings.Join(paths, " ")
}

// run runs the tests in a machine whose clock counts instructions. So a busy host does not slow it down, and waiting
// takes no real time. Only the machine has a time limit; the tests have none, because the clock's jumps would count
// against it.
func (m machine) run(programs map[string]string) Result {
	require := "SHOAL_REQUIRE=root,netns,vxlan,nft,bridge,ipvs,ipvlan,sctp,wireguard,nfs,socket-hooks,fast-path"
	args := []string{"--count", "--timeout", "2400", "--env", "SHOAL_LAB_PATIENCE=5", "--env", require}
	if m.env != "" {
		args = append(args, "--env", m.env)
	}
	script := "status=0\n"
	for _, s := range m.tests {
		script += fmt.Sprintf("'%s' -p '%s' '%s' -test.v=test2json -test.timeout 0 -test.run '%s' -test.skip '%s' || "+
			"status=1\n", programs[eventWriter], s.path, programs[s.path], s.run, s.skip)
	}
	return runInBackground(exec.Command("test/tools/vm/run", append(args, "--", "sh", "-c", script+"exit $status")...))
}
