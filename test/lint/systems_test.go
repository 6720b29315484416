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
	"dataplane/hostfirewall": {"model.go"},
	"dataplane/livetrace":    {"outcome.go"},
	"node/netview":           {"allowresponses.go", "responses.go"},
}

// TestNetctlNeedsNoLinux follows netctl's imports as Windows has them. It is faster than make clients.
func TestNetctlNeedsNoLinux(t *testing.T) {
	windows := build.Default
	windows.GOOS = "windows"
	dirs := []string{"cmd/netctl"}
	for i := 0; i < len(dirs); i++ {
		p, err := windows.ImportDir("../../"+dirs[i], 0)
		if err != nil {
			t.Fatal(err)
		}
		if want, split := forEverySystem[dirs[i]]; split && !slices.Equal(p.GoFiles, want) {
			t.Errorf("%s has %s for Windows, want %s", dirs[i], p.GoFiles, want)
		}
		for _, path := range p.Imports {
			if dir, own := strings.CutPrefix(path, module+"/"); own && !slices.Contains(dirs, dir) {
				dirs = append(dirs, dir)
			} else if forLinux.MatchString(path) {
				t.Errorf("netctl needs %s, which imports %s", dirs[i], path)
			}
		}
	}
}
