package containerd

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"unsafe"

	"github.com/containerd/containerd/v2/core/mount"
	"golang.org/x/sys/unix"

	"shoal/node/runtime"
)

// What a container writes is limited by a project quota, which XFS and ext4 have: the directories of its overlay get a
// project's number, and pass it on to everything that is made below them.

// Of quotactl(2) and ioctl_xfs_fsgetxattr(2).
const (
	quotaState, quotaGet, quotaSet = 0x5805, 0x800007, 0x800008 // Q_XGETQSTAT, Q_GETQUOTA, Q_SETQUOTA
	projectQuota                   = 2                          // PRJQUOTA
	projectsEnforced               = 1 << 5                     // FS_QUOTA_PDQ_ENFD
	blockLimitsValid               = 1                          // QIF_BLIMITS
	quotaBlock                     = 1024                       // bytes
	getAttributes, setAttributes   = 0x801c581f, 0x401c5820     // FS_IOC_FSGETXATTR, FS_IOC_FSSETXATTR
	inheritProject                 = 0x200                      // FS_XFLAG_PROJINHERIT
)

// Containers get the project numbers from firstProject on, far from those that people and dockerd choose.
const firstProject, maxProjects = 1 << 30, 1 << 16

// diskQuota is struct if_dqblk.
type diskQuota struct {
	hardBlocks, softBlocks, _, _, _, inodes, _, _ uint64
	valid, _                                      uint32
}

// choosingProject is held from the choice of a free project until it has its directories.
var choosingProject sync.Mutex

// limitSize limits what can be written to a container's new file system, in bytes; 0 is no limit.
func limitSize(rootfs []mount.Mount, size int64) error {
	if size == 0 {
		return nil
	}
	var dirs []string
	for _, m := range rootfs {
		for _, option := range m.Options {
			if name, dir, _ := strings.Cut(option, "="); name == "upperdir" || name == "workdir" {
				dirs = append(dirs, dir)
			}
		}
	}
	if len(dirs) == 0 {
		return runtime.Invalid("--storage-opt size requires the overlayfs snapshotter: remove the option, or mount a " +
			"volume of that size")
	}
	on, err := os.Open(dirs[0])
	if err != nil {
		return fmt.Errorf("limit the size of the container's file system: %w", err)
	}
	defer on.Close()
	var state struct { // struct fs_quota_stat
		_, flags uint16
		_        [16]uint64
	}
	if quotactl(on, quotaState, 0, unsafe.Pointer(&state)) != nil || state.flags&projectsEnforced == 0 {
		return runtime.Invalid("--storage-opt size requires project quotas on the file system of containerd's root " +
			"directory: use XFS or ext4 mounted with prjquota on Linux 5.14 or later, or remove the option")
	}
	if err := newProject(on, dirs, size); err != nil {
		return fmt.Errorf("limit the size of %s: %w", dirs[0], err)
	}
	return nil
}

// newProject makes a project of directories. It takes the first number without files, so the numbers of removed
// containers are used again.
func newProject(on *os.File, dirs []string, size int64) error {
	choosingProject.Lock()
	defer choosingProject.Unlock()
	for project := uint32(firstProject); project < firstProject+maxProjects; project++ {
		var q diskQuota
		err := quotactl(on, quotaGet, project, unsafe.Pointer(&q))
		if err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("read the quota of project %d: %w", project, err)
		}
		if q.inodes > 0 {
			continue
		}
		blocks := (uint64(size) + quotaBlock - 1) / quotaBlock
		q = diskQuota{hardBlocks: blocks, softBlocks: blocks, valid: blockLimitsValid}
		err = quotactl(on, quotaSet, project, unsafe.Pointer(&q))
		for _, dir := range dirs {
			err = errors.Join(err, setProject(dir, project))
		}
		return err
	}
	return fmt.Errorf("all %d quota project IDs for containers are in use", maxProjects)
}

func quotactl(on *os.File, command, project uint32, argument unsafe.Pointer) error {
	_, _, errno := unix.Syscall6(unix.SYS_QUOTACTL_FD, on.Fd(), uintptr(command<<8|projectQuota), uintptr(project),
		uintptr(argument), 0, 0)
	if errno != 0 {
		return os.NewSyscallError("quotactl_fd", errno)
	}
	return nil
}

func setProject(path string, project uint32) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	var attributes struct{ flags, _, _, project, _, _, _ uint32 } // struct fsxattr
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, dir.Fd(), getAttributes, uintptr(unsafe.Pointer(&attributes)))
	if errno == 0 {
		attributes.flags, attributes.project = attributes.flags|inheritProject, project
		_, _, errno = unix.Syscall(unix.SYS_IOCTL, dir.Fd(), setAttributes, uintptr(unsafe.Pointer(&attributes)))
	}
	if errno != 0 {
		return fmt.Errorf("assign %s to the quota project %d: %w", path, project, errno)
	}
	return nil
}
