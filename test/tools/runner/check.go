package main

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// Trigger reports whether make check runs a step for a change.
type Trigger func(*change) bool

func always(*change) bool { return true }

func onPaths(paths ...string) Trigger { return func(c *change) bool { return c.touches(paths...) } }

// onRebuild selects a step if one of the packages, or one of their dependencies, has changed.
func onRebuild(dirs ...string) Trigger {
	return func(c *change) bool {
		return slices.ContainsFunc(dirs, func(dir string) bool { return c.rebuilt[dir] })
	}
}

func either(a, b Trigger) Trigger { return func(c *change) bool { return a(c) || b(c) } }

// onEBPF selects a step if the source, the generator or a generated file of an eBPF program has changed.
func onEBPF(c *change) bool {
	return slices.ContainsFunc(c.files, func(file string) bool {
		return slices.Contains([]string{".c", ".h", ".o"}, path.Ext(file)) || path.Base(file) == "generate" ||
			strings.HasSuffix(file, "_bpfel.go")
	})
}

// areas maps each package of cluster tests to the code that it is mainly about. Such tests depend on the whole daemon,
// so their imports would select all of them for almost every change.
var areas = map[string][]string{
	"test/framework/lab":        {},
	"test/framework/labtest":    {"test/framework/lab"},
	"test/integration/adopt":    {"cmd/netctl/adopt", "cmd/netctl/transfer"},
	"test/integration/crash":    {"node/netsync", "overlay/rtnl", "overlay/vxlan"},
	"test/integration/damage":   {"control/raftstore", "control/seal", "internal/durable"},
	"test/integration/floating": {"node/addresses", "node/vrrp", "overlay/floating"},
	"test/integration/https":    {"control/certs", "dataplane/httpproxy", "node/proxy"},
	"test/integration/install":  {"cmd/netctl/provision", "test/framework/servers"},
	"test/integration/notify":   {"control/notify"},
	"test/integration/packages": {"packaging"},
	"test/integration/policy":   {"dataplane/netpolicy", "node/allowlist", "node/denials"},
	"test/integration/ports":    {"overlay/fastpath", "dataplane/hostrules", "dataplane/ruleset"},
	"test/integration/powercut": {"control/raftstore", "internal/durable"},
	"test/integration/tunnel":   {"node/tunnel", "overlay/nodetunnel", "overlay/wireguard"},
	"test/integration/tutorial": {"docs/getting-started/tutorial.md"},
	"test/integration/volumes":  {"control/orchestrate/localvolumes", "node/volume", "node/volumemove"},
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
	left := map[string][]string{}
	for _, step := range all {
		part, selected := step.part(c)
		if !selected {
			left[step.Suite] = append(left[step.Suite], step.Name)
			continue
		}
		steps = append(steps, part)
		if part.Command != step.Command {
			left[step.Suite] = append(left[step.Suite], "the rest of "+step.Name)
		}
	}
	for _, suite := range suites {
		if names := left[suite.Name]; names != nil {
			omitted += fmt.Sprintf("  %-12s %s\n", suite.Name, strings.Join(names, ", "))
		}
	}
	return steps, omitted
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
