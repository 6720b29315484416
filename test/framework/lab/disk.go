package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Disks lists the file systems that a lab can give each host for its state. Both can be stopped so that all unsynced
// data is lost, as in a power cut.
var Disks = []string{"xfs", "ext4"}

const (
	// diskSize is the default size of a host's sparse image in bytes.
	diskSize = 1 << 30
	// shutdownCall is the ioctl that stops XFS and ext4 at once. With noLogFlush the journal on the disk stays as it
	// is.
	shutdownCall = 0x8004587d
	noLogFlush   = 2
)

// HaveDisk returns an error if the machine cannot use the file system for hosts' disks.
func HaveDisk(kind string) error {
	if !slices.Contains(Disks, kind) {
		return fmt.Errorf("a disk is one of %s, not %q", strings.Join(Disks, " and "), kind)
	}
	if _, err := exec.LookPath("mkfs." + kind); err != nil {
		return err
	}
	known, err := os.ReadFile("/proc/filesystems")
	if err != nil {
		return err
	}
	if !strings.Contains(string(known), "\t"+kind+"\n") {
		return fmt.Errorf("the kernel has no %s", kind)
	}
	return nil
}

// image returns the image file of the host's disk.
func (h Host) image() string { return h.Dir + ".img" }

// insertDisk mounts the host's disk, and creates it first if needed.
func (l *Lab) insertDisk(ctx context.Context, h Host) error {
	if l.cfg.Disk == "" {
		return nil
	}
	if in, err := l.hasDisk(h); in || err != nil {
		return err
	}
	if err := os.MkdirAll(h.State, 0o700); err != nil {
		return fmt.Errorf("disk of %s: %w", h.Name, err)
	}
	if _, err := os.Stat(h.image()); errors.Is(err, os.ErrNotExist) {
		if err := l.makeDisk(ctx, h); err != nil {
			return err
		}
	}
	return run(ctx, "mount", "-o", "loop", h.image(), h.State)
}

func (l *Lab) makeDisk(ctx context.Context, h Host) error {
	f, err := os.Create(h.image())
	if err != nil {
		return fmt.Errorf("disk of %s: %w", h.Name, err)
	}
	if err := errors.Join(f.Truncate(cmp.Or(l.cfg.DiskSize, diskSize)), f.Close()); err != nil {
		return fmt.Errorf("disk of %s: %w", h.Name, err)
	}
	return run(ctx, "mkfs."+l.cfg.Disk, "-q", h.image())
}

// hasDisk reports whether the host's disk is mounted, even if it is stopped.
func (l *Lab) hasDisk(h Host) (bool, error) {
	points, err := l.mounts()
	return slices.Contains(points, h.State), err
}

// stopDisk stops the host's processes, and then its disk: unsynced data is lost, and further writes fail.
func (l *Lab) stopDisk(h Host) error {
	if l.cfg.Disk == "" {
		return nil
	}
	if in, err := l.hasDisk(h); !in || err != nil {
		return err
	}
	dir, err := os.Open(h.State)
	if err != nil {
		return fmt.Errorf("stop the disk of %s: %w", h.Name, err)
	}
	defer dir.Close()
	// On ext4, an fsync during the shutdown can succeed although its data is lost. After a real power cut, no
	// process is left to acknowledge that write.
	list, err := l.hostProcesses(h)
	for _, p := range list {
		err = errors.Join(err, p.signal(unix.SIGSTOP))
	}
	if err != nil {
		return fmt.Errorf("stop the processes of %s: %w", h.Name, err)
	}
	how := uint32(noLogFlush)
	if _, _, code := unix.Syscall(unix.SYS_IOCTL, dir.Fd(), shutdownCall, uintptr(unsafe.Pointer(&how))); code != 0 {
		return fmt.Errorf("stop the disk of %s: %w", h.Name, code)
	}
	return nil
}

// removeDisk unmounts a host's disk. No process of the host may run.
func (l *Lab) removeDisk(ctx context.Context, h Host) error {
	if l.cfg.Disk == "" {
		return nil
	}
	return WaitFor(ctx, 20*time.Second, "the disk of "+h.Name+" to be out", func(context.Context) error {
		in, err := l.hasDisk(h)
		if err == nil && in {
			err = unix.Unmount(h.State, 0)
		}
		if err != nil {
			return err
		}
		// Every mount namespace that is newer than the mount has a copy of it, such as that of another test. The kernel
		// removes these copies together with the mount point.
		return errors.Join(os.RemoveAll(h.State), unused(h.image()))
	})
}

// unused returns an error while the kernel has the image open. The next mount would then be the stopped disk.
func unused(image string) error {
	files, err := filepath.Glob("/sys/block/loop*/loop/backing_file")
	if err != nil {
		return err
	}
	for _, file := range files {
		if raw, err := os.ReadFile(file); err == nil && strings.TrimSpace(string(raw)) == image {
			return fmt.Errorf("%s still uses %s", file, image)
		}
	}
	return nil
}
