package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/sys/mount"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sync/singleflight"
	"golang.org/x/sys/unix"
)

const (
	// mountTimeout bounds a mount that a program outside the kernel makes.
	mountTimeout = 2 * time.Minute
	// syncTimeout is how long an unmount may write what is not written yet.
	syncTimeout = 30 * time.Second
)

// Machine is the Kernel of this machine.
type Machine struct {
	// mounting and unmounting join the callers that want the same. With a server that is away either may take minutes,
	// and must not be begun again meanwhile.
	mounting, unmounting singleflight.Group
}

// Mount implements Kernel. If the kernel does not know the file system, mount(8) and its helpers try, as for GlusterFS
// or SSHFS. If ctx ends first, the mount may still be made.
func (m *Machine) Mount(ctx context.Context, device, target, kind, options string) error {
	done := m.mounting.DoChan(target, func() (any, error) {
		err := mount.Mount(device, target, kind, options)
		if errors.Is(err, unix.ENODEV) && kind != "none" {
			err = mountByProgram(device, target, kind, options, err)
		}
		return nil, err
	})
	select {
	case result := <-done:
		return result.Err
	case <-ctx.Done():
		return fmt.Errorf("mount %s: no response: %w", device, ctx.Err())
	}
}

// mountByProgram runs mount(8). The arguments of a program can be read by everybody on the node, so it does not get a
// password.
func mountByProgram(device, target, kind, options string, unknown error) error {
	if strings.Contains(options, "pass") || strings.Contains(options, "secret=") {
		return fmt.Errorf("the kernel does not support the file system %s, and Shoal does not pass passwords to "+
			"mount(8): %w", kind,
			unknown)
	}
	ctx, cancel := context.WithTimeout(context.Background(), mountTimeout)
	defer cancel()
	args := []string{"-t", kind}
	if options != "" {
		args = append(args, "-o", options)
	}
	cmd := exec.CommandContext(ctx, "mount", append(args, "--", device, target)...)
	cmd.WaitDelay = time.Second // a helper may leave a process that keeps the output open
	if out, err := cmd.CombinedOutput(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("mount %s: %w: %s", device, err, strings.TrimSpace(string(out)))
	}
	return nil
}

// Unmount implements Kernel. It waits until everything is written. If the mount is still in use, or its server is away,
// the mount only disappears, and ends with its last use.
func (m *Machine) Unmount(ctx context.Context, target string) error {
	done := m.unmounting.DoChan(target, func() (any, error) { return nil, unix.Unmount(target, unix.UMOUNT_NOFOLLOW) })
	timeout := time.NewTimer(syncTimeout)
	defer timeout.Stop()
	err := error(unix.EBUSY)
	select {
	case result := <-done:
		err = result.Err
	case <-timeout.C:
	case <-ctx.Done():
	}
	if errors.Is(err, unix.EBUSY) {
		err = unix.Unmount(target, unix.UMOUNT_NOFOLLOW|unix.MNT_DETACH)
	}
	if err == nil || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) { // nothing is mounted there
		return nil
	}
	return fmt.Errorf("unmount %s: %w", target, err)
}

// UnmountBelow unmounts everything at and below a directory.
func UnmountBelow(ctx context.Context, kernel Kernel, dir string) error {
	mounts, err := kernel.MountsBelow(dir)
	for _, path := range mounts {
		err = errors.Join(err, kernel.Unmount(ctx, path))
	}
	return err
}

// DeleteTree deletes a directory, after unmounting what is mounted below it: that belongs to a server, a disk or
// another directory.
func DeleteTree(ctx context.Context, kernel Kernel, dir string) error {
	err := UnmountBelow(ctx, kernel, dir)
	if err == nil {
		var left []string
		if left, err = kernel.MountsBelow(dir); len(left) > 0 {
			err = fmt.Errorf("%q is still mounted", left)
		}
	}
	if err == nil {
		err = os.RemoveAll(dir)
	}
	if err != nil {
		return fmt.Errorf("delete %s: %w", dir, err)
	}
	return nil
}

// Mounted implements Kernel.
func (*Machine) Mounted(target string) (bool, error) { return mountinfo.Mounted(target) }

// MountsBelow implements Kernel.
func (*Machine) MountsBelow(dir string) ([]string, error) {
	return mountsBelow(dir, func(string) bool { return true })
}

// Filesystems implements Kernel.
func (*Machine) Filesystems() (map[string]string, error) {
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return nil, fmt.Errorf("list the mounts: %w", err)
	}
	kinds := make(map[string]string, len(mounts))
	for _, m := range mounts {
		kinds[m.Mountpoint] = m.FSType
	}
	return kinds, nil
}

// ServedBelow returns the mount points at and below a directory whose file systems are served by a program (FUSE), the
// newest first.
func (*Machine) ServedBelow(dir string) ([]string, error) {
	return mountsBelow(dir, func(kind string) bool {
		return kind == "fuse" || kind == "fuseblk" || strings.HasPrefix(kind, "fuse.")
	})
}

func mountsBelow(dir string, match func(kind string) bool) ([]string, error) {
	resolved, err := filepath.EvalSymlinks(dir) // the kernel lists mounts by their real paths
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var found []*mountinfo.Info
	if err == nil {
		found, err = mountinfo.GetMounts(mountinfo.PrefixFilter(resolved))
	}
	if err != nil {
		return nil, fmt.Errorf("list the mounts below %s: %w", dir, err)
	}
	targets := make([]string, 0, len(found))
	for _, m := range slices.Backward(found) {
		if match(m.FSType) {
			targets = append(targets, m.Mountpoint)
		}
	}
	return targets, nil
}
