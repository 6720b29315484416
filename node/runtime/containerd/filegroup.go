package containerd

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/containerd/cgroups/v3/cgroup1"
	"github.com/containerd/cgroups/v3/cgroup2"
	"github.com/opencontainers/runtime-spec/specs-go"
)

// fileGroup is a cgroup whose processes may make device files but open none. A container can put a device in the place
// of a file at the very moment when the file process opens it, and that would lead to the node's disks.
type fileGroup struct {
	add    func(pid int) error
	remove func() error
}

const cgroupRoot = "/sys/fs/cgroup"

// newFileGroup makes a cgroup for one process, where the node's containers have theirs.
func (c *Config) newFileGroup() (fileGroup, error) {
	every := int64(-1)
	rule := func(allow bool, kind, access string) specs.LinuxDeviceCgroup {
		return specs.LinuxDeviceCgroup{Allow: allow, Type: kind, Major: &every, Minor: &every, Access: access}
	}
	rules := []specs.LinuxDeviceCgroup{rule(false, "a", "rwm"), rule(true, "c", "m"), rule(true, "b", "m")}
	path := c.cgroupPath("files-" + rand.Text())
	if _, err := os.Stat(filepath.Join(cgroupRoot, "devices")); errors.Is(err, fs.ErrNotExist) {
		group, err := cgroup2.NewManager(cgroupRoot, path, &cgroup2.Resources{Devices: rules})
		if err != nil {
			return fileGroup{}, fmt.Errorf("set up the device cgroup for docker cp: %w", err)
		}
		return fileGroup{func(pid int) error { return group.AddProc(uint64(pid)) }, group.Delete}, nil
	}
	devices := func() ([]cgroup1.Subsystem, error) {
		return []cgroup1.Subsystem{cgroup1.NewDevices(cgroupRoot)}, nil
	}
	group, err := cgroup1.New(cgroup1.StaticPath(path), &specs.LinuxResources{Devices: rules},
		cgroup1.WithHierarchy(devices))
	if err != nil {
		return fileGroup{}, fmt.Errorf("set up the device cgroup for docker cp: %w", err)
	}
	return fileGroup{func(pid int) error { return group.AddProc(uint64(pid)) }, group.Delete}, nil
}

// killFirst lets the kernel kill a process before all others when the node has no memory left. The file process needs
// the more of it the more files a container has, and would otherwise be as precious as the daemon.
func killFirst(pid int) error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte("1000"), 0)
}
