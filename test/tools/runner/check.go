package main

import (
	"cmp"
	"path"
	"slices"
	"strings"
)

// Trigger reports whether make check runs a step for a change.
type Trigger func(*change) bool

// onGoCode selects a step if a Go file has changed, or anything else that the Go linters depend on.
func onGoCode(c *change) bool {
	return c.touches("go.mod", "go.sum", ".golangci.yml", "test/lint/golangci", "test/lint/tools") ||
		slices.ContainsFunc(c.files, func(file string) bool { return path.Ext(file) == ".go" })
}

func onPaths(paths ...string) Trigger { return func(c *change) bool { return c.touches(paths...) } }

func onCode(paths ...string) Trigger { return func(c *change) bool { return c.touchesCode(paths...) } }

func onDaemon(c *change) bool { return c.rebuilt["cmd/shoald"] }

func either(a, b Trigger) Trigger { return func(c *change) bool { return a(c) || b(c) } }

// onEBPF selects a step if the source, the generator or a generated file of an eBPF program has changed.
func onEBPF(c *change) bool {
	return slices.ContainsFunc(c.files, func(file string) bool {
		return slices.Contains([]string{".c", ".h", ".o"}, path.Ext(file)) || path.Base(file) == "generate" ||
			strings.HasSuffix(file, "_bpfel.go")
	})
}

// areas maps each package or file of cluster tests to the code that it is mainly about. Such tests depend on the whole
// daemon, so their imports would select all of them for almost every change.
var areas = map[string][]string{
	"test/e2e/addresschange_test.go": {"node/daemon", "node/cluster"},
	"test/e2e/authority_test.go":     {"control/ca"},
	"test/e2e/drift_test.go":         {"node/netsync"},
	"test/e2e/failures_test.go":      {"control/manager", "control/raftnode", "node/discovery", "overlay/gossip"},
	"test/e2e/images_test.go":        {"node/images"},
	"test/e2e/onlyreplica_test.go":   {"dataplane/activator"},
	"test/e2e/paths_test.go":         {"node/plan"},
	"test/e2e/recovery_test.go":      {"control/backup", "control/join"},
	"test/e2e/resolvers_test.go":     {"dns", "node/resolver"},
	"test/e2e/selftest_test.go":      {"overlay/selftest"},
	"test/e2e/silentnode_test.go":    {"overlay/fastpath", "overlay/gossip"},
	"test/e2e/sockets_test.go":       {"dataplane/socklb"},
	"test/e2e/source_test.go":        {"dataplane/returnpath"},
	"test/e2e/tasks_test.go":         {"node/agent"},

	"test/integration/standbyfaults": {"node/freezer", "node/standby", "test/system/stacks/images/bank"},

	"test/compat":                {"cmd/netctl"},
	"test/framework/lab":         {},
	"test/framework/labtest":     {"test/framework/lab"},
	"test/integration/adopt":     {"cmd/netctl/adopt", "cmd/netctl/transfer"},
	"test/integration/backup":    {"cmd/netctl/restic", "control/backup", "node/offsite"},
	"test/integration/crash":     {"node/netsync", "overlay/rtnl", "overlay/vxlan"},
	"test/integration/damage":    {"control/raftstore", "control/seal", "internal/durable"},
	"test/integration/addresses": {"control/alloc", "node/vrrp", "overlay/floating", "dataplane/hostfirewall"},
	"test/integration/floating":  {"node/addresses", "node/vrrp", "overlay/floating"},
	"test/integration/https":     {"control/certs", "dataplane/httpproxy", "node/proxy"},
	"test/integration/install":   {"cmd/netctl/provision", "test/framework/servers"},
	"test/integration/notify":    {"control/notify"},
	"test/integration/packages":  {"packaging"},
	"test/integration/patroni":   {"examples/patroni", "docs/guides/replicated-databases.md"},
	"test/integration/parity":    {"overlay/fastpath", "dataplane/hostrules", "dataplane/hostfirewall"},
	"test/integration/policy":    {"dataplane/netpolicy", "node/allowlist", "node/denials"},
	"test/integration/ports":     {"overlay/fastpath", "dataplane/hostrules", "dataplane/ruleset"},
	"test/integration/powercut":  {"control/raftstore", "internal/durable"},
	"test/integration/trust":     {"cmd/netctl/trust", "cmd/netctl/contenttrust.go"},
	"test/integration/tunnel":    {"node/tunnel", "overlay/nodetunnel", "overlay/wireguard"},
	"test/integration/tutorial": {"docs/getting-started/tutorial.md", "docs/operations/backups.md",
		"examples/tutorial"},
	"test/integration/volumes": {"control/orchestrate/localvolumes", "node/volume", "node/volumemove"},
}

// onLabTests selects the lab tests of a package: by the package's area if it has one, and otherwise by its imports.
func onLabTests(dir string) Trigger {
	return func(c *change) bool {
		area, listed := areas[dir]
		if !listed {
			return c.lab[dir]
		}
		return c.edited[dir] || c.touchesCode(area...) || slices.ContainsFunc(c.files,
			func(file string) bool { return slices.Contains(area, file) })
	}
}

// checkSteps returns those of the steps that a change selects, and a description of the others.
func checkSteps(all []Step, c *change) (steps []Step, omitted string) {
	var whole []string
	for _, suite := range suites {
		var left []string
		selected := 0
		for _, step := range all {
			if step.Suite != suite.Name {
				continue
			}
			part, ok := step.part(c)
			if ok {
				steps, selected = append(steps, part), selected+1
			}
			if !ok || part.Command != step.Command {
				left = append(left, cmp.Or(step.Rest, step.Name))
			}
		}
		if selected == 0 && len(left) > 0 {
			whole = append(whole, suite.Name)
		} else if len(left) > 0 {
			omitted += wrapList("In "+suite.Name, slices.Compact(left))
		}
	}
	if len(whole) > 0 {
		omitted = wrapList("Whole suites", whole) + omitted
	}
	return steps, omitted
}

// wrapList returns a titled list as indented lines that fit a terminal.
func wrapList(title string, items []string) (text string) {
	const width = 100
	line := "  " + title + ":"
	for _, item := range items {
		if len(line)+len(item)+2 > width {
			text, line = text+line+"\n", "   "
		}
		line += " " + item + ","
	}
	return text + strings.TrimSuffix(line, ",") + "\n"
}

// stepsOfCI returns the steps of all shards.
func stepsOfCI() ([]Step, error) {
	var names []string
	for _, suite := range suites {
		if suite.Shard > 0 {
			names = append(names, suite.Name)
		}
	}
	return stepsOf(names)
}

// part returns the part of a step that a change affects, and false if there is no such part.
func (s Step) part(c *change) (Step, bool) {
	if s.Narrow == nil {
		return s, s.When != nil && s.When(c)
	}
	part, ok := s.Narrow(c)
	s.Command, s.Tests = part.Command, part.Tests
	return s, ok
}
