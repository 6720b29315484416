package treecopy

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	// maxFileBytes is the largest file in an archive, and the limit of ext4. A few bytes of an archive can describe a
	// sparse file of any size.
	maxFileBytes = 16 << 40
	// maxPadding is how many zeros may follow the end of an archive. tar pads an archive to a whole record.
	maxPadding = 16 << 20
	// holeBytes is the size of the blocks of zeros that become holes.
	holeBytes = 4 << 10
	// blockBytes is the size of a tar header.
	blockBytes = 512
)

var (
	errTruncated = errors.New("the archive is truncated")
	errNotTar    = errors.New("the input is not a valid tar archive: use a plain archive or one compressed with gzip")
	zeros        [holeBytes]byte
)

// Import extracts a tar archive, which may be compressed with gzip, into the empty directory root. Blocks of zeros
// become holes. Import does not sync the files. After an error, the directory must be discarded.
func Import(ctx context.Context, r io.Reader, root string) (err error) {
	input, err := decompress(r)
	if err != nil {
		return err
	}
	t, err := openTree(root)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.close()) }()
	archive, buffer := tar.NewReader(input), make([]byte, bufferBytes)
	for ctx.Err() == nil {
		h, err := archive.Next()
		switch {
		case input.ended && input.size < blockBytes:
			return fmt.Errorf("%w, or %w", errTruncated, errNotTar)
		case errors.Is(err, tar.ErrHeader):
			return errNotTar
		case input.ended: // archive/tar also accepts an archive that ends between two files
			return errTruncated
		case errors.Is(err, io.EOF):
			return checkPadding(input)
		case err != nil:
			return fmt.Errorf("read the archive: %w", err)
		case h.Typeflag == tar.TypeXGlobalHeader:
			continue
		}
		if err := importFile(ctx, t, h, archive, buffer); input.ended {
			return errTruncated
		} else if err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// endDetector records whether a reader was asked for more data than it has.
type endDetector struct {
	io.Reader
	ended bool
	size  int64
}

// Read implements io.Reader.
func (d *endDetector) Read(b []byte) (int, error) {
	n, err := d.Reader.Read(b)
	d.size += int64(n)
	if n > 0 && errors.Is(err, io.EOF) {
		return n, nil
	}
	d.ended = d.ended || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	return n, err
}

func decompress(r io.Reader) (*endDetector, error) {
	buffered := bufio.NewReaderSize(r, bufferBytes)
	magic, err := buffered.Peek(2)
	if errors.Is(err, io.EOF) {
		return nil, errors.New("the archive is empty")
	}
	if err != nil || !bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		return &endDetector{Reader: buffered}, err
	}
	unpacked, err := gzip.NewReader(buffered)
	if err != nil {
		return nil, fmt.Errorf("decompress the archive: %w", err)
	}
	return &endDetector{Reader: unpacked}, nil
}

// checkPadding reads the input to its end, which also verifies the checksum of gzip.
func checkPadding(r io.Reader) error {
	rest, err := io.ReadAll(io.LimitReader(r, maxPadding+1))
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return errTruncated
	case err != nil:
		return fmt.Errorf("read the archive: %w", err)
	case len(rest) > maxPadding || len(bytes.Trim(rest, "\x00")) > 0:
		return errors.New("the input contains data after the end of the archive")
	}
	return nil
}

// cleanName converts a name in an archive, such as "./dir/", to the path of an entry.
func cleanName(name string) (string, error) {
	if path.IsAbs(name) || slices.Contains(strings.Split(name, "/"), "..") {
		return "", fmt.Errorf("the path %.200q is not inside the volume", name)
	}
	if name = path.Clean(name); name == "." {
		return "", nil
	}
	return name, nil
}

func entryOf(h *tar.Header) (e *entry, err error) {
	e = &entry{
		mode: uint32(h.Mode) & 0o7777, uid: uint32(h.Uid), gid: uint32(h.Gid), size: h.Size, target: h.Linkname,
		device: unix.Mkdev(uint32(h.Devmajor), uint32(h.Devminor)), atime: h.AccessTime, mtime: h.ModTime,
		hardLink: h.Typeflag == tar.TypeLink, xattrs: map[string]string{},
	}
	if e.atime.IsZero() {
		e.atime = e.mtime
	}
	for record, value := range h.PAXRecords {
		if name, ok := strings.CutPrefix(record, xattrRecord); ok {
			e.xattrs[name] = value
		}
	}
	if e.path, err = cleanName(h.Name); err != nil {
		return nil, err
	}
	fileType, known := tarTypes[h.Typeflag]
	switch e.mode |= fileType; {
	case min(h.Uid, h.Gid) < 0 || max(h.Uid, h.Gid) >= math.MaxUint32:
		err = errors.New("the owner is out of range")
	case h.Size > maxFileBytes:
		err = errors.New("the file is larger than 16 TiB")
	case e.hardLink:
		e.target, err = cleanName(h.Linkname)
	case h.Typeflag == tar.TypeGNUSparse:
		e.mode |= unix.S_IFREG
	case !known:
		err = fmt.Errorf("the file type %q is not supported", h.Typeflag)
	}
	return e, pathError("import", e.path, err)
}

func importFile(ctx context.Context, t *tree, h *tar.Header, content io.Reader, buffer []byte) error {
	e, err := entryOf(h)
	if err != nil {
		return err
	}
	write := func() error {
		if !e.hasContent() {
			return t.create(e)
		}
		f, err := t.openFile(e, true)
		if err != nil {
			return err
		}
		return f.finish(true, importContent(ctx, f, content, buffer))
	}
	// GNU tar stores a file that it is given twice as a hard link to itself.
	if e.hardLink && e.target == e.path {
		return nil
	}
	if err = write(); errors.Is(err, unix.EEXIST) { // as in tar, a later entry replaces an earlier one
		if err = t.remove(e.path); err == nil {
			err = write()
		}
	}
	return err
}

func importContent(ctx context.Context, f *targetFile, content io.Reader, buffer []byte) error {
	for offset := int64(0); offset < f.entry.size && ctx.Err() == nil; {
		data := buffer[:min(int64(len(buffer)), f.entry.size-offset)]
		if _, err := io.ReadFull(content, data); err != nil {
			return fmt.Errorf("read the archive: %w", err)
		}
		for len(data) > 0 {
			size, hole := nextRun(data)
			if !hole {
				if err := f.writeAt(data[:size], offset); err != nil {
					return err
				}
			}
			data, offset = data[size:], offset+int64(size)
		}
	}
	return context.Cause(ctx)
}

// nextRun returns the length of the first blocks that either all contain only zeros, or all contain other data.
func nextRun(data []byte) (size int, hole bool) {
	for block := range slices.Chunk(data, holeBytes) {
		zero := bytes.Equal(block, zeros[:len(block)])
		if size > 0 && zero != hole {
			break
		}
		size, hole = size+len(block), zero
	}
	return size, hole
}
