package lint

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

// rules holds all rules, each with a file that it must reject.
var rules = []struct {
	name  string
	check func([]File) []string
	path  string
	bad   string
}{
	{"package comments", PackageComments, "dns/zone/x.go", "package zone\n"},
	{"imports: directory", Imports, "dns/zone/x.go", "package zone\nimport _ \"shoal/control/api\"\n"},
	{"imports: layer", Imports, "control/store/x.go", "package store\nimport _ \"shoal/control/fsm\"\n"},
	{"imports: upwards", Imports, "node/agent/x.go", "package agent\nimport _ \"shoal/node/daemon\"\n"},
	{"imports: bench", Imports, "node/agent/x.go", "package agent\nimport _ \"shoal/test/framework/need\"\n"},
	{"imports: banned", Imports, "node/agent/x.go", "package agent\nimport _ \"github.com/moby/swarmkit/v2/api\"\n"},
	{"imports: no layer", Imports, "control/new/x.go", "package new\nimport _ \"shoal/control/api\"\n"},
	{"owners", Owners, "node/netsync/x.go", "package syncer\nimport _ \"github.com/google/nftables/expr\"\n"},
	{"pure: clock", Pure, "control/fsm/x.go", "package fsm\nimport \"time\"\nvar t = time.Now()\n"},
	{"pure: lots", Pure, "control/alloc/x.go", "package alloc\nimport _ \"math/rand/v2\"\n"},
	{"pure: disk", Pure, "overlay/vxlan/x.go", "package vxlan\nimport \"os\"\nvar f, _ = os.Open(\"/\")\n"},
	{"threads", Threads, "overlay/rtnl/x.go",
		"package rtnl\nimport \"runtime\"\nfunc f() { runtime.LockOSThread() }\n"},
	{"socket timeouts", SocketTimeouts, "dataplane/socklb/x_test.go",
		"package socklb\nimport \"golang.org/x/sys/unix\"\nconst option = unix.SO_RCVTIMEO\n"},
	{"disk: write", Disk, "node/agent/x.go", "package agent\nimport \"os\"\nvar err = os.WriteFile(\"x\", nil, 0)\n"},
	{"disk: rename", Disk, "control/ca/x.go", "package ca\nimport \"os\"\nvar err = os.Rename(\"x\", \"y\")\n"},
	{"disk: open", Disk, "overlay/gossip/x.go",
		"package gossip\nimport \"os\"\nvar f, err = os.OpenFile(\"x\", os.O_CREATE, 0)\n"},
	{"messages: error", Messages, "node/agent/x.go", `package agent; var b = strings.Contains(e.Error(), "mount")`},
	{"messages: field", Messages, "node/agent/x.go", `package agent; var b = strings.HasPrefix(t.Status.Err, word)`},
	{"messages: phrase", Messages, "node/agent/x.go", `package agent; var b = strings.Contains(s, n+" is down")`},
	{"messages: regexp", Messages, "node/agent/x.go", `package agent; var b = busy.MatchString(c.Message)`},
	{"messages: equality", Messages, "node/agent/x.go", `package agent; var b = hop.Result == "no backend"`},
	{"messages: switch", Messages, "node/agent/x.go", `package agent; func f() { switch s { case "no backend": } }`},
	{"messages: variable", Messages, "node/agent/x.go",
		`package agent; func f() bool { s := strings.ToLower(p.Reason); return strings.Contains(s, "repair") }`},
	{"unfinished", Unfinished, "overlay/rtnl/x.go", "package rtnl\n// TODO: later\nvar x int\n"},
	{"skips", Skips, "overlay/rtnl/x_test.go",
		"package rtnl\nimport \"testing\"\nfunc TestX(t *testing.T) { t.Skip() }\n"},
}

func TestRules(t *testing.T) {
	files, err := Load("../..")
	if err != nil {
		t.Fatal(err)
	}
	if len(files) < 50 {
		t.Fatalf("only %d files were found", len(files))
	}
	seen := map[string]bool{}
	for _, r := range rules {
		name, _, _ := strings.Cut(r.name, ":")
		if seen[name] {
			continue
		}
		seen[name] = true
		t.Run(name, func(t *testing.T) {
			for _, complaint := range r.check(files) {
				t.Error(complaint)
			}
		})
	}
}

// TestNamedPackagesExist checks that no list of packages names one that is gone.
func TestNamedPackagesExist(t *testing.T) {
	for _, pkg := range slices.Concat(slices.Collect(maps.Keys(layers)), purePackages) {
		if _, err := os.Stat("../../" + pkg); err != nil {
			t.Errorf("%s is listed, and does not exist", pkg)
		}
	}
}

// TestExceptionsAreUsed takes each exception away in turn. Its rule must complain then.
func TestExceptionsAreUsed(t *testing.T) {
	files, err := Load("../..")
	if err != nil {
		t.Fatal(err)
	}
	for _, table := range []struct {
		allowed map[string][]string
		check   func([]File) []string
	}{{sameLayer, Imports}, {allowedDirs, Imports}, {owners, Owners}} {
		for key, list := range table.allowed {
			if len(list) == 0 {
				t.Errorf("%s has an empty list", key)
			}
			for i, entry := range list {
				table.allowed[key] = slices.Delete(slices.Clone(list), i, i+1)
				if len(table.check(files)) == 0 {
					t.Errorf("%s need not be allowed for %s", entry, key)
				}
			}
			table.allowed[key] = list
		}
	}
	for path, why := range otherWriters {
		otherWriters[path] = ""
		if len(Disk(files)) == 0 {
			t.Errorf("%s writes no file, and is excepted because %s", path, why)
		}
		otherWriters[path] = why
	}
	for matcher, author := range textMatchers {
		path, _, _ := strings.Cut(matcher, ":")
		textMatchers[matcher] = ""
		if len(Messages(slices.DeleteFunc(slices.Clone(files), func(f File) bool { return f.Path != path }))) == 0 {
			t.Errorf("%s matches no text: remove it from textMatchers", matcher)
		}
		textMatchers[matcher] = author
	}
}

func TestEveryRuleRejects(t *testing.T) {
	for _, r := range rules {
		t.Run(r.name, func(t *testing.T) {
			f, err := Parse(r.path, r.bad)
			if err != nil {
				t.Fatal(err)
			}
			if len(r.check([]File{f})) == 0 {
				t.Fatal("the rule accepts what it must reject")
			}
		})
	}
}
