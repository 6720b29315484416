package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// spareSuffix ends the name of the second file that WriteInPlace keeps beside the first.
const spareSuffix = ".spare"

// WriteInPlace is Write for a small file that must be replaced even on a full disk. It keeps the previous content in
// a second file, overwrites that, and exchanges the names. So it needs no more disk space after the first call, as long
// as the content does not grow.
func WriteInPlace(path string, content []byte) error {
	lock := lockOf(path)
	lock.Lock()
	defer lock.Unlock()
	spare := path + spareSuffix
	err := overwrite(spare, withTrailer(content))
	if err == nil {
		err = unix.Renameat2(unix.AT_FDCWD, spare, unix.AT_FDCWD, path, unix.RENAME_EXCHANGE)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EINVAL) {
			// On the first write, or if the file system cannot exchange names.
			if err = os.Rename(spare, path); err == nil {
				err = overwrite(spare, withTrailer(content)) // disk space for the next write
			}
		}
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return SyncDir(filepath.Dir(path))
}

// overwrite writes into the disk blocks that the file already has.
func overwrite(path string, content []byte) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err == nil {
		err = f.Truncate(int64(len(content)))
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// ErrLocked is returned by Lock while another process has the lock.
var ErrLocked = errors.New("the directory is in use by another process")

// Lock keeps other processes from using the directory. They would wait for its files forever or, worse, write to them.
// The lock ends when the file is closed or this process ends.
func Lock(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		if errors.Is(err, syscall.EWOULDBLOCK) {
			err = ErrLocked
		}
		return nil, errors.Join(fmt.Errorf("lock %s: %w", f.Name(), err), f.Close())
	}
	return f, nil
}
