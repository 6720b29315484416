package treecopy

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// tree writes files below a directory.
type tree struct {
	root *os.Root
	// dirs contains the root and the open directories on the path to the last file.
	dirs   []openDir
	space  spaceGuard
	buffer []byte
	// unshares is set if regular files with several links must not change. compared is the buffer of copyFrom.
	unshares bool
	compared []byte
	// implied is nil unless the files come from a tar archive.
	implied *impliedDirs
}

// openDir is a directory in which files are being created. That changes its timestamps, so they are restored when the
// directory is closed.
type openDir struct {
	name  string
	fd    int
	times [2]unix.Timespec
}

func openTree(path string) (*tree, error) {
	root, err := os.OpenRoot(path)
	if err != nil {
		return nil, err
	}
	t := &tree{root: root, space: spaceGuard{dir: path}, buffer: make([]byte, xattrSizeMax)}
	if err := t.enter(unix.AT_FDCWD, path); err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", path, err), root.Close())
	}
	return t, nil
}

func (t *tree) close() error { return errors.Join(t.leave(0), t.root.Close()) }

func (t *tree) enter(parent int, name string) error {
	fd, err := unix.Openat(parent, name, openDirFlags, 0)
	if err != nil {
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return errors.Join(err, unix.Close(fd))
	}
	t.dirs = append(t.dirs, openDir{name, fd, [2]unix.Timespec{st.Atim, st.Mtim}})
	return nil
}

// leave closes all but the first depth directories.
func (t *tree) leave(depth int) (err error) {
	for _, dir := range t.dirs[depth:] {
		err = errors.Join(err, unix.UtimesNanoAt(dir.fd, ".", dir.times[:], 0), unix.Close(dir.fd))
	}
	t.dirs = t.dirs[:depth]
	return err
}

// parent opens the directory that contains a path, and returns it with the file's name. It creates missing
// directories, which tar archives can omit. It fails if a part of the path is a symbolic link.
func (t *tree) parent(path string) (dir int, name string, err error) {
	if err := checkPath(path); err != nil {
		return -1, "", err
	}
	names := strings.Split(path, "/")
	depth := 1
	for depth < len(names) && depth < len(t.dirs) && t.dirs[depth].name == names[depth-1] {
		depth++
	}
	err = t.leave(depth)
	for ; err == nil && depth < len(names); depth++ {
		above, name := t.dirs[depth-1].fd, names[depth-1]
		if err = t.enter(above, name); errors.Is(err, unix.ENOENT) {
			if err = unix.Mkdirat(above, name, 0o755); err == nil {
				err = errors.Join(t.enter(above, name), t.space.use(inodeBytes))
			}
			if err == nil && t.implied != nil {
				err = t.implied.add(strings.Join(names[:depth], "/"))
			}
		}
	}
	return t.dirs[len(t.dirs)-1].fd, names[len(names)-1], pathError("open the directory of", path, err)
}

// remove removes a file, or a directory with its contents.
func (t *tree) remove(path string) error {
	dir, name, err := t.parent(path)
	if err != nil {
		return err
	}
	if err = unix.Unlinkat(dir, name, 0); errors.Is(err, unix.EISDIR) {
		err = t.root.RemoveAll(path)
	}
	return pathError("remove", path, err)
}

// create creates or updates a file without content: a directory, a link or a special file. An existing directory is
// kept. Any other existing file is an error that wraps unix.EEXIST.
func (t *tree) create(e *entry) error {
	if e.path == "" {
		return t.setRoot(e)
	}
	dir, name, err := t.parent(e.path)
	if err != nil {
		return err
	}
	switch kind := e.fileType(); {
	case e.hardLink:
		if err = checkPath(e.target); err == nil {
			err = t.root.Link(e.target, e.path)
		}
		return pathError("create the hard link", e.path, err)
	case kind == unix.S_IFDIR:
		err = makeDir(dir, name)
	case kind == unix.S_IFLNK:
		err = unix.Symlinkat(e.target, dir, name)
	case kind == unix.S_IFIFO, kind == unix.S_IFCHR, kind == unix.S_IFBLK:
		err = unix.Mknodat(dir, name, kind, int(e.device))
	default:
		err = fmt.Errorf("unknown file type %#o", kind)
	}
	if err == nil {
		err = errors.Join(t.setMetadata(dir, name, -1, e), t.space.use(inodeBytes))
	}
	return pathError("create", e.path, err)
}

func makeDir(dir int, name string) error {
	err := unix.Mkdirat(dir, name, 0o700)
	var st unix.Stat_t
	if errors.Is(err, unix.EEXIST) && unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil &&
		st.Mode&unix.S_IFMT == unix.S_IFDIR {
		return nil
	}
	return err
}

func (t *tree) setRoot(e *entry) (err error) {
	if !e.isDir() {
		return errors.New("the root of the volume is not a directory")
	}
	root := &t.dirs[0]
	if root.times, err = timespecs(e.atime, e.mtime); err == nil {
		err = t.setMetadata(root.fd, ".", root.fd, e)
	}
	return pathError("set the metadata of", e.path, err)
}

// setDirOwner changes the owner and the permissions of a directory. It does nothing if the directory was replaced.
func (t *tree) setDirOwner(path string, uid, gid, mode uint32) error {
	path = cmp.Or(path, ".")
	info, err := t.root.Lstat(path)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || err == nil && !info.IsDir() {
		return nil
	}
	if err == nil {
		err = errors.Join(t.root.Lchown(path, int(uid), int(gid)), t.root.Chmod(path, os.FileMode(mode)))
	}
	return pathError("set the owner of", path, err)
}

// setMetadata sets the metadata of a file that exists with the entry's type. fd is the open file, or -1. The owner
// comes first, because changing it clears the setuid bit and the file's capabilities.
func (t *tree) setMetadata(dir int, name string, fd int, e *entry) error {
	times, err := timespecs(e.atime, e.mtime)
	if err == nil {
		err = unix.Fchownat(dir, name, int(e.uid), int(e.gid), unix.AT_SYMLINK_NOFOLLOW)
	}
	if err == nil {
		file := xattrFile{fd: fd}
		if fd < 0 {
			file.path = procPath(dir, name)
		}
		err = file.write(e.xattrs, t.buffer)
	}
	if err == nil && e.fileType() != unix.S_IFLNK {
		err = unix.Fchmodat(dir, name, e.mode&^unix.S_IFMT, 0)
	}
	if err == nil {
		err = unix.UtimesNanoAt(dir, name, times[:], unix.AT_SYMLINK_NOFOLLOW)
	}
	return err
}

func timespecs(atime, mtime time.Time) (times [2]unix.Timespec, err error) {
	if times[0], err = unix.TimeToTimespec(atime); err == nil {
		times[1], err = unix.TimeToTimespec(mtime)
	}
	return times, err
}

// targetFile is a regular file that is being written. No other method of its tree may be called until it is closed.
type targetFile struct {
	tree    *tree
	entry   *entry
	dir, fd int
	name    string
	// unflushed counts the bytes whose writeback has not been started.
	unflushed int
	// shared describes the file while it has other links, and must therefore be copied before it changes.
	shared *unix.Stat_t
}

// openFile creates a regular file, or opens an existing one if create is false.
func (t *tree) openFile(e *entry, create bool) (*targetFile, error) {
	dir, name, err := t.parent(e.path)
	if err != nil {
		return nil, err
	}
	flags := unix.O_RDWR | unix.O_NOFOLLOW | unix.O_CLOEXEC
	var st unix.Stat_t
	if create {
		flags, err = flags|unix.O_CREAT|unix.O_EXCL, t.space.use(inodeBytes)
	} else if err = unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW); err == nil &&
		st.Mode&unix.S_IFMT != unix.S_IFREG {
		err = errors.New("not a regular file")
	}
	f := &targetFile{tree: t, entry: e, dir: dir, name: name}
	if t.unshares && st.Nlink > 1 {
		flags, f.shared = unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_CLOEXEC, &st
	}
	if err == nil {
		f.fd, err = unix.Openat(dir, name, flags, 0o600)
	}
	return f, pathError("create", e.path, err)
}

// writebackBytes is how much data a file collects before its writeback starts. The disk then works during the
// transfer, and little is left for the final sync.
const writebackBytes = 8 << 20

func (f *targetFile) writeAt(data []byte, offset int64) error {
	err := cmp.Or(f.unshare(), f.tree.space.use(len(data)))
	f.unflushed += len(data)
	for err == nil && len(data) > 0 {
		var written int
		if written, err = unix.Pwrite(f.fd, data, offset); err == nil {
			data, offset = data[written:], offset+int64(written)
		}
	}
	if err == nil && f.unflushed >= writebackBytes {
		f.unflushed, err = 0, unix.SyncFileRange(f.fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE)
	}
	return pathError("write", f.entry.path, err)
}

// punchHole discards the data between two offsets.
func (f *targetFile) punchHole(start, end int64) error {
	if start >= end || f.isSharedHole(start, end) {
		return nil
	}
	if err := f.unshare(); err != nil {
		return err
	}
	const mode = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE
	return pathError("punch a hole in", f.entry.path, unix.Fallocate(f.fd, mode, start, end-start))
}

// truncate discards the data after an offset.
func (f *targetFile) truncate(offset int64) error {
	if f.isSharedHole(offset, math.MaxInt64) {
		return nil // finish corrects the size
	}
	if err := f.unshare(); err != nil {
		return err
	}
	return pathError("truncate", f.entry.path, unix.Ftruncate(f.fd, offset))
}

// finish closes the file. If writeErr is nil, it first sets the metadata, and the size if resize is set.
func (f *targetFile) finish(resize bool, writeErr error) error {
	if writeErr != nil {
		return errors.Join(writeErr, unix.Close(f.fd))
	}
	if f.shared != nil {
		if same, err := f.hasMetadata(); same || err != nil {
			return pathError("read", f.entry.path, errors.Join(err, unix.Close(f.fd)))
		}
	}
	err := f.unshare()
	if err == nil && resize {
		err = unix.Ftruncate(f.fd, f.entry.size)
	}
	if err == nil {
		err = f.tree.setMetadata(f.dir, f.name, f.fd, f.entry)
	}
	return pathError("write", f.entry.path, errors.Join(err, unix.Close(f.fd)))
}
