// Package filearchive defines the archives in which the files of a Compose project reach the nodes. An archive is a
// tar file of one file or directory. It contains no times or owners, so equal files yield equal tar files.
//
// A small archive is compressed, and is the content of a secret. A large archive is split into the blobs of an image,
// and its secret contains only the name of that image.
package filearchive

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// The limits of a small archive.
const (
	// MaxPacked is the size limit of a secret.
	MaxPacked   = 500<<10 - 1
	MaxUnpacked = 16 << 20
	MaxEntries  = 5000
)

// The limits of any archive.
const (
	MaxLarge        = 4 << 30
	MaxLargeEntries = 200_000
	maxPath         = 1024
	// maxNames bounds the sum of all paths and link targets, which stay in memory.
	maxNames = 32 << 20
)

// compressionLevel is higher than gzip's default, whose output grew by 3% in Go 1.27. Files that were within MaxPacked
// in an earlier release must still fit.
const compressionLevel = 8

// StateDir is the directory of a volume in which the node records what it has unpacked. No archive contains it.
const StateDir = ".shoal-files"

// ErrTooLarge means that the files exceed a limit.
var ErrTooLarge = errors.New("too large to upload")

// Entry is a regular file, a directory or a symbolic link.
type Entry struct {
	// Path is relative and uses slashes. The first entry is the source itself, with the path ".".
	Path string
	// Mode contains the type and the permissions.
	Mode fs.FileMode
	// Data is the target of a link, or the content of a file that is in memory. Use CopyTo to read any entry.
	Data []byte
	// stored is set for a file that is not in memory.
	stored *storedFile
}

type storedFile struct {
	size int64
	open func() (io.ReadCloser, error)
}

// Size returns the length of the content.
func (e Entry) Size() int64 {
	if e.stored != nil {
		return e.stored.size
	}
	return int64(len(e.Data))
}

// CopyTo writes the content.
func (e Entry) CopyTo(w io.Writer) error { return e.copyTo(w, e.Size()) }

// Head returns at most the first n bytes of the content.
func (e Entry) Head(n int64) ([]byte, error) {
	var head bytes.Buffer
	err := e.copyTo(&head, min(n, e.Size()))
	return head.Bytes(), err
}

func (e Entry) copyTo(w io.Writer, n int64) error {
	if e.stored == nil {
		_, err := w.Write(e.Data[:n])
		return err
	}
	r, err := e.stored.open()
	if err != nil {
		return err
	}
	if _, err = io.CopyN(w, r, n); errors.Is(err, io.EOF) {
		err = fmt.Errorf("%s became shorter while it was read", e.Path)
	}
	return errors.Join(err, r.Close())
}

// collection contains entries that are within the limits.
type collection struct {
	entries     []Entry
	size, names int64
}

func (c *collection) add(e Entry) error {
	c.entries, c.size, c.names = append(c.entries, e), c.size+min(e.Size(), MaxLarge+1), c.names+int64(len(e.Path))
	if e.Mode.Type() == fs.ModeSymlink {
		c.names += e.Size()
	}
	switch {
	case !fs.ValidPath(e.Path) || len(e.Path) > maxPath || slices.Contains(strings.Split(e.Path, "/"), StateDir):
		return fmt.Errorf("invalid path %.100q: use a relative path in UTF-8 of at most %d bytes", e.Path, maxPath)
	case c.size > MaxLarge:
		return fmt.Errorf("%w: more than %d GiB", ErrTooLarge, MaxLarge>>30)
	case len(c.entries) > MaxLargeEntries:
		return fmt.Errorf("%w: more than %d files and directories", ErrTooLarge, MaxLargeEntries)
	case c.names > maxNames:
		return fmt.Errorf("%w: its paths exceed %d MiB", ErrTooLarge, maxNames>>20)
	}
	return nil
}

// checkSmall returns an error if entries with a total size exceed the limits of a small archive.
func checkSmall(entries int, size int64) error {
	switch {
	case size > MaxUnpacked:
		return fmt.Errorf("%w: more than %d MiB", ErrTooLarge, MaxUnpacked>>20)
	case entries > MaxEntries:
		return fmt.Errorf("%w: more than %d files and directories", ErrTooLarge, MaxEntries)
	}
	return nil
}

func totalSize(entries []Entry) (size int64) {
	for _, e := range entries {
		size += e.Size()
	}
	return size
}

// Encode returns the small archive of the entries.
func Encode(entries []Entry) ([]byte, error) {
	if err := checkSmall(len(entries), totalSize(entries)); err != nil {
		return nil, err
	}
	var out bytes.Buffer
	compressed, err := gzip.NewWriterLevel(&out, compressionLevel)
	if err != nil {
		return nil, err
	}
	w := tar.NewWriter(compressed)
	for _, e := range entries {
		if err := writeEntry(w, e); err != nil {
			return nil, err
		}
	}
	err = errors.Join(w.Close(), compressed.Close())
	if out.Len() > MaxPacked {
		return nil, fmt.Errorf("%w: %d KiB after compression, and the limit is %d KiB", ErrTooLarge, out.Len()>>10,
			(MaxPacked+1)>>10)
	}
	return out.Bytes(), err
}

func writeEntry(w *tar.Writer, e Entry) error {
	h := &tar.Header{Name: e.Path, Mode: int64(e.Mode.Perm()), Typeflag: tar.TypeDir}
	switch e.Mode.Type() {
	case fs.ModeSymlink:
		h.Typeflag, h.Linkname = tar.TypeSymlink, string(e.Data)
	case 0:
		h.Typeflag, h.Size = tar.TypeReg, e.Size()
	}
	if err := w.WriteHeader(h); err != nil {
		return err
	}
	return e.copyTo(w, h.Size)
}

// Decode returns the entries of an untrusted small archive. There is at least one entry. Each path is unique and
// follows its parent directory, so no path leads through a link.
func Decode(archive []byte) ([]Entry, error) {
	plain, err := gzip.NewReader(bytes.NewReader(archive))
	if err != nil {
		return nil, err
	}
	r := tar.NewReader(plain)
	return decode(r, func(c *collection, e *Entry, size int64) (err error) {
		if err := checkSmall(len(c.entries)+1, c.size+min(size, MaxLarge)); err != nil || !e.Mode.IsRegular() {
			return err
		}
		e.Data, err = io.ReadAll(r)
		return err
	})
}

// gzipTrailerSize is the size of the checksum and the length of the uncompressed data, which end a gzip file.
const gzipTrailerSize = 8

// SameFiles reports whether two untrusted small archives are valid and contain the same entries. Their bytes can
// differ, because the output of gzip depends on the version of Go.
func SameFiles(a, b []byte) bool {
	if len(a) < gzipTrailerSize || !bytes.HasSuffix(b, a[len(a)-gzipTrailerSize:]) {
		return false // most changes need no decompression
	}
	first, errFirst := Decode(a)
	second, errSecond := Decode(b)
	return errFirst == nil && errSecond == nil && slices.EqualFunc(first, second, func(x, y Entry) bool {
		return x.Path == y.Path && x.Mode == y.Mode && bytes.Equal(x.Data, y.Data)
	})
}

// decode validates the entries of a tar file. It calls complete for each entry, to attach the content of a file.
func decode(r *tar.Reader, complete func(c *collection, e *Entry, size int64) error) ([]Entry, error) {
	var c collection
	seen := map[string]fs.FileMode{}
	for {
		h, err := r.Next()
		if errors.Is(err, io.EOF) && len(seen) > 0 {
			return c.entries, nil
		} else if err != nil {
			return nil, err
		}
		// A name would otherwise keep the whole extended header in memory.
		e := Entry{Path: strings.Clone(h.Name), Mode: fs.FileMode(h.Mode).Perm()}
		switch _, repeated := seen[e.Path]; {
		case repeated || e.Path != "." && !seen[path.Dir(e.Path)].IsDir():
			return nil, fmt.Errorf("entry %.100q is repeated or is not in a directory of the archive", e.Path)
		case h.Typeflag == tar.TypeDir:
			e.Mode |= fs.ModeDir
		case h.Typeflag == tar.TypeSymlink && e.Path != ".":
			e.Mode, e.Data = fs.ModeSymlink, []byte(h.Linkname)
		case h.Typeflag != tar.TypeReg:
			return nil, fmt.Errorf("entry %.100q has an unsupported type", e.Path)
		}
		seen[e.Path] = e.Mode
		if err := complete(&c, &e, h.Size); err != nil {
			return nil, err
		}
		if err := c.add(e); err != nil {
			return nil, err
		}
	}
}
