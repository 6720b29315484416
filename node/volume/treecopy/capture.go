package treecopy

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"shoal/internal/durable"
)

// Capture is a final pass that is stored locally while the writers are frozen, and sent after they continue.
//
// The pause must not depend on the size of unchanged or cloned files. NewCapture therefore moves the chunks of large
// files out of the manifest, Take leaves gaps for such files in the stream, and Send fills the gaps.
//
// Freezing does not complete asynchronous direct writes. Cloning a file waits for them, but reading it does not. The
// application has not seen them complete, so the copy may contain any part of them, as after a power failure.
type Capture struct {
	root   string
	sender *sender
	// In manifest, a reference to lists replaces the chunks of each large file.
	manifest, lists spool
	// gaps contains a reference for each gap in stream.
	stream, gaps spool
	gapEncoder   *encoder
	listReader   *bufio.Reader
	clones       cloneSet
	taken        bool
}

// listBytesMin is the size of a file from which its chunks are moved out of the manifest.
const listBytesMin = 256 << 10

// chunkList is one more than the offset of a file's chunks in Capture.lists.
type chunkList int64

const noList chunkList = 0

// reference is the content of frameReference.
type reference struct {
	list chunkList
	// position is the offset of a gap. clone is one more than the index of the clone, or 0 for an unchanged file.
	position, clone int64
}

func (e *encoder) reference(r reference) error {
	b := binary.AppendVarint(append(e.scratch, frameReference), int64(r.list))
	return e.write(binary.AppendVarint(binary.AppendVarint(b, r.position), r.clone))
}

func (d *decoder) reference() reference {
	defer d.advance()
	return reference{chunkList(d.anyNumber()), d.anyNumber(), d.anyNumber()}
}

// NewCapture does the work that is possible before the writers are frozen, and reads p.Manifest completely. It creates
// files without names in spoolDir. A capture fails with unix.ENOSPC if such a file would exceed limit bytes, or if a
// disk is nearly full.
func NewCapture(ctx context.Context, root, spoolDir string, limit int64, p Pass) (*Capture, error) {
	c := &Capture{root: root, listReader: bufio.NewReader(nil)}
	p.Final = true
	c.sender, c.gapEncoder = newSender(&c.stream, p), newEncoder(&c.gaps)
	c.sender.capture = c
	var err error
	for _, s := range c.spools() {
		err = cmp.Or(err, s.open(spoolDir, limit))
	}
	if err == nil {
		err = c.storeManifest(ctx, newDecoder(p.Manifest))
	}
	if err == nil {
		err = c.clones.prepare(ctx, root, spoolDir)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *Capture) spools() []*spool { return []*spool{&c.manifest, &c.lists, &c.stream, &c.gaps} }

func (c *Capture) storeManifest(ctx context.Context, d *decoder) error {
	files, lists := newEncoder(&c.manifest), newEncoder(&c.lists)
	for ctx.Err() == nil {
		h, err := d.nextFile()
		switch {
		case err != nil:
		case h == nil:
			return cmp.Or(files.end(), lists.Flush())
		case h.size < listBytesMin:
			err = cmp.Or(files.header(h), d.copyChunks(files))
		default:
			r := reference{list: chunkList(c.lists.size + int64(lists.Buffered()) + 1)}
			err = cmp.Or(files.header(h), files.reference(r), d.copyChunks(lists), lists.WriteByte(frameEnd))
		}
		if err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// openList returns a decoder that is valid until the next call.
func (c *Capture) openList(list chunkList) *decoder {
	if list == noList {
		return newDecoder(nil)
	}
	c.listReader.Reset(c.lists.from(int64(list) - 1))
	d := &decoder{r: c.listReader}
	d.advance()
	return d
}

// Take stores the changes. It may be called once, while no process writes to the tree.
func (c *Capture) Take(ctx context.Context) error {
	if err := cmp.Or(c.sender.send(ctx, c.root, c.manifest.from(0)), c.gapEncoder.end()); err != nil {
		return err
	}
	c.taken = true
	c.clones.watchSpace()
	return nil
}

// takeContent clones or reads a changed file.
func (c *Capture) takeContent(ctx context.Context, f *sourceFile, old func() (chunk, bool), list chunkList) error {
	if c.clones.add(ctx, f) {
		return c.leaveGap(reference{list: list, clone: int64(len(c.clones.files))})
	}
	if list != noList {
		old = c.openList(list).nextChunk
	}
	return c.sender.sendContent(ctx, f, old)
}

func (c *Capture) leaveGap(r reference) error {
	r.position = c.stream.size + int64(c.sender.out.Buffered())
	return c.gapEncoder.reference(r)
}

// Send writes the stream for Receive. It may be called once, and does not read the tree.
func (c *Capture) Send(ctx context.Context, w io.Writer) error {
	s := c.sender
	s.out.Reset(struct{ io.Writer }{w}) // a ReadFrom method of w would bypass the buffer
	s.workers = 1
	if !c.taken {
		return s.out.report(errors.New("the capture is incomplete or was already sent"))
	}
	c.taken = false
	stream, gaps, position := c.stream.from(0), newDecoder(c.gaps.from(0)), int64(0)
	for gaps.kind == frameReference {
		gap := gaps.reference()
		if gaps.err != nil {
			break
		}
		if _, err := io.CopyN(s.out, stream, gap.position-position); err != nil {
			return err // the stream may end inside a frame, where no error can be reported
		}
		position = gap.position
		if err := cmp.Or(c.fillGap(ctx, gap), context.Cause(ctx)); err != nil {
			return s.out.report(err)
		}
	}
	if gaps.kind != frameEnd {
		return s.out.report(gaps.unexpected())
	}
	_, err := io.Copy(s.out, stream)
	return cmp.Or(err, s.out.Flush())
}

func (c *Capture) fillGap(ctx context.Context, gap reference) error {
	old := c.openList(gap.list)
	if gap.clone == 0 {
		return old.copyChunks(c.sender.out)
	}
	return c.clones.consume(gap.clone-1, func(f *sourceFile) error {
		return c.sender.sendContent(ctx, f, old.nextChunk)
	})
}

// Close frees the disk space. Take and Send must have returned.
func (c *Capture) Close() (err error) {
	c.clones.close()
	for _, s := range c.spools() {
		if s.file != nil {
			err = errors.Join(err, s.file.Close())
			s.file = nil
		}
	}
	return err
}

// spool is a temporary file of limited size.
type spool struct {
	file        *os.File
	size, limit int64
	space       spaceGuard
}

func (s *spool) open(dir string, limit int64) (err error) {
	s.limit, s.space.dir = limit, dir
	s.file, err = durable.Scratch(dir)
	return err
}

// Write appends to the file.
func (s *spool) Write(data []byte) (int, error) {
	s.size += int64(len(data))
	if s.size > s.limit {
		return 0, fmt.Errorf("%w: the last changes need more than %s of temporary space", unix.ENOSPC,
			units.BytesSize(float64(s.limit)))
	}
	if err := s.space.use(len(data)); err != nil {
		return 0, err
	}
	return s.file.Write(data)
}

func (s *spool) from(offset int64) io.Reader {
	return io.NewSectionReader(s.file, offset, s.size-offset)
}
