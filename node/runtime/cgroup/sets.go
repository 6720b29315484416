package cgroup

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Sets says which processors and memory nodes control groups can be given, as lists of cpuset(7) such as 0-3,8. Both
// are "" without the controller cpuset.
type Sets struct{ CPUs, Mems string }

// AvailableSets reads the sets of the root group.
func AvailableSets() Sets { return availableSets(root) }

func availableSets(root string) Sets {
	return Sets{
		CPUs: readFirst(root, "cpuset.cpus.effective", "cpuset/cpuset.cpus"),
		Mems: readFirst(root, "cpuset.mems.effective", "cpuset/cpuset.mems"),
	}
}

// DiskSupport says what the kernel can do about the use of disks: share it out by weights, and limit its rate.
type DiskSupport struct{ Weight, Rate bool }

// SupportedForDisks reads the controller io of version 2, or blkio of version 1.
func SupportedForDisks() DiskSupport { return supportedForDisks(root) }

func supportedForDisks(root string) DiskSupport {
	if slices.Contains(strings.Fields(readFirst(root, "cgroup.controllers")), "io") {
		return DiskSupport{Weight: true, Rate: true}
	}
	there := func(name string) bool {
		_, err := os.Stat(filepath.Join(root, "blkio", name))
		return err == nil
	}
	// The root group has no weight of the scheduler BFQ, only its counters.
	return DiskSupport{
		Weight: there("blkio.weight") || there("blkio.bfq.io_serviced"), Rate: there("blkio.throttle.read_bps_device"),
	}
}

// readFirst returns the text of the first of the files that is there, "" if none is.
func readFirst(root string, names ...string) string {
	for _, name := range names {
		if raw, err := os.ReadFile(filepath.Join(root, name)); err == nil {
			return strings.TrimSpace(string(raw))
		}
	}
	return ""
}
