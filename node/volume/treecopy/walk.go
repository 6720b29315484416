package treecopy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const openDirFlags = unix.O_RDONLY | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC

// errVanished means that a file was removed or replaced after its directory was read.
var errVanished = errors.New("the file was removed or replaced during the copy")

// sourceFile is a file that walk visits.
type sourceFile struct {
	entry
	inode, links uint64
	ctime        time.Time
	// allocated is the disk space that the file uses, in bytes.
	allocated int64

	dir      int
	siblings *listing
	name     string
	// fd is the open file or directory, or -1.
	fd int
}

// inodeKey identifies a file. The device is needed because each Btrfs subvolume has its own inode numbers.
type inodeKey struct{ device, inode uint64 }

type firstLink struct {
	path      string
	remaining uint64
}

type walker struct {
	visit func(*sourceFile) error
	links map[inodeKey]firstLink
	// With several workers, the walker reads the metadata of files before their turn. The tree must not change then.
	workers int
	// ignoreLinks makes the walker treat each path as a separate file.
	ignoreLinks bool
	// twin is "" or a tree that shares files with the walked tree. twinFD is the open directory, or -1.
	twin   string
	twinFD int
}

// walk visits every file below root in the order of comparePaths. It skips a file if visit returns errVanished.
func walk(ctx context.Context, root string, visit func(*sourceFile) error) error {
	return (&walker{visit: visit}).walk(ctx, root)
}

func (w *walker) walk(ctx context.Context, root string) error {
	dir, err := unix.Open(root, openDirFlags, 0)
	if err != nil {
		return fmt.Errorf("open %s: %w", root, err)
	}
	defer unix.Close(dir)
	if w.twinFD, err = openTwin(w.twin); err != nil {
		return err
	} else if w.twinFD >= 0 {
		defer unix.Close(w.twinFD)
	}
	w.links = map[inodeKey]firstLink{}
	return w.walkFile(ctx, &listing{fd: dir}, ".", "", &unix.Stat_t{})
}

// walkFile visits a file and the files below it. st is zero unless statAhead has filled it.
func (w *walker) walkFile(ctx context.Context, siblings *listing, name, filePath string, st *unix.Stat_t) error {
	if err := ctx.Err(); err != nil {
		return context.Cause(ctx)
	}
	dir := siblings.fd
	if st.Mode == 0 {
		if err := unix.Fstatat(dir, name, st, unix.AT_SYMLINK_NOFOLLOW); errors.Is(err, unix.ENOENT) {
			return nil
		} else if err != nil {
			return pathError("stat", filePath, err)
		}
	}
	f := newSourceFile(dir, name, filePath, st)
	f.siblings = siblings
	defer f.close()
	if f.fileType() == unix.S_IFSOCK {
		return nil
	}
	key := inodeKey{st.Dev, st.Ino}
	linked := f.links > 1 && !f.isDir() && !w.ignoreLinks && !w.isLinkedToTwin(f)
	if linked {
		f.target, f.hardLink = w.takeLink(key)
	}
	var err error
	if f.isDir() {
		f.fd, err = unix.Openat(dir, name, openDirFlags|unix.O_NOATIME, 0)
		err = pathError("open", filePath, vanished(err))
	}
	if err == nil {
		err = w.visit(f)
	}
	switch {
	case errors.Is(err, errVanished):
		return nil
	case err != nil:
		return err
	case f.isDir():
		return w.walkDir(ctx, f)
	case linked && !f.hardLink && len(w.links) >= maxOpenLinks:
		return fmt.Errorf("the volume has more than %d files with hard links", maxOpenLinks)
	case linked && !f.hardLink:
		w.links[key] = firstLink{filePath, f.links - 1}
	}
	return nil
}

// takeLink returns the first path of a file that was visited before. It forgets the file with its last link.
func (w *walker) takeLink(key inodeKey) (first string, visited bool) {
	link, visited := w.links[key]
	if link.remaining > 1 {
		w.links[key] = firstLink{link.path, link.remaining - 1}
	} else {
		delete(w.links, key)
	}
	return link.path, visited
}

func (w *walker) walkDir(ctx context.Context, dir *sourceFile) error {
	names, err := readNames(dir.fd)
	if err != nil {
		return pathError("read the directory", dir.path, err)
	}
	siblings := &listing{fd: dir.fd, names: names}
	prefix := strings.TrimPrefix(dir.path+"/", "/")
	stats := make([]unix.Stat_t, min(len(names), statBatch))
	for batch := range slices.Chunk(names, statBatch) {
		clear(stats)
		w.statAhead(dir.fd, batch, stats)
		for i, name := range batch {
			child := prefix + name
			if err := checkPath(child); err != nil {
				return err
			}
			if err := w.walkFile(ctx, siblings, name, child, &stats[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

// statBatch is the number of files whose metadata the workers read together.
const statBatch = 256

// statAhead reads the metadata of files concurrently, if there are enough files to be worth it.
func (w *walker) statAhead(dir int, names []string, stats []unix.Stat_t) {
	if w.workers < 2 || len(names) < statBatch/4 {
		return
	}
	var group sync.WaitGroup
	var taken atomic.Int64
	for range w.workers {
		group.Go(func() {
			for i := taken.Add(1) - 1; i < int64(len(names)); i = taken.Add(1) - 1 {
				_ = unix.Fstatat(dir, names[i], &stats[i], unix.AT_SYMLINK_NOFOLLOW) // walkFile repeats a failed call
			}
		})
	}
	group.Wait()
}

// readNames returns the sorted names in a directory.
func readNames(dir int) (names []string, err error) {
	buffer := make([]byte, 8<<10)
	for len(names) <= maxDirEntries {
		size, err := unix.Getdents(dir, buffer)
		if errors.Is(err, unix.ENOENT) || err == nil && size == 0 { // ENOENT: the directory was just removed
			slices.Sort(names)
			return slices.Compact(names), nil // a file that is renamed meanwhile can appear twice
		}
		if err != nil {
			return nil, err
		}
		_, _, names = unix.ParseDirent(buffer[:size], -1, names)
	}
	return nil, fmt.Errorf("it has more than %d entries", maxDirEntries)
}

func newSourceFile(dir int, name, filePath string, st *unix.Stat_t) *sourceFile {
	return &sourceFile{
		entry: entry{
			path: filePath, mode: st.Mode, uid: st.Uid, gid: st.Gid, size: st.Size, device: st.Rdev,
			atime: time.Unix(st.Atim.Unix()), mtime: time.Unix(st.Mtim.Unix()),
		},
		inode: st.Ino, links: uint64(st.Nlink), ctime: time.Unix(st.Ctim.Unix()), allocated: st.Blocks * 512,
		dir: dir, name: name, fd: -1,
	}
}

func (f *sourceFile) close() {
	if f.fd >= 0 {
		_ = unix.Close(f.fd) // the file was only read
	}
}

// vanished converts the errors of a file that was removed, or replaced by a file of another type.
func vanished(err error) error {
	for _, cause := range []error{unix.ENOENT, unix.ENOTDIR, unix.ELOOP} {
		if errors.Is(err, cause) {
			return errVanished
		}
	}
	return err
}

// load opens a regular file, and reads the target of a symbolic link and the extended attributes. buffer has
// xattrSizeMax bytes.
func (f *sourceFile) load(buffer []byte) (err error) {
	switch {
	case f.hardLink:
		return nil
	case f.hasContent():
		err = f.open()
	case f.fileType() == unix.S_IFLNK:
		var size int
		if size, err = unix.Readlinkat(f.dir, f.name, buffer); errors.Is(err, unix.EINVAL) {
			err = errVanished
		}
		f.target = string(buffer[:max(size, 0)])
	}
	if err == nil {
		file := xattrFile{fd: f.fd}
		if f.fd < 0 {
			file.path = procPath(f.dir, f.name)
		}
		f.xattrs, err = file.read(buffer)
	}
	return pathError("read", f.path, vanished(err))
}

// open checks the file's type before it opens the file. A container could have replaced the file with a device node,
// and opening a device has side effects on the host.
func (f *sourceFile) open() error {
	handle, err := unix.Openat(f.dir, f.name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(handle)
	var st unix.Stat_t
	if err := unix.Fstat(handle, &st); err != nil {
		return err
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG {
		return errVanished
	}
	f.fd, err = unix.Open("/proc/self/fd/"+strconv.Itoa(handle), unix.O_RDONLY|unix.O_NOATIME|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ENOENT) {
		return os.ErrInvalid // the descriptor exists, so /proc is missing. That must not look like a removed file.
	}
	return err
}

// nextExtent returns the first range of data at or after offset. start is f.size if only a hole follows.
func (f *sourceFile) nextExtent(offset int64) (start, end int64, err error) {
	if f.allocated >= f.size || offset >= f.size {
		return offset, f.size, nil
	}
	if start, err = unix.Seek(f.fd, offset, unix.SEEK_DATA); err == nil {
		end, err = unix.Seek(f.fd, start, unix.SEEK_HOLE)
	}
	if errors.Is(err, unix.ENXIO) || err == nil && end <= start { // the second case is a hole that was just punched
		return f.size, f.size, nil
	}
	return min(start, f.size), min(end, f.size), pathError("find the holes in", f.path, err)
}

// readAt fills the buffer. It returns io.EOF and fewer bytes if the file has become shorter.
func (f *sourceFile) readAt(buffer []byte, offset int64) (filled int, err error) {
	for filled < len(buffer) {
		size, err := unix.Pread(f.fd, buffer[filled:], offset+int64(filled))
		if err != nil {
			return filled, pathError("read", f.path, err)
		}
		if size == 0 {
			return filled, io.EOF
		}
		filled += size
	}
	return filled, nil
}

// Usage is the size of a tree. It counts a file with several hard links once.
type Usage struct {
	// Bytes is the size of the data without holes. Allocated is the disk space.
	Bytes, Allocated int64
	Files            int64
}

// Measure returns the size of a tree.
func Measure(ctx context.Context, root string) (u Usage, err error) {
	err = walk(ctx, root, func(f *sourceFile) error {
		if f.hasContent() {
			u.Bytes += min(f.size, f.allocated)
		}
		if !f.hardLink {
			u.Allocated, u.Files = u.Allocated+f.allocated, u.Files+1
		}
		return nil
	})
	return u, err
}
