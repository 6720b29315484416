// Package logfile writes and reads the log files of containers. The format is that of Docker's json-file driver: one
// JSON object per line, with the fields log, stream and time. Files are rotated at a size limit. The package never
// chooses the path of a log, and loses no output as long as the disk accepts writes.
package logfile

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync"
	"time"
)

// Limits of a container's log, unless it has its own: at most MaxFiles files of at most MaxSize bytes. The newest file
// has the bare path, older ones have .1, .2 and so on behind it.
const (
	MaxSize  = 10 << 20
	MaxFiles = 3
)

// batchSize is the number of pending bytes at which a Writer writes without waiting for Flush.
const batchSize = 32 << 10

// Entry is one line of a log file.
type Entry struct {
	// Log is the text with its newline. A line that is too long is split, and only its last part has the newline.
	Log string `json:"log"`
	// Stream is stdout or stderr.
	Stream string `json:"stream"`
	// Attrs is what the log driver's options note about the container.
	Attrs map[string]string `json:"attrs,omitempty"`
	// Time is when the text was read, UTC with nanoseconds.
	Time time.Time `json:"time"`
}

// Writer appends entries to a log file. It is safe for concurrent use. A nil Writer drops what it gets.
type Writer struct {
	path     string
	maxSize  int64
	maxFiles int
	compress bool
	attrs    []byte // for the lines of Add, encoded

	// packed gets the result of the compression that is under way; it is nil if there is none.
	packed chan error

	mu   sync.Mutex
	file *os.File
	size int64
	// pending contains the lines that are not written yet. They fit into the current file.
	pending []byte
}

// Open opens the log at path for appending, creating it with mode 0640.
func Open(path string, maxSize int64, maxFiles int) (*Writer, error) {
	w := &Writer{path: path, maxSize: maxSize, maxFiles: maxFiles}
	return w, w.open()
}

func (w *Writer) open() error {
	file, err := os.OpenFile(w.path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640)
	if err != nil {
		return fmt.Errorf("open the log: %w", err)
	}
	info, err := file.Stat()
	if err != nil {
		file.Close()
		return fmt.Errorf("get the size of the log: %w", err)
	}
	w.file, w.size = file, info.Size()
	return nil
}

// Write appends one entry and flushes.
func (w *Writer) Write(e Entry) error {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return errors.Join(w.add([]byte(e.Log), e.Stream, encodeAttrs(e.Attrs), e.Time), w.flush())
}

// Add appends one entry with the attributes of the Target, without allocating memory. Readers may not see the entry
// until Flush is called.
func (w *Writer) Add(text []byte, stream string, at time.Time) error {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.add(text, stream, w.attrs, at)
}

// Flush writes the entries that were added.
func (w *Writer) Flush() error {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.flush()
}

// add encodes an entry. If the entry does not fit into the file, add writes the earlier entries and rotates.
func (w *Writer) add(text []byte, stream string, attrs []byte, at time.Time) (err error) {
	earlier := len(w.pending)
	w.pending = appendLine(w.pending, text, stream, attrs, at)
	if w.size+int64(earlier) > 0 && w.size+int64(len(w.pending)) > w.maxSize {
		err = w.writePending(earlier)
		if failed := w.rotate(); failed != nil {
			w.size = 0 // the log goes on in the old file; the next attempt comes after as much again
			err = errors.Join(err, failed)
		}
	}
	if len(w.pending) >= batchSize {
		return errors.Join(err, w.flush())
	}
	return err
}

func (w *Writer) flush() error { return w.writePending(len(w.pending)) }

// writePending writes the first n pending bytes. It drops them if the disk rejects them.
func (w *Writer) writePending(n int) error {
	if n == 0 {
		return nil
	}
	written, err := w.file.Write(w.pending[:n])
	w.size += int64(written)
	w.pending = append(w.pending[:0], w.pending[n:]...)
	if err != nil {
		return fmt.Errorf("write the log: %w", err)
	}
	return nil
}

// rotate renames every file to the next number and starts an empty one. The old file stays open until then, so that
// the log goes on in it if a step fails.
func (w *Writer) rotate() error {
	full, packed := w.file, w.awaitPacked()
	for i := w.maxFiles - 1; i > 0; i-- {
		if err := moveFile(older(w.path, i-1), older(w.path, i)); err != nil {
			return fmt.Errorf("rotate the log: %w", err)
		}
	}
	if w.maxFiles == 1 {
		if err := w.removeOnlyFile(); err != nil {
			return fmt.Errorf("empty the log: %w", err)
		}
	}
	if err := w.open(); err != nil {
		return err
	}
	if w.compress && w.maxFiles > 1 {
		w.packed = make(chan error, 1)
		go func(result chan<- error) { result <- pack(older(w.path, 1)) }(w.packed)
	}
	return errors.Join(packed, full.Close())
}

// previousSuffix ends the name of a symbolic link whose target is the inode number of the file that a log with one file
// deleted last. A follower that still has that file open learns from it that no other file came in between.
const previousSuffix = ".previous"

// removeOnlyFile deletes the full file. Truncating it would take the unread lines away from followers.
func (w *Writer) removeOnlyFile() error {
	// Without the link, followers only report a gap that may not exist.
	// That must not keep a full disk from being freed.
	_ = os.Remove(w.path + previousSuffix)
	if info, err := w.file.Stat(); err == nil {
		_ = os.Symlink(inode(info), w.path+previousSuffix)
	}
	if err := os.Remove(w.path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// awaitPacked returns the result of the last compression.
func (w *Writer) awaitPacked() (err error) {
	if w.packed != nil {
		err, w.packed = <-w.packed, nil
	}
	return err
}

// moveFile gives a file of a log another name, whether it is compressed or not. It is fine if there is none.
func moveFile(from, to string) error {
	for _, suffix := range []string{"", packedSuffix} {
		err := os.Rename(from+suffix, to+suffix)
		if errors.Is(err, fs.ErrNotExist) {
			err = os.Remove(to + suffix)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// pack compresses a full file. The new file names the inode of the old one: a reader that has that still open goes on
// behind it.
func pack(name string) error {
	in, err := os.Open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	info, err := in.Stat()
	if err != nil {
		return err
	}
	begun := name + packedSuffix + ".new"
	out, err := os.OpenFile(begun, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o640)
	if err != nil {
		return err
	}
	packer := gzip.NewWriter(out)
	packer.Comment = inode(info)
	_, err = io.Copy(packer, in)
	if err = errors.Join(err, packer.Close(), out.Close()); err != nil {
		return errors.Join(err, os.Remove(begun))
	}
	if err := os.Rename(begun, name+packedSuffix); err != nil {
		return err
	}
	return os.Remove(name)
}

// Close flushes and closes the current file.
func (w *Writer) Close() error {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return errors.Join(w.flush(), w.awaitPacked(), w.file.Close())
}

// files returns how many files the log at path can have: MaxFiles, or more if there are more.
func files(path string) int {
	n := MaxFiles
	for exists(older(path, n)) || exists(older(path, n)+packedSuffix) {
		n++
	}
	return n
}

func older(path string, n int) string {
	if n == 0 {
		return path
	}
	return fmt.Sprintf("%s.%d", path, n)
}
