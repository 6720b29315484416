// Package cgroup detects which resource limits the host's cgroups support. It never changes a cgroup that is in use.
package cgroup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// root is where cgroups(7) has the hierarchies.
const root = "/sys/fs/cgroup"

// Support says what the kernel can limit.
type Support struct {
	Version                   string // "1" or "2"
	CPU, Cpuset, Memory, Pids bool
	// Swap is set if the kernel limits swap space too, which a parameter at its start may have turned off.
	Swap bool
}

// Supported reads the machine's control groups: one hierarchy in version 2, one for each controller in version 1.
func Supported() Support { return supported(root) }

func supported(root string) Support {
	raw, err := os.ReadFile(filepath.Join(root, "cgroup.controllers"))
	if errors.Is(err, fs.ErrNotExist) {
		there := func(path string) bool {
			_, err := os.Stat(filepath.Join(root, path))
			return err == nil
		}
		return Support{Version: "1", CPU: there("cpu"), Cpuset: there("cpuset"), Memory: there("memory"),
			Pids: there("pids"), Swap: there("memory/memory.memsw.limit_in_bytes")}
	}
	controllers := strings.Fields(string(raw))
	has := func(name string) bool { return slices.Contains(controllers, name) }
	swaps, err := filepath.Glob(filepath.Join(root, "*", "memory.swap.max")) // the root itself has none
	return Support{Version: "2", CPU: has("cpu"), Cpuset: has("cpuset"), Memory: has("memory"), Pids: has("pids"),
		Swap: err == nil && len(swaps) > 0}
}
