package treecopy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"

	"golang.org/x/sys/unix"
)

// Share makes the target equal to the tree at from, which must be on the same file system and must not change. Files
// become hard links. Share trusts nothing in the target except equal inode numbers, so it can repair any target.
//
// If expectChanges is set, a large file whose two versions differ is updated in place instead. It will probably change
// again, and Receive would then have to copy all of it.
func (t Target) Share(ctx context.Context, from string, expectChanges bool) (err error) {
	to, err := t.open()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.close()) }()
	w := walker{ignoreLinks: true, visit: func(f *sourceFile) error {
		if f.isDir() {
			return to.shareDir(f)
		}
		return to.shareFile(ctx, f, expectChanges)
	}}
	return w.walk(ctx, from)
}

// inPlaceBytesMin is the size from which Share updates a changing file in place.
const inPlaceBytesMin = 1 << 20

// shareDir creates a directory, and removes the files that the original does not contain.
func (t *tree) shareDir(f *sourceFile) error {
	if err := f.load(t.buffer); err != nil {
		return err
	}
	err := t.create(&f.entry)
	if errors.Is(err, unix.EEXIST) {
		if err = t.remove(f.path); err == nil {
			err = t.create(&f.entry)
		}
	}
	if err != nil {
		return err
	}
	dir, _, err := t.parent(path.Join(f.path, "any"))
	if err != nil {
		return err
	}
	have, haveErr := readNames(dir)
	want, wantErr := readNames(f.fd)
	_, seekErr := unix.Seek(f.fd, 0, io.SeekStart) // the walker also reads the directory
	if err := errors.Join(haveErr, wantErr, seekErr); err != nil {
		return pathError("read the directory", f.path, err)
	}
	for _, name := range have {
		if _, found := slices.BinarySearch(want, name); found {
			continue
		}
		if err := t.remove(path.Join(f.path, name)); err != nil {
			return err
		}
	}
	return nil
}

func (t *tree) shareFile(ctx context.Context, f *sourceFile, expectChanges bool) error {
	dir, name, err := t.parent(f.path)
	if err != nil {
		return err
	}
	var have unix.Stat_t
	switch err := unix.Fstatat(dir, name, &have, unix.AT_SYMLINK_NOFOLLOW); {
	case errors.Is(err, unix.ENOENT):
	case err != nil:
		return pathError("stat", f.path, err)
	case have.Ino == f.inode:
		return nil
	case expectChanges && isChanging(f, &have):
		return t.updateInPlace(ctx, f)
	default:
		if err := t.remove(f.path); err != nil {
			return err
		}
	}
	return pathError("link", f.path, unix.Linkat(f.dir, f.name, dir, name, 0))
}

// isChanging reports whether two files are versions of a large file, and have no other links.
func isChanging(f *sourceFile, old *unix.Stat_t) bool {
	return f.hasContent() && old.Mode&unix.S_IFMT == unix.S_IFREG && f.links == 1 && old.Nlink == 1 &&
		f.size >= inPlaceBytesMin && old.Mtim.Nano() != f.mtime.UnixNano()
}

func (t *tree) updateInPlace(ctx context.Context, from *sourceFile) error {
	if err := from.load(t.buffer); err != nil {
		return err
	}
	to, err := t.openFile(&from.entry, false)
	if err != nil {
		return err
	}
	return to.finish(false, to.copyFrom(ctx, from))
}

// copyFrom gives a file the content of another file. It clones the file, or else writes only the chunks that differ.
func (f *targetFile) copyFrom(ctx context.Context, from *sourceFile) error {
	var st unix.Stat_t
	if err := unix.Fstat(f.fd, &st); err != nil {
		return pathError("stat", f.entry.path, err)
	}
	size := min(st.Size, from.size)
	if st.Blocks*512 < st.Size {
		size = 0 // a comparison cannot distinguish holes from zeros
	}
	if err := f.truncate(size); err != nil || unix.IoctlFileClone(f.fd, from.fd) == nil {
		return err
	}
	if f.tree.compared == nil {
		f.tree.compared = make([]byte, 2*bufferBytes)
	}
	for offset := int64(0); offset < from.size; {
		start, end, err := from.nextExtent(offset)
		if err == nil && end == start {
			err = f.truncate(offset) // punching the last hole would leave a partial block allocated
		} else if err == nil {
			err = f.punchHole(offset, start)
		}
		for offset = start; err == nil && offset < end; offset = min(offset+bufferBytes, end) {
			err = errors.Join(context.Cause(ctx), f.copyRange(from, offset, min(end-offset, bufferBytes)))
		}
		if err != nil {
			return err
		}
	}
	return f.truncate(from.size)
}

func (f *targetFile) copyRange(from *sourceFile, offset, length int64) error {
	want, have := f.tree.compared[:length], f.tree.compared[bufferBytes:][:length]
	if _, err := from.readAt(want, offset); err != nil {
		return err
	}
	known, err := (&sourceFile{entry: entry{path: from.path}, fd: f.fd}).readAt(have, offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	for start := 0; start < known; start += chunkBytes {
		end := min(start+chunkBytes, known)
		if bytes.Equal(want[start:end], have[start:end]) {
			continue
		}
		if err := f.writeAt(want[start:end], offset+int64(start)); err != nil {
			return err
		}
	}
	return f.writeAt(want[known:], offset+int64(known))
}

// unshare replaces a file that has other links with a copy, so that the following change does not affect them.
func (f *targetFile) unshare() error {
	if f.shared == nil {
		return nil
	}
	original := newSourceFile(f.dir, f.name, f.entry.path, f.shared)
	original.fd, f.fd, f.shared = f.fd, -1, nil
	defer original.close()
	err := unix.Unlinkat(f.dir, f.name, 0)
	if err == nil {
		f.fd, err = unix.Openat(f.dir, f.name, unix.O_RDWR|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
	}
	if err != nil {
		return pathError("replace", f.entry.path, err)
	}
	// A partial copy would be completed over the network, so the copy is not canceled.
	return f.copyFrom(context.Background(), original)
}

// isSharedHole reports whether the file has other links, and no data between two offsets.
func (f *targetFile) isSharedHole(start, end int64) bool {
	if f.shared == nil {
		return false
	}
	data, err := unix.Seek(f.fd, start, unix.SEEK_DATA)
	return errors.Is(err, unix.ENXIO) || err == nil && data >= end
}

// hasMetadata reports whether a file with other links already matches its entry. The access time is not worth a copy.
func (f *targetFile) hasMetadata() (bool, error) {
	st, e := f.shared, f.entry
	if st.Size != e.size || st.Mode != e.mode || st.Uid != e.uid || st.Gid != e.gid ||
		st.Mtim.Sec != e.mtime.Unix() || int(st.Mtim.Nsec) != e.mtime.Nanosecond() {
		return false, nil
	}
	xattrs, err := xattrFile{fd: f.fd}.read(f.tree.buffer)
	if _, labeled := e.xattrs[selinuxLabel]; !labeled {
		delete(xattrs, selinuxLabel)
	}
	return maps.Equal(xattrs, e.xattrs), err
}

// openTwin opens the tree with which a walked tree shares its files. The result is -1 if there is none.
func openTwin(twin string) (int, error) {
	fd, err := unix.Open(twin, openDirFlags, 0)
	if errors.Is(err, unix.ENOENT) {
		return -1, nil
	} else if err != nil {
		return -1, fmt.Errorf("open %s: %w", twin, err)
	}
	return fd, nil
}

// isLinkedToTwin reports whether the only other link of a file is its copy in the twin. The walker would otherwise
// remember every shared file.
func (w *walker) isLinkedToTwin(f *sourceFile) bool {
	var st unix.Stat_t
	return w.twinFD >= 0 && f.links == 2 && unix.Fstatat(w.twinFD, f.path, &st, unix.AT_SYMLINK_NOFOLLOW) == nil &&
		st.Ino == f.inode
}
