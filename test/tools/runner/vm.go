package main

import (
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// machine is a virtual machine and the lab tests that it runs one after the other.
type machine struct {
	name string
	// env is an environment variable of all its tests, or empty.
	env   string
	tests []selection
}

var needsVM = Needs{"run vm bench", "build"} // the group bench contains ethtool

// rtnlFeatureTests matches the tests of overlay/rtnl that need WireGuard or ipvlan.
const rtnlFeatureTests = "^TestLab(WireGuard.*|NothingInTheClear|Subinterfaces)$"

// ipv6Packets matches the slowest part of the load balancers' test suite.
const ipv6Packets = "^TestLabSuite$/^packets$/^IPv6$"

// iptablesParity matches more than a third of the settings with which the datapaths are compared.
const iptablesParity = "^TestMatrix$/^iptables-"

// machines lists the lab tests that also run under Debian's kernel: those that need what this machine's kernel lacks
// (IPVS, ipvlan, SCTP, WireGuard, NFS), and those that show whether an older kernel accepts the eBPF programs.
// The machine with the most work comes first.
var machines = []machine{
	{"cluster", "SHOAL_LAB_BALANCER=ipvs", []selection{
		{"./test/e2e", "^TestLab$/^(Mesh|Encrypted|CountsConnections)$", ""},
	}},
	{"packages", "", []selection{
		{"./dataplane/returnpath", "^TestLab", ""},
		{"./overlay/rtnl", rtnlFeatureTests, ""},
		{"./overlay/fastpath", "^TestLabTrafficBypassesVXLANDevice$/^filters$/^programs_at_both$", ""},
		{"./overlay/fastpath", "^TestLab(VerifierAcceptsConntrackCode|EntryNode)$", ""},
		{"./dataplane/socklb", "^TestLab(PeerAddresses|Suite)$/^(IPv.*|algorithms|sctp)$", ""},
		{"./dataplane/sockdiag", "InTheKernel$", ""},
		{"./node/freezer", "^TestLabFrozenOnlyDuringWork$", ""},
		{"./node/volume", "^TestLab", ""},
		{"./dataplane/ipvs", "^TestLab", ipv6Packets},
		{"./test/integration/tunnel", "^TestEncryptedNetwork$", ""},
	}},
}

// moreMachines run outside CI. The suites integration and e2e run the same tests on this machine's kernel, if it has
// the features.
var moreMachines = []machine{
	{"source", "SHOAL_LAB_BALANCER=ipvs", []selection{
		{"./test/e2e", "^TestLab$/^(VIPSourceAddress|SourceKept|ClientsInTaskSubnets|Policy|SilentNode)$", ""},
	}},
	// The matrix includes SCTP only on a kernel that has it.
	{"policy", "SHOAL_LAB_BALANCER=ipvs", []selection{
		{"./test/integration/policy", "^TestPolicy$", ""},
		{"./dataplane/netpolicy", "^TestLab", ""},
	}},
	{"links", "", []selection{
		{"./dataplane/hostfirewall", "^TestLab", ""},
		{"./dataplane/activator", "^TestLab", ""},
		{"./overlay/rtnl", ".", "^TestCost|" + rtnlFeatureTests},
		{"./overlay/fastpath", "^TestLabUnderlay6$/^filters$/^programs_at_the_server$", ""},
		{"./dataplane/ipvs", ipv6Packets, ""},
		{"./test/integration/ports", "^TestLab(Flood|Rules)$/^(full_table|a_queue)$", ""},
		{"./node/runtime/containerd", "^Test(LabSize|Hold.*)$", ""},
	}},
	{"fastpath", "", []selection{
		{"./test/integration/https", "^TestFastPath$", ""},
		{"./test/integration/ports", "^TestLabDatagrams$", ""},
	}},
	{"ipvlan", "", []selection{{"./test/integration/addresses", "^TestServiceOnIPvlan$", ""}}},
	// One machine would need nearly all of its CPU time limit for the whole matrix.
	{"parity", "", []selection{{"./test/integration/parity", "^TestMatrix$", iptablesParity}}},
	{"parity-iptables", "", []selection{{"./test/integration/parity", iptablesParity, ""}}},
	// This machine adds an encrypted network behind NAT and inside a VPN.
	{"underlays", "", []selection{{"./test/e2e", "^TestUnderlays$", ""}}},
	// For nftables the kernel's version makes little difference between the families.
	{"nftables", "", []selection{{"./dataplane/nft", "^TestLab", ipv6Packets}}},
}

// vmSteps returns one step for each machine. The first machine receives twice the CPU time of another. Otherwise it
// would run alone at the end, on one CPU.
func vmSteps(machines []machine) (steps []Step) {
	for i, m := range machines {
		nice := lowestPriority
		if i == 0 {
			nice -= 3 // each level is a factor of 1.25
		}
		repeat := func(pkg, test string) string {
			return machine{m.name, m.env, []selection{{relative(pkg), testPattern(test), ""}}}.command(false)
		}
		narrow := func(c *change) (Step, bool) {
			part := m.affectedBy(c)
			return Step{Command: part.command(true), Tests: part.tests}, len(part.tests) > 0
		}
		steps = append(steps, Step{
			Name: m.name, Command: m.command(true), Tests: m.tests, Repeat: repeat, Nice: nice,
			Narrow: narrow, Rest: "clusters and the unchanged packages",
		})
	}
	return steps
}

// affectedBy returns the machine with only the tests of the packages that a change edits. Emulation is too slow for
// their dependents, and for clusters.
func (m machine) affectedBy(c *change) machine {
	m.tests = slices.DeleteFunc(slices.Clone(m.tests), func(s selection) bool {
		dir := path.Clean(s.path)
		return !c.edited[dir] || strings.HasPrefix(dir, "test/")
	})
	return m
}

// command returns the shell command that builds the tests and runs them in a virtual machine, with the output of go
// test -json or with plain output. The machine's clock counts instructions, so a busy host does not slow the tests
// down, and waiting takes no real time. Only the machine has a timeout, because the clock's jumps would count against
// the timeout of a test.
func (m machine) command(events bool) string {
	dir := filepath.Join(workDir, m.name)
	build := []string{lessGC + " CGO_ENABLED=0 go test -c -vet=off -ldflags=-w -tags lab -o " + dir + "/"}
	var script []string
	for _, s := range m.tests {
		build = append(build, s.path)
		program := filepath.Join(dir, path.Base(s.path)+".test")
		if events {
			program = fmt.Sprintf("%s/test2json -p shoal/%s %s -test.v=test2json", dir, path.Clean(s.path), program)
		}
		script = append(script, fmt.Sprintf(`%s -test.timeout 0 -test.run "%s"`, program, s.run))
		if s.skip != "" {
			script[len(script)-1] += fmt.Sprintf(` -test.skip "%s"`, s.skip)
		}
	}
	if events {
		build = append(build, "&& go build -o "+dir+"/ cmd/test2json")
	}
	vm := "test/tools/vm/run --count --timeout 2400 --env SHOAL_LAB_PATIENCE=5 --env " + optional("")
	if m.env != "" {
		vm += " --env " + m.env
	}
	return words(words(build...), "&&", vm, "-- sh -c", quote(inSequence(script)))
}
