package socklb

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// rootInode is the inode number of the root cgroup. The root of a container's cgroup namespace has another number.
const rootInode = 1

// openCgroupRoot opens the root of the cgroup v2 hierarchy. It fails if this process sees only a subtree, because
// programs that are attached there would miss the tasks outside of it.
func openCgroupRoot() (*os.File, error) {
	mountPoint, err := cgroupMountPoint()
	var root *os.File
	switch {
	case err != nil:
	case mountPoint != "":
		root, err = os.Open(mountPoint)
	default:
		root, err = mountCgroups()
	}
	if err != nil {
		return nil, fmt.Errorf("open the cgroup v2 hierarchy: %w", err)
	}
	var stat unix.Stat_t
	if err = unix.Fstat(int(root.Fd()), &stat); err == nil && stat.Ino != rootInode {
		err = errors.New("shoald runs in a container and cannot access the host's root cgroup")
	}
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	return root, nil
}

// cgroupMountPoint returns the mount point of the cgroup v2 hierarchy, or "" if it is not mounted. Hosts that also use
// cgroup v1 mount it at /sys/fs/cgroup/unified or elsewhere.
func cgroupMountPoint() (string, error) {
	file, err := os.Open("/proc/self/mountinfo")
	if err != nil {
		return "", err
	}
	defer file.Close()
	lines := bufio.NewScanner(file)
	for lines.Scan() {
		if mountPoint, ok := cgroup2Mount(lines.Text()); ok {
			return mountPoint, nil
		}
	}
	return "", lines.Err()
}

// cgroup2Mount returns the mount point in a line of mountinfo (proc(5)) if the line describes the whole cgroup v2
// hierarchy. Field 4 is the root of the mount, field 5 is the mount point, and the file system type follows a dash.
func cgroup2Mount(line string) (mountPoint string, ok bool) {
	before, after, _ := strings.Cut(line, " - ")
	fields := strings.Fields(before)
	return fieldAt(fields, 4), fieldAt(fields, 3) == "/" && strings.HasPrefix(after, "cgroup2 ")
}

func fieldAt(fields []string, i int) string {
	if i < len(fields) {
		return fields[i]
	}
	return ""
}

// mountCgroups mounts cgroup v2 on hosts that use only cgroup v1. The mount is detached, and is released with the
// returned file. It must not be used if the hierarchy is already mounted, because a second mount would change the
// options of the first mount.
func mountCgroups() (*os.File, error) {
	fs, err := unix.Fsopen("cgroup2", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fs)
	if err := unix.FsconfigCreate(fs); err != nil {
		return nil, err
	}
	root, err := unix.Fsmount(fs, unix.FSMOUNT_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(root), "the cgroup hierarchy"), nil
}
