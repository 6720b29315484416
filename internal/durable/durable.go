// Package durable writes files that stay intact after a power failure, and detects damage to them. It never interprets
// their content.
//
// A file is replaced atomically. The content is written to a temporary file in the same directory, the temporary file
// is synced and renamed, and then the directory is synced. A checksum follows the content as an additional JSON
// document, so a file of JSON documents remains valid.
package durable

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/maphash"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"
)

// ErrDamaged means that a file does not hold what was written to it.
var ErrDamaged = errors.New("the file is damaged")

// RefusedBySystem reports whether the error means that the system does not allow an operation at the moment, for
// example because the disk is full. The files are not damaged then.
func RefusedBySystem(err error) bool {
	reasons := []error{syscall.ENOSPC, syscall.EDQUOT, syscall.EROFS, syscall.EMFILE, syscall.ENFILE,
		syscall.ENOMEM, syscall.EACCES, syscall.EPERM}
	return slices.ContainsFunc(reasons, func(reason error) bool { return errors.Is(err, reason) })
}

// TempSuffix ends the name of the temporary file that a write leaves behind if the machine stops in the middle of it.
// The next write of the same file replaces it.
const TempSuffix = ".tmp"

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	// writing keeps two writers of one file from sharing its temporary file. The hash of the path selects the lock,
	// so writers of different files sometimes wait for each other.
	writing [64]sync.Mutex
	seed    = maphash.MakeSeed()
)

const (
	trailerFormat = "\n{\"CRC32C\":\"%08x\"}\n"
	trailerMark   = "\n{\"CRC32C\":\""
	trailerEnd    = "\"}\n" // no earlier version ended a file like this
)

// Write replaces the file, with mode 0600. When it has returned, the content survives a power cut. A power cut before
// that leaves the old content or the new.
func Write(path string, content []byte) error {
	return replace(path, withTrailer(content), 0o600, true, time.Time{})
}

// Rewrite is Write for the same content in another form: the file keeps its modification time.
func Rewrite(path string, content []byte) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	return replace(path, withTrailer(content), 0o600, true, info.ModTime())
}

// WriteCache is Write for content that can be made again. It does not wait for the disk, and a power cut may leave a
// file that Read reports as damaged.
func WriteCache(path string, content []byte) error {
	return replace(path, withTrailer(content), 0o600, false, time.Time{})
}

// WritePlain is Write without a checksum, for files that other programs read.
func WritePlain(path string, content []byte, perm fs.FileMode) error {
	return replace(path, content, perm, true, time.Time{})
}

// WritePlainCache is WritePlain for content that is written again before it is used after a reboot. It does not wait
// for the disk, and a power cut may leave the file empty.
func WritePlainCache(path string, content []byte, perm fs.FileMode) error {
	return replace(path, content, perm, false, time.Time{})
}

// Read returns the content that Write or WriteCache was given. The error is ErrDamaged if the file has changed since,
// and fs.ErrNotExist if there is no file. A file without any checksum is returned as it is: earlier versions wrote
// none.
func Read(path string) ([]byte, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	content, err := checked(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return content, nil
}

// WriteJSON is Write for a value as JSON.
func WriteJSON(path string, value any) error {
	raw, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("encode %s: %w", path, err)
	}
	return Write(path, raw)
}

// ReadJSON decodes a file into the value. Then check, which may be nil, returns an error if no program can have written
// that value. After an error the value may have a part of the file. The errors are those of Read and name the file.
func ReadJSON(path string, value any, check func() error) error {
	raw, err := Read(path)
	if err != nil {
		return err
	}
	if err = json.Unmarshal(raw, value); err == nil && check != nil {
		err = check()
	}
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

func lockOf(path string) *sync.Mutex {
	return &writing[maphash.String(seed, path)%uint64(len(writing))]
}

func withTrailer(content []byte) []byte {
	return fmt.Appendf(bytes.Clone(content), trailerFormat, crc32.Checksum(content, castagnoli))
}

// checked removes the checksum. A part of a checksum, or data after it, means damage.
func checked(raw []byte) ([]byte, error) {
	content, _, hasTrailer := bytes.CutLast(raw, []byte(trailerMark))
	switch {
	case len(raw) == 0:
		return nil, fmt.Errorf("%w: it is empty", ErrDamaged)
	case !hasTrailer && bytes.HasSuffix(raw, []byte(trailerEnd)):
		return nil, fmt.Errorf("%w: its checksum is malformed", ErrDamaged)
	case !hasTrailer:
		return raw, nil
	case !bytes.Equal(raw, withTrailer(content)):
		return nil, fmt.Errorf("%w: its checksum does not match", ErrDamaged)
	}
	return content, nil
}

// replace replaces the file and sets its modification time to changed, unless that is zero.
func replace(path string, content []byte, perm fs.FileMode, sync bool, changed time.Time) (err error) {
	lock := lockOf(path)
	lock.Lock()
	defer lock.Unlock()
	tmp := path + TempSuffix
	defer func() {
		if err != nil {
			err = fmt.Errorf("write %s: %w", path, errors.Join(err, ignoreMissing(os.Remove(tmp))))
		}
	}()
	if err := fill(tmp, content, perm, sync, changed); err != nil {
		return err
	}
	if err := os.Rename(tmp, path); err != nil || !sync {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// fill writes a new file. It first removes one that a power cut left, because that may have another mode.
func fill(path string, content []byte, perm fs.FileMode, sync bool, changed time.Time) error {
	if err := ignoreMissing(os.Remove(path)); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_EXCL, perm)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err == nil && !changed.IsZero() {
		err = os.Chtimes(path, changed, changed)
	}
	if err == nil && sync {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// MkdirAll creates the directory and all missing ones above it, so that they survive a power cut.
func MkdirAll(path string, perm fs.FileMode) error {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return nil
	}
	parent := filepath.Dir(path)
	if parent != path {
		if err := MkdirAll(parent, perm); err != nil {
			return err
		}
	}
	if err := os.Mkdir(path, perm); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return SyncDir(parent)
}

// RemoveAll removes the path and everything below it. If the path is a mount point, the empty directory stays.
func RemoveAll(path string) error {
	err := os.RemoveAll(path)
	if !errors.Is(err, syscall.EBUSY) {
		return err
	}
	if left, listed := os.ReadDir(path); listed != nil || len(left) > 0 {
		return err
	}
	return nil
}

// Rename renames a file or directory within its directory, so that the new name survives a power cut. The content
// must have been synced before.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(to))
}

// SetAside renames a directory and replaces whatever has the new name. If the directory is a mount point, its content
// moves into a new directory inside it instead, named like the last element of to.
func SetAside(dir, to string) error {
	if err := RemoveAll(to); err != nil {
		return err
	}
	err := Rename(dir, to)
	if !errors.Is(err, syscall.EBUSY) && !errors.Is(err, syscall.EXDEV) {
		return err
	}
	to = filepath.Join(dir, filepath.Base(to))
	if err := RemoveAll(to); err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	if err := MkdirAll(to, 0o700); err != nil {
		return err
	}
	for _, e := range entries {
		if err := os.Rename(filepath.Join(dir, e.Name()), filepath.Join(to, e.Name())); err != nil {
			return err
		}
	}
	return errors.Join(SyncDir(to), SyncDir(dir))
}

// SyncDir makes durable which files were created, renamed and removed in the directory.
func SyncDir(path string) error {
	if runtime.GOOS == "windows" { // it syncs no directory
		return nil
	}
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// Scratch returns an empty file without a name, on the file system of dir. It goes when it is closed, also if the
// process is killed.
func Scratch(dir string) (*os.File, error) {
	file, err := os.CreateTemp(dir, "scratch-*")
	if err != nil {
		return nil, fmt.Errorf("create a temporary file: %w", err)
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(fmt.Errorf("unlink a temporary file: %w", err), file.Close())
	}
	return file, nil
}
