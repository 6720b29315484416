package treecopy

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// xattrSizeMax is the kernel's limit for one value and for the list of names.
const xattrSizeMax = 64 << 10

// selinuxLabel is an attribute that SELinux gives every file, and that cannot be removed.
const selinuxLabel = "security.selinux"

// isInternalXattr reports whether an attribute is a detail of one file system, and must not be copied or removed. XFS
// shows root each POSIX ACL a second time in its own format, and both names disappear when one is removed. Other file
// systems reject the compression setting of Btrfs.
func isInternalXattr(name string) bool {
	return name == "trusted.SGI_ACL_FILE" || name == "trusted.SGI_ACL_DEFAULT" || name == "btrfs.compression"
}

// procPath returns a path to a file in an open directory, for system calls that take no directory descriptor.
func procPath(dir int, name string) string { return "/proc/self/fd/" + strconv.Itoa(dir) + "/" + name }

// xattrFile accesses the extended attributes of a file: through its descriptor, or through path if that is not empty.
type xattrFile struct {
	fd   int
	path string
}

// names lists the attributes. buffer has xattrSizeMax bytes.
func (f xattrFile) names(buffer []byte) ([]string, error) {
	list := func(into []byte) (int, error) {
		if f.path != "" {
			return unix.Llistxattr(f.path, into)
		}
		return unix.Flistxattr(f.fd, into)
	}
	// The kernel allocates a buffer of the given size, so querying the size first is faster for most files.
	size, err := list(nil)
	if err == nil && size > 0 {
		size, err = list(buffer)
	}
	if errors.Is(err, unix.ENOTSUP) || err == nil && size == 0 {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list the extended attributes: %w", err)
	}
	return slices.DeleteFunc(strings.Split(string(buffer[:size-1]), "\x00"), isInternalXattr), nil
}

func (f xattrFile) read(buffer []byte) (values map[string]string, err error) {
	names, err := f.names(buffer)
	total := 0
	for _, name := range names {
		var size int
		if f.path != "" {
			size, err = unix.Lgetxattr(f.path, name, buffer)
		} else {
			size, err = unix.Fgetxattr(f.fd, name, buffer)
		}
		if errors.Is(err, unix.ENODATA) { // it was just removed
			err = nil
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("read the extended attribute %q: %w", name, err)
		}
		if total += len(name) + size; total > maxXattrBytes {
			return nil, fmt.Errorf("the extended attributes are larger than %d bytes", maxXattrBytes)
		}
		if values == nil {
			values = map[string]string{}
		}
		values[name] = string(buffer[:size])
	}
	return values, err
}

// write sets the attributes and removes all others, such as an ACL that the file inherited from its directory.
func (f xattrFile) write(values map[string]string, buffer []byte) error {
	names, err := f.names(buffer)
	if err != nil {
		return err
	}
	for _, name := range names {
		if _, keep := values[name]; keep || name == selinuxLabel {
			continue
		}
		if f.path != "" {
			err = unix.Lremovexattr(f.path, name)
		} else {
			err = unix.Fremovexattr(f.fd, name)
		}
		if err != nil {
			return fmt.Errorf("remove the extended attribute %q: %w", name, err)
		}
	}
	for name, value := range values {
		if isInternalXattr(name) { // tar and earlier releases send them
			continue
		}
		if f.path != "" {
			err = unix.Lsetxattr(f.path, name, []byte(value), 0)
		} else {
			err = unix.Fsetxattr(f.fd, name, []byte(value), 0)
		}
		if err != nil {
			return fmt.Errorf("set the extended attribute %.100q: %w", name, err)
		}
	}
	return nil
}
