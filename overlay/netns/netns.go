// Package netns creates, enters and deletes network namespaces. A namespace is identified by the path of a regular file
// on which it is bind-mounted. It therefore exists without a process, and any process in the same mount namespace
// (containerd, runc, ip -n) can open it.
//
// Only this package locks OS threads or calls setns(2) or unshare(2). A thread that cannot return to its original
// namespace is never reused: its goroutine exits while locked, and the Go runtime destroys the thread.
//
// The bind mounts inherit the propagation mode of their directory. A process in another mount namespace sees them if
// that namespace is a slave or peer, as with systemd services. The caller must run in the host's mount namespace.
// Deleting a namespace unlinks its file, which makes the kernel remove the mount from all mount namespaces, so a stale
// copy cannot keep the namespace alive.
//
// The package never changes links, addresses or routes.
package netns

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"
)

// nsfsMagic is the file system type of namespace files (NSFS_MAGIC, magic.h).
const nsfsMagic = 0x6e736673

// mountsAtOnePath bounds the stacked mounts on one path that Delete removes.
const mountsAtOnePath = 16

// threadNamespace is the network namespace of the calling thread.
const threadNamespace = "/proc/thread-self/ns/net"

// Create creates an empty network namespace and binds it to path. It also creates a missing directory. If path
// already is a namespace, the error is fs.ErrExist; a plain file that a crash left there is reused. After an error
// Create leaves nothing new at path.
func Create(path string) error {
	if Exists(path) {
		return fmt.Errorf("create network namespace %s: %w", path, fs.ErrExist)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("create network namespace %s: %w", path, err)
	}
	file, err := os.OpenFile(path, os.O_RDONLY|os.O_CREATE|unix.O_NOFOLLOW, 0o444)
	if err != nil {
		return fmt.Errorf("create network namespace %s: %w", path, err)
	}
	file.Close()
	err = onThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("unshare: %w", err)
		}
		if err := unix.Mount(threadNamespace, path, "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("bind mount: %w", err)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("create network namespace %s: %w", path, errors.Join(err, Delete(path)))
	}
	return nil
}

// Delete removes the namespace's path. The kernel destroys the namespace some milliseconds later, once no process or
// socket uses it. It is no error if path does not exist.
func Delete(path string) error {
	for range mountsAtOnePath {
		err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) {
			break
		}
		if err != nil {
			return fmt.Errorf("unmount network namespace %s: %w", path, err)
		}
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove network namespace %s: %w", path, err)
	}
	return nil
}

// WithTemporary calls f with the path of a new namespace and deletes the namespace afterwards. Callers use it to test
// what the kernel supports without touching anything in use.
func WithTemporary(f func(path string) error) error {
	dir, err := os.MkdirTemp("", "shoal-scratch-")
	if err != nil {
		return fmt.Errorf("create a temporary network namespace: %w", err)
	}
	path := filepath.Join(dir, "ns")
	if err := Create(path); err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	return errors.Join(f(path), Delete(path), os.RemoveAll(dir))
}

// Exists reports whether path names a network namespace.
func Exists(path string) bool {
	var stat unix.Statfs_t
	return unix.Statfs(path, &stat) == nil && int64(stat.Type) == nsfsMagic
}

// List returns the sorted paths of the namespaces in dir. If dir does not exist, there are none.
func List(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list network namespaces: %w", err)
	}
	var paths []string
	for _, entry := range entries {
		if path := filepath.Join(dir, entry.Name()); Exists(path) {
			paths = append(paths, path)
		}
	}
	return paths, nil
}

// Sweep deletes every namespace in dir for which keep returns false, and every plain file that a crash left instead
// of a namespace. It returns the deleted paths. After an error it goes on with the others.
func Sweep(dir string, keep func(path string) bool) (removed []string, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("remove stale network namespaces: %w", err)
	}
	var failures []error
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if entry.IsDir() || (Exists(path) && keep(path)) {
			continue
		}
		if err := Delete(path); err != nil {
			failures = append(failures, err)
			continue
		}
		removed = append(removed, path)
	}
	slices.Sort(removed)
	return removed, errors.Join(failures...)
}

// Do runs f inside the namespace at path, on a thread of its own. If path is empty, f runs in the caller's namespace.
// Goroutines that f starts do not run inside the namespace; sockets and file descriptors that f opens stay in it.
// Calls may nest.
func Do(path string, f func() error) error {
	if path == "" {
		return f()
	}
	handle, err := Open(path)
	if err != nil {
		return err
	}
	defer handle.Close()
	return handle.Do(f)
}

// errGoexit is returned if the function given to Do ends its goroutine.
var errGoexit = errors.New("the function ended its goroutine (runtime.Goexit)")

// onThread runs f on a thread of its own. f may leave the thread in any network namespace: onThread returns it to its
// own namespace, or never uses it again.
func onThread(f func() error) error {
	result := make(chan error, 1)
	go func() {
		err := errGoexit
		defer func() { result <- err }()
		runtime.LockOSThread()
		own, openErr := unix.Open(threadNamespace, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if openErr != nil {
			runtime.UnlockOSThread()
			err = fmt.Errorf("open the thread's own network namespace: %w", openErr)
			return
		}
		defer func() {
			if unix.Setns(own, unix.CLONE_NEWNET) == nil {
				runtime.UnlockOSThread()
			}
			unix.Close(own)
		}()
		err = f()
	}()
	return <-result
}
