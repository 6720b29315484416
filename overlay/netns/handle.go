package netns

import (
	"errors"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// ID identifies a namespace while it exists: the device and inode of the namespace file. The kernel may reuse an
// inode after a namespace is gone.
type ID struct {
	Device, Inode uint64
}

// Handle is an open namespace; it keeps the namespace alive until it is closed.
// Its methods may be used from several goroutines, but not after Close.
type Handle struct {
	path string
	file *os.File
	id   ID
}

// Open opens the namespace at path, or the process's own if path is empty. It returns an error if path is not a
// namespace.
func Open(path string) (*Handle, error) {
	if path == "" {
		var own *Handle
		err := onThread(func() (err error) { own, err = open(threadNamespace); return err })
		return own, err
	}
	return open(path)
}

func open(path string) (*Handle, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("open network namespace: %w", err)
	}
	var fs unix.Statfs_t
	var stat unix.Stat_t
	err = errors.Join(unix.Fstatfs(int(file.Fd()), &fs), unix.Fstat(int(file.Fd()), &stat))
	if err == nil && int64(fs.Type) != nsfsMagic {
		err = errors.New("not a namespace")
	}
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("open network namespace %s: %w", path, err)
	}
	return &Handle{path: path, file: file, id: ID{stat.Dev, stat.Ino}}, nil
}

// Identify returns the id of the namespace that is at path now. It returns false if there is none.
func Identify(path string) (ID, bool) {
	var stat unix.Stat_t
	if unix.Stat(path, &stat) != nil || stat.Dev != nsfsDevice() && !Exists(path) {
		return ID{}, false
	}
	return ID{stat.Dev, stat.Ino}, true
}

// nsfsDevice returns the device number that all namespaces share, or 0 if /proc is missing.
var nsfsDevice = sync.OnceValue(func() uint64 {
	var stat unix.Stat_t
	_ = unix.Stat("/proc/self/ns/net", &stat) // Identify then calls Exists
	return stat.Dev
})

// Fd returns the namespace's file descriptor, valid until Close.
func (h *Handle) Fd() int { return int(h.file.Fd()) }

// Path returns a path by which other programs on the machine can open the namespace until Close: this process's file
// descriptor, see proc(5). Unlike /proc/PID/ns/net it does not change when a thread changes its namespace.
func (h *Handle) Path() string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), h.Fd()) }

// ID returns the namespace's id.
func (h *Handle) ID() ID { return h.id }

// Close closes the namespace's file descriptor.
func (h *Handle) Close() error { return h.file.Close() }

// Do runs f inside the namespace, like the function Do.
func (h *Handle) Do(f func() error) error {
	return onThread(func() error {
		if err := unix.Setns(h.Fd(), unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("enter network namespace %s: %w", h.path, err)
		}
		return f()
	})
}
