package lint

import (
	"go/build"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// forLinux matches the imports that other systems lack.
var forLinux = regexp.MustCompile(`x/sys/unix|netlink|nftables|cilium/ebpf|procfs|containerd/(containerd|cgroups)`)

// forEverySystem has the packages of which netctl needs only some files. The others begin with //go:build linux.
var forEverySystem = map[string][]string{
	"dataplane/hostfirewall": {"model.go", "outboundmodel.go"},
	"dataplane/livetrace":    {"outcome.go"},
}

// netctlPackages returns the packages of the module that netctl links on an operating system, by directory.
func netctlPackages(t *testing.T, goos string) map[string]*build.Package {
	t.Helper()
	system := build.Default
	system.GOOS = goos
	packages := map[string]*build.Package{}
	dirs := []string{"cmd/netctl"}
	for i := 0; i < len(dirs); i++ {
		p, err := system.ImportDir("../../"+dirs[i], 0)
		if err != nil {
			t.Fatal(err)
		}
		packages[dirs[i]] = p
		for _, path := range p.Imports {
			if dir, own := strings.CutPrefix(path, module+"/"); own && !slices.Contains(dirs, dir) {
				dirs = append(dirs, dir)
			}
		}
	}
	return packages
}

// TestNetctlNeedsNoLinux follows netctl's imports as Windows has them. It is faster than make clients.
func TestNetctlNeedsNoLinux(t *testing.T) {
	for dir, p := range netctlPackages(t, "windows") {
		if want, split := forEverySystem[dir]; split && !slices.Equal(p.GoFiles, want) {
			t.Errorf("%s has %s for Windows, want %s", dir, p.GoFiles, want)
		}
		for _, path := range p.Imports {
			if forLinux.MatchString(path) {
				t.Errorf("netctl needs %s, which imports %s", dir, path)
			}
		}
	}
}

func TestNetctlDoesNotLinkReconciler(t *testing.T) {
	for dir, p := range netctlPackages(t, "linux") {
		for _, server := range []string{"node/netview", "node/netsync", "node/plan", "overlay/fastpath"} {
			if slices.Contains(p.Imports, module+"/"+server) {
				t.Errorf("netctl needs %s, which imports %s: declare response types in node/diag", dir, server)
			}
		}
	}
}
