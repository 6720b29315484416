package treecopy

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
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
	errNotTar    = errors.New("the input is not a valid tar archive: it may be compressed with gzip, zstd or bzip2")
	zeros        [holeBytes]byte
)

// Import extracts a tar archive, which may be compressed with gzip, zstd or bzip2, into the empty directory root. It
// removes strip leading components from each path. Blocks of zeros become holes. Import does not sync the files. After
// an error, the directory must be discarded. The warning is for the user, and usually empty.
func Import(ctx context.Context, r io.Reader, root string, strip int) (warning string, err error) {
	input := bufio.NewReaderSize(r, bufferBytes)
	archive, err := decompress(input)
	if err != nil {
		return "", err
	}
	t, err := openTree(root)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, t.close()) }()
	t.implied = newImpliedDirs()
	converter := &tarConverter{strip: strip, acls: aclReader{ids: map[string]string{}}}
	if err := extract(ctx, t, &endDetector{Reader: archive}, converter); err != nil {
		return "", err
	}
	if err := checkPadding(io.MultiReader(archive, input)); err != nil {
		return "", err
	}
	if strip > 0 && converter.stripped == "" {
		return "", fmt.Errorf("no path in the archive has %d components: use a lower --strip-components", strip)
	}
	warning, err = t.implied.apply(t)
	return strings.Trim(converter.rootWarning()+"; "+warning, "; "), err
}

// extract creates the files, up to the archive's end marker.
func extract(ctx context.Context, t *tree, input *endDetector, converter *tarConverter) error {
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
			return nil
		case err != nil:
			return fmt.Errorf("read the archive: %w", err)
		}
		e, err := converter.entry(h)
		if e != nil {
			err = importFile(ctx, t, e, archive, buffer)
			t.implied.observe(e)
		}
		if input.ended {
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

// checkPadding reads the input to its end, which also verifies the checksum of a compressed archive.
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

func importFile(ctx context.Context, t *tree, e *entry, content io.Reader, buffer []byte) (err error) {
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
