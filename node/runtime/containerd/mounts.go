package containerd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"shoal/node/runtime"
)

// baseMounts returns the default mounts and the cgroup tree, without /run, which Docker's containers do not have
// either. A mount of the specification replaces the default one at its target, and one at /dev also those below.
func baseMounts(defaults []specs.Mount, c *runtime.Container) []specs.Mount {
	mounts := make([]specs.Mount, 0, len(defaults)+1)
	for _, m := range defaults {
		replaced := c.MountAt(m.Destination) != nil || m.Destination == runtime.ShmPath && !hasDefaultShm(c) ||
			strings.HasPrefix(m.Destination, "/dev/") && c.MountAt("/dev") != nil
		if m.Destination != "/run" && !replaced {
			mounts = append(mounts, m)
		}
	}
	return append(mounts, specs.Mount{
		Destination: "/sys/fs/cgroup", Type: "cgroup", Source: "cgroup",
		Options: []string{"ro", "nosuid", "noexec", "nodev"},
	})
}

// bindMounts returns the mounts of the specification, of the files from memory, and of the node's files over those of
// /etc. A mount comes after those that it is below, in whatever order they were specified.
func (r *Runtime) bindMounts(c *runtime.Container) ([]specs.Mount, error) {
	mounts := make([]specs.Mount, 0, len(c.Mounts)+3)
	for _, desired := range c.Mounts {
		if desired.Type == "device" { // see addBlockDevices
			continue
		}
		m, err := r.ociMount(desired)
		if err != nil {
			return nil, err
		}
		mounts = append(mounts, m)
	}
	for _, f := range c.EtcFiles() {
		mounts = append(mounts, specs.Mount{
			Destination: f.Target, Type: "bind", Source: f.Source, Options: []string{"rbind", "rprivate"},
		})
	}
	mounts = slices.Concat(mounts, r.cfg.fileMounts(c), r.cfg.shmMounts(c))
	slices.SortStableFunc(mounts, func(a, b specs.Mount) int { return depth(a) - depth(b) })
	return mounts, nil
}

func depth(m specs.Mount) int { return strings.Count(m.Destination, "/") }

func (r *Runtime) ociMount(desired runtime.Mount) (specs.Mount, error) {
	m := specs.Mount{Destination: path.Clean(desired.Target), Type: desired.Type}
	if desired.Type == "tmpfs" {
		m.Source, m.Options = "tmpfs", tmpfsOptions(desired)
		return m, nil
	}
	m.Source, m.Options = desired.Source, []string{"rbind", cmp.Or(desired.Propagation, "rprivate")}
	if desired.NonRecursive {
		m.Options[0] = "bind"
	}
	if desired.Options != "" {
		m.Options = append(m.Options, strings.Split(desired.Options, ",")...)
	}
	switch {
	case !desired.ReadOnly:
	case desired.ReadOnlyForceRecursive && !r.recursiveReadOnly:
		return m, runtime.Invalid("mount at %s: making the submounts of %s read-only requires Linux 5.12 and runc 1.1",
			desired.Target, desired.Source)
	case r.recursiveReadOnly && !desired.ReadOnlyNonRecursive:
		m.Options = append(m.Options, "rro")
	default:
		m.Options = append(m.Options, "ro")
	}
	return m, nil
}

// tmpfsOptions returns the mount options of a tmpfs. Of two that contradict each other the last one counts.
func tmpfsOptions(desired runtime.Mount) []string {
	options := []string{"nosuid", "nodev", "noexec"}
	if desired.Size > 0 {
		options = append(options, fmt.Sprintf("size=%d", desired.Size))
	}
	if desired.Mode != 0 {
		options = append(options, "mode="+strconv.FormatUint(uint64(desired.Mode), 8))
	}
	if desired.Options != "" {
		options = append(options, strings.Split(desired.Options, ",")...)
	}
	if desired.ReadOnly {
		options = append(options, "ro")
	}
	return options
}

// setPropagation lets mounts that a container makes in a shared mount appear on the node.
func setPropagation(s *specs.Linux, c *runtime.Container) error {
	for _, m := range c.Mounts {
		if m.Type != "bind" || strings.TrimPrefix(m.Propagation, "r") != "shared" {
			continue
		}
		if err := checkShared(m.Source); err != nil {
			return err
		}
		s.RootfsPropagation = "shared"
	}
	return nil
}

// checkShared returns an error, with Docker's text, unless the path is on a shared mount of the node.
func checkShared(path string) error {
	source, err := filepath.EvalSymlinks(path)
	if err != nil {
		return fmt.Errorf("find %s: %w", path, err)
	}
	above, err := mountinfo.GetMounts(mountinfo.ParentsFilter(source))
	if err != nil || len(above) == 0 {
		return errors.Join(fmt.Errorf("could not find source mount of %s", path), err)
	}
	nearest := slices.MaxFunc(above, func(a, b *mountinfo.Info) int { return len(a.Mountpoint) - len(b.Mountpoint) })
	if !strings.Contains(nearest.Optional, "shared:") {
		return runtime.Invalid("path %s is mounted on %s but it is not a shared mount", path, nearest.Mountpoint)
	}
	return nil
}

// canMakeAllReadOnly reports whether kernel and runc can make a mount read-only with all that is mounted below it.
func canMakeAllReadOnly(ctx context.Context) bool {
	// Linux before 5.12 does not know the call; others refuse the file descriptor.
	readOnly := &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}
	if err := unix.MountSetattr(-1, "", unix.AT_EMPTY_PATH, readOnly); !errors.Is(err, unix.EBADF) {
		return false
	}
	raw, err := exec.CommandContext(ctx, "runc", "features").Output()
	if err != nil {
		return false
	}
	var features struct{ MountOptions []string }
	return json.Unmarshal(raw, &features) == nil && slices.Contains(features.MountOptions, "rro")
}
