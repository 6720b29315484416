package treecopy

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"time"
)

// A stream is a sequence of frames in the order of comparePaths. Each frame starts with one of these bytes. Numbers are
// varints, and a string is its length followed by its bytes. A manifest is a stream of frameHeader and frameKeep.
const (
	// frameHeader describes a file. The chunks of a regular file follow in ascending order, and the gaps are holes.
	frameHeader = 'h'
	// frameData is a chunk followed by its bytes. frameKeep is a chunk that the receiver already has.
	frameData = 'd'
	frameKeep = 'k'
	// frameRemove is the path of a file or directory to remove.
	frameRemove = 'r'
	// frameRename is the old and the new path of a file. It requires Pass.Renames.
	frameRename = 'n'
	// frameRun stands for consecutive unchanged files. Only Abridge writes it.
	frameRun = 'u'
	// frameError is the message of the error that stopped the sender.
	frameError = 'x'
	frameEnd   = '.'
	// frameReference occurs only in the local files of a Capture.
	frameReference = '&'
)

const (
	// chunkBytes is the unit in which changes are detected. Databases change scattered pages of 8 or 16 KiB, so larger
	// chunks would transfer much more data, and smaller chunks would make the manifest large.
	chunkBytes = 8 << 10
	// chunkBytesMax is the longest chunk in a stream. Earlier releases send chunks of this size.
	chunkBytesMax = 64 << 10
	bufferBytes   = 256 << 10
)

// change says how a file differs from the receiver's copy.
type change byte

const (
	created change = iota
	modified
	unchanged
)

// header is the content of frameHeader.
type header struct {
	entry
	change change
	// inode and ctime identify the version of the file. ctime is 0 if the file may change without a new ctime.
	// Otherwise it is a result of stamp, which only the sender interprets.
	inode uint64
	ctime int64
}

type chunk struct {
	offset, length int64
	sum            [16]byte
}

// encoder writes frames. bufio.Writer keeps the first error and returns it from every later call.
type encoder struct {
	*bufio.Writer
	scratch []byte
}

func newEncoder(w io.Writer) *encoder { return &encoder{Writer: bufio.NewWriterSize(w, bufferBytes)} }

func appendString(b []byte, s string) []byte {
	return append(binary.AppendVarint(b, int64(len(s))), s...)
}

func (e *encoder) write(frame []byte) error {
	e.scratch = frame[:0]
	_, err := e.Write(frame)
	return err
}

func (e *encoder) header(h *header) error {
	b := appendString(appendString(append(e.scratch, frameHeader), h.path), h.target)
	hardLink := int64(0)
	if h.hardLink {
		hardLink = 1
	}
	for _, n := range [...]int64{
		int64(h.change), hardLink, int64(h.mode), int64(h.uid), int64(h.gid), h.size, int64(h.device), int64(h.inode),
		h.ctime, h.atime.Unix(), int64(h.atime.Nanosecond()), h.mtime.Unix(), int64(h.mtime.Nanosecond()),
		int64(len(h.xattrs)),
	} {
		b = binary.AppendVarint(b, n)
	}
	for name, value := range h.xattrs {
		b = appendString(appendString(b, name), value)
	}
	return e.write(b)
}

// listed writes a header to a manifest, which omits the extended attributes.
func (e *encoder) listed(h *header) error {
	listed := *h
	listed.xattrs = nil
	return e.header(&listed)
}

// report writes an error to the stream, and returns the error.
func (e *encoder) report(err error) error {
	if err != nil {
		// The receiver also fails if it cannot read this frame.
		_ = errors.Join(e.text(frameError, fmt.Sprintf("%.4096s", err)), e.Flush()) //nolint:errcheck // See above.
	}
	return err
}

func (e *encoder) chunk(kind byte, c chunk) error {
	b := binary.AppendVarint(binary.AppendVarint(append(e.scratch, kind), c.offset), c.length)
	return e.write(append(b, c.sum[:]...))
}

func (e *encoder) text(kind byte, text string) error {
	return e.write(appendString(append(e.scratch, kind), text))
}

func (e *encoder) rename(from, to string) error {
	return e.write(appendString(appendString(append(e.scratch, frameRename), from), to))
}

func (e *encoder) end() error {
	if err := e.WriteByte(frameEnd); err != nil {
		return err
	}
	return e.Flush()
}

// decoder reads frames. After an error, err is set and all methods return zero values.
type decoder struct {
	r *bufio.Reader
	// kind is the type of the frame whose content comes next.
	kind byte
	err  error
	// sum avoids an allocation for each chunk.
	sum [16]byte
}

// newDecoder treats nil as an empty stream.
func newDecoder(r io.Reader) *decoder {
	if r == nil {
		return &decoder{kind: frameEnd}
	}
	d := &decoder{r: bufio.NewReaderSize(r, bufferBytes)}
	d.advance()
	return d
}

func (d *decoder) fail(err error) {
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF // a complete stream ends with frameEnd
	}
	if d.err == nil {
		d.err = err
	}
	if d.err != nil {
		d.kind = 0
	}
}

// advance starts the next frame.
func (d *decoder) advance() {
	if d.err != nil {
		return
	}
	var err error
	if d.kind, err = d.r.ReadByte(); err == nil && d.kind == frameError {
		err = errors.New(d.string(maxPathBytes))
	}
	d.fail(err)
}

func (d *decoder) number(least, most int64) int64 {
	if d.err != nil {
		return 0
	}
	n, err := binary.ReadVarint(d.r)
	if err == nil && (n < least || n > most) {
		err = fmt.Errorf("invalid stream: the number %d is out of range", n)
	}
	if d.fail(err); err != nil {
		return 0
	}
	return n
}

func (d *decoder) anyNumber() int64 { return d.number(math.MinInt64, math.MaxInt64) }

func (d *decoder) fill(b []byte) {
	if d.err == nil {
		_, err := io.ReadFull(d.r, b)
		d.fail(err)
	}
}

func (d *decoder) string(most int) string {
	b := make([]byte, d.number(0, int64(most)))
	d.fill(b)
	return string(b)
}

func (d *decoder) time() time.Time { return time.Unix(d.anyNumber(), d.number(0, 1e9-1)) }

func (d *decoder) uint32() uint32 { return uint32(d.number(0, math.MaxUint32)) }

// header reads the content of frameHeader, and starts the next frame.
func (d *decoder) header() *header {
	h := &header{}
	h.path, h.target = d.string(maxPathBytes), d.string(maxPathBytes)
	h.change, h.hardLink = change(d.number(int64(created), int64(unchanged))), d.number(0, 1) == 1
	h.mode, h.uid, h.gid, h.size = d.uint32(), d.uint32(), d.uint32(), d.number(0, math.MaxInt64)
	h.device, h.inode, h.ctime = uint64(d.anyNumber()), uint64(d.anyNumber()), d.anyNumber()
	h.atime, h.mtime = d.time(), d.time()
	room := maxXattrBytes
	for range d.number(0, xattrSizeMax) {
		name := d.string(room)
		value := d.string(room - len(name))
		if h.xattrs == nil {
			h.xattrs = map[string]string{}
		}
		h.xattrs[name], room = value, room-len(name)-len(value)
	}
	d.advance()
	return h
}

// paths reads the content of frameRemove or frameRename, and starts the next frame.
func (d *decoder) paths() (from, to string) {
	renamed := d.kind == frameRename
	if from = d.string(maxPathBytes); renamed {
		to = d.string(maxPathBytes)
	}
	d.advance()
	return from, to
}

// chunk reads the content of frameKeep or frameData, and starts the next frame. data receives the bytes of frameData,
// and must then have chunkBytesMax bytes.
func (d *decoder) chunk(data []byte) (c chunk) {
	c.offset, c.length = d.number(0, math.MaxInt64-chunkBytesMax), d.number(1, chunkBytesMax)
	d.fill(d.sum[:])
	c.sum = d.sum
	if d.kind == frameData {
		d.fill(data[:c.length])
	}
	d.advance()
	return c
}

// nextChunk reads the next chunk of a manifest's current file.
func (d *decoder) nextChunk() (c chunk, ok bool) {
	if d.kind != frameKeep {
		return c, false
	}
	return d.chunk(nil), true
}

// nextFile skips the remaining chunks of a manifest's current file. It returns the next file, or nil at the end.
func (d *decoder) nextFile() (*header, error) {
	for d.kind == frameKeep {
		d.chunk(nil)
	}
	switch d.kind {
	case frameHeader:
		h := d.header()
		return h, d.err
	case frameEnd:
		return nil, nil
	}
	return nil, fmt.Errorf("read the manifest: %w", d.unexpected())
}

// copyChunks copies the remaining chunks of a manifest's current file.
func (d *decoder) copyChunks(to *encoder) error {
	for d.kind == frameKeep {
		if err := to.chunk(frameKeep, d.chunk(nil)); err != nil {
			return err
		}
	}
	return d.err
}

// unexpected returns the error that stopped the decoder, or an error for the current frame.
func (d *decoder) unexpected() error {
	d.fail(fmt.Errorf("invalid stream: unexpected frame %q", d.kind))
	return d.err
}
