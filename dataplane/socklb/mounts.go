package socklb

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// rootInode is the number of the root of a cgroup hierarchy. What a container sees as the root has another one.
const rootInode = 1

// openCgroupRoot returns the root of the cgroup hierarchy of version 2. It is an error if this process sees only a part
// of the hierarchy: programs that are attached there would miss tasks elsewhere.
func openCgroupRoot() (*os.File, error) {
	at, err := cgroupMountPoint()
	var root *os.File
	switch {
	case err != nil:
	case at != "":
		root, err = os.Open(at)
	default:
		root, err = mountCgroups()
	}
	if err != nil {
		return nil, fmt.Errorf("open the cgroup v2 hierarchy: %w", err)
	}
	var is unix.Stat_t
	if err = unix.Fstat(int(root.Fd()), &is); err == nil && is.Ino != rootInode {
		err = errors.New("shoald runs in a container and cannot access the host's root cgroup")
	}
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	return root, nil
}

// cgroupMountPoint returns where the hierarchy of version 2 is mounted, "" if it is not. Hosts that also have version 1
// have it at /sys/fs/cgroup/unified or elsewhere.
func cgroupMountPoint() (string, error) {
	file, err := os.Open("/proc/self/mountinfo")
	if err != nil {
		return "", err
	}
	defer file.Close()
	lines := bufio.NewScanner(file)
	for lines.Scan() {
		if at, ok := cgroup2Mount(lines.Text()); ok {
			return at, nil
		}
	}
	return "", lines.Err()
}

// cgroup2Mount returns the mount point in a line of mountinfo (proc(5)) if the line has the whole hierarchy of version
// 2. Fields 4 and 5 are what is mounted and where; the type follows a dash.
func cgroup2Mount(line string) (at string, ok bool) {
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

// mountCgroups mounts the hierarchy for hosts that use version 1 alone. The mount has no path, and goes with the
// returned file. A second mount of a hierarchy would change its options for everybody.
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
