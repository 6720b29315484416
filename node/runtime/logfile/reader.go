package logfile

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"
)

// Reader reads the entries of a log in order, from its oldest file on, and follows it while it is written and rotated.
// It holds one line and one block in memory. It is for one goroutine.
type Reader struct {
	path   string
	file   *os.File // nil before the first file exists
	packed bool     // file is compressed, and complete
	buffer *bufio.Reader
	line   []byte // the beginning of a line whose end is not written yet
	offset int64  // in file, in bytes; unless it is compressed
	last   time.Time
	// missed is set if files were deleted before they were read.
	missed bool

	decoder decoder
}

// readSize is how much a Reader reads at a time, in bytes.
const readSize = 32 << 10

// missedText stands in place of what a reader has missed.
const missedText = "[shoald: output is missing here, because it was written faster than it was read]\n"

// Missing returns the entry that stands in place of others that were lost because nobody took them in time.
func Missing(at time.Time) Entry { return Entry{Log: missedText, Stream: "stderr", Time: at} }

// NewReader returns a reader of the log at path, which need not exist yet. The caller closes it.
func NewReader(path string) *Reader { return &Reader{path: path} }

// Next returns the next entry, or io.EOF if there is none yet. It skips lines that are no entries.
func (r *Reader) Next() (Entry, error) {
	for {
		if r.file == nil {
			if err := r.openOldest(); err != nil {
				return Entry{}, err
			}
			if r.missed {
				r.missed = false
				return Missing(r.last), nil
			}
		}
		switch complete, err := r.read(); {
		case err != nil:
			return Entry{}, err
		case complete:
			e, err := r.decoder.decode(r.line)
			if r.line = r.line[:0]; err == nil {
				r.last = e.Time
				return e, nil
			}
		default:
			if moved, err := r.advance(); err != nil || !moved {
				return Entry{}, cmp.Or(err, io.EOF)
			}
		}
	}
}

// read continues the current line, and reports whether it is complete.
func (r *Reader) read() (complete bool, err error) {
	for err = bufio.ErrBufferFull; errors.Is(err, bufio.ErrBufferFull); {
		var more []byte
		more, err = r.buffer.ReadSlice('\n')
		r.line, r.offset = append(r.line, more...), r.offset+int64(len(more))
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return false, fmt.Errorf("read the log: %w", err)
	}
	return err == nil, nil
}

// openOldest opens the oldest file that exists, or returns io.EOF.
func (r *Reader) openOldest() error {
	for i := files(r.path) - 1; i >= 0; i-- {
		file, packed, err := openFile(older(r.path, i))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return fmt.Errorf("open the log: %w", err)
		}
		return r.start(file, packed)
	}
	return io.EOF
}

// start begins to read a file from its beginning.
func (r *Reader) start(file *os.File, packed bool) error {
	if r.file != nil && r.file != file {
		r.file.Close()
	}
	r.file, r.packed, r.buffer, r.line, r.offset = file, packed, bufio.NewReaderSize(file, readSize), r.line[:0], 0
	if !packed {
		return nil
	}
	unpacked, err := gzip.NewReader(file)
	if err != nil {
		return fmt.Errorf("read the log's compressed file %s: %w", file.Name(), err)
	}
	r.buffer.Reset(unpacked)
	return nil
}

// advance goes on with the next file if the current one was rotated, and starts over in one that was emptied. It
// returns false if the current file is still being written.
func (r *Reader) advance() (bool, error) {
	own, err := r.file.Stat()
	if err != nil {
		return false, fmt.Errorf("get the size of the log: %w", err)
	}
	name, stillNext := r.successor(own)
	// Look at the size last: the writer may have added a line just before it rotated the file.
	if own, err = r.file.Stat(); err != nil {
		return false, fmt.Errorf("get the size of the log: %w", err)
	}
	switch {
	case !r.packed && own.Size() > r.offset:
		return true, nil
	case !r.packed && own.Size() < r.offset: // another program has truncated the file
		_, err = r.file.Seek(0, io.SeekStart)
		r.buffer.Reset(r.file)
		r.line, r.offset = r.line[:0], 0
		return true, err
	case stillNext == nil: // what is left begins with the oldest file
		r.file.Close()
		r.file, r.missed = nil, true
		return true, nil
	case name == "":
		return false, nil
	}
	file, packed, err := openFile(name)
	if errors.Is(err, fs.ErrNotExist) { // the writer is about to create it
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("open the log: %w", err)
	}
	if !stillNext() { // the writer has rotated again, so this may be a later file
		return true, file.Close()
	}
	return true, r.start(file, packed)
}

// successor returns the name of the file that follows the open file, or "" if the open file is the newest. stillNext
// reports whether the name is still right. It is nil if the following file may have been deleted.
func (r *Reader) successor(own fs.FileInfo) (name string, stillNext func() bool) {
	for i := range files(r.path) {
		stillNext = func() bool { return is(older(r.path, i), own) }
		if !stillNext() {
			continue
		}
		if i > 0 {
			name = older(r.path, i-1)
		}
		return name, stillNext
	}
	stillNext = func() bool {
		previous, _ := os.Readlink(r.path + previousSuffix)
		return previous == inode(own)
	}
	if !stillNext() {
		return "", nil
	}
	return r.path, stillNext
}

// Close closes the current file.
func (r *Reader) Close() error {
	if r.file == nil {
		return nil
	}
	return r.file.Close()
}
