package treecopy

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Key is the random key of the checksums. All passes of one copy use the same key.
type Key [16]byte

// Pass describes one pass of a copy for the sender.
type Pass struct {
	Key Key
	// Manifest is the manifest that Receive wrote in the previous pass. It is nil for the first pass. The receiver
	// stores the manifest, so that a volume can leave a node whose disk is full.
	Manifest io.Reader
	// Final is set if no process writes to the tree any more.
	Final bool
	// Renames is set if the receiver can rename files. Receivers of protocol version 4 cannot.
	Renames bool
}

const (
	// ctimeMargin covers coarse timestamps, and a write that sets the ctime before it copies its data.
	ctimeMargin = 2 * time.Second
	// flushInterval keeps the stream alive while the sender finds no changes.
	flushInterval = time.Second
)

type sender struct {
	out *encoder
	// previous reads the manifest. old is its current file, or nil at its end.
	previous *decoder
	old      *header
	// renamed is keyed by inode number, and is nil without Pass.Renames. renamedChunks counts its chunks.
	renamed       map[uint64]*renamedFile
	renamedChunks int
	// checksums computes GMAC. Unlike a fast hash without a key, it cannot be made to collide by the volume's content.
	checksums cipher.AEAD
	// stableBefore is the ctime before which a file cannot change again without a new ctime.
	stableBefore time.Time
	flushed      time.Time
	buffer       []byte
}

// Send writes the differences between the tree at root and the manifest to w. If it fails, it also writes the error to
// the stream.
func Send(ctx context.Context, w io.Writer, root string, p Pass) error {
	s := &sender{out: newEncoder(w), buffer: make([]byte, max(bufferBytes, xattrSizeMax))}
	err := s.send(ctx, root, p)
	if err != nil {
		// The receiver also fails if it cannot read this frame.
		_ = errors.Join(s.out.text(frameError, fmt.Sprintf("%.4096s", err)), s.out.Flush())
	}
	return err
}

func (s *sender) send(ctx context.Context, root string, p Pass) error {
	block, err := aes.NewCipher(p.Key[:])
	if err == nil {
		s.checksums, err = cipher.NewGCM(block)
	}
	if err == nil && !p.Final {
		s.stableBefore, err = trustTimestamps(root)
	}
	if err != nil {
		return err
	}
	if p.Manifest == nil {
		p.Manifest = strings.NewReader(string(frameEnd))
	}
	if p.Renames {
		s.renamed = map[uint64]*renamedFile{}
	}
	s.previous = newDecoder(p.Manifest)
	if err := s.nextOld(); err != nil {
		return err
	}
	if err := walk(ctx, root, func(f *sourceFile) error { return s.sendFile(ctx, f) }); err != nil {
		return err
	}
	for s.old != nil {
		if err := s.removeOld(); err != nil {
			return err
		}
	}
	for _, unused := range s.renamed {
		if err := s.out.text(frameRemove, unused.path); err != nil {
			return err
		}
	}
	return s.out.end()
}

// trustTimestamps returns the time before which a ctime proves that a file is unchanged in the next pass.
//
// A store through mmap updates the ctime only when it dirties a clean page, so all pages are written back first. That
// works only on the listed file systems. On others, such as tmpfs and ZFS, the next pass reads all files again.
func trustTimestamps(root string) (before time.Time, err error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(root, &fs); err != nil {
		return before, fmt.Errorf("read the type of the file system: %w", err)
	}
	switch uint32(fs.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC:
		before = time.Now().Add(-ctimeMargin)
		return before, WriteAndSync(root, func() error { return nil }) // the writes are those of the container
	}
	return before, nil
}

// nextOld moves to the next file of the manifest.
func (s *sender) nextOld() error {
	d := s.previous
	for d.kind == frameKeep {
		d.chunk(nil)
	}
	switch d.kind {
	case frameHeader:
		s.old = d.header()
		return d.err
	case frameEnd:
		s.old = nil
		return nil
	}
	return fmt.Errorf("read the manifest: %w", d.unexpected())
}

// removeOld tells the receiver to remove the manifest's current file, and skips the files below it.
func (s *sender) removeOld() error {
	removed := s.old.path
	err := s.out.text(frameRemove, removed)
	for err == nil && s.old != nil && (s.old.path == removed || strings.HasPrefix(s.old.path, removed+"/")) {
		err = s.nextOld()
	}
	return err
}

// compare returns how the file differs from the receiver's copy. Unless the result is created, s.old is that copy.
func (s *sender) compare(f *sourceFile) (change, error) {
	for s.old != nil && comparePaths(s.old.path, f.path) < 0 {
		if err := s.keepOrRemoveOld(f); err != nil {
			return created, err
		}
	}
	old := s.old
	switch {
	case old == nil || old.path != f.path:
		return created, nil
	case f.hardLink || old.hardLink: // the first path of the file may have been replaced
	case old.ctime != 0 && old.ctime == f.ctime.UnixNano() && old.inode == f.inode && old.size == f.size:
		return unchanged, nil
	case f.isDir() && old.isDir(), f.hasContent() && old.hasContent():
		return modified, nil
	}
	return created, s.removeOld()
}

func (s *sender) sendFile(ctx context.Context, f *sourceFile) error {
	how, err := s.compare(f)
	if err == nil && how != unchanged {
		err = f.load(s.buffer)
	}
	if err != nil {
		return err
	}
	h := &header{entry: f.entry, change: how, inode: f.inode}
	if f.ctime.Before(s.stableBefore) {
		h.ctime = f.ctime.UnixNano()
	}
	oldChunks := s.previous.nextChunk
	if how == created {
		oldChunks = nil
		if kept := s.takeRenamed(f); kept != nil {
			if err := s.out.rename(kept.path, f.path); err != nil {
				return err
			}
			h.change, oldChunks = modified, kept.nextChunk
		}
	}
	if err := s.out.header(h); err != nil {
		return err
	}
	if how == unchanged {
		for err == nil && s.previous.kind == frameKeep {
			err = s.out.chunk(frameKeep, s.previous.chunk(nil))
		}
	} else if f.hasContent() {
		err = s.sendContent(ctx, f, oldChunks)
	}
	if err == nil && how != created {
		err = s.nextOld()
	}
	if err != nil {
		return err
	}
	return s.keepAlive()
}

func (s *sender) keepAlive() error {
	if time.Since(s.flushed) < flushInterval {
		return nil
	}
	s.flushed = time.Now()
	return s.out.Flush()
}

// sendContent sends the chunks of a file. If the file becomes shorter meanwhile, the rest is sent as a hole, and the
// next pass corrects the file. oldChunks returns the chunks of the receiver's copy, and is nil if there is no copy.
func (s *sender) sendContent(ctx context.Context, f *sourceFile, oldChunks func() (chunk, bool)) error {
	old, more := chunk{offset: -1}, oldChunks != nil
	for offset, end := int64(0), int64(0); offset < f.size; {
		var err error
		if offset == end {
			if offset, end, err = f.nextExtent(offset); err != nil {
				return err
			}
		}
		// Reads end at multiples of chunkBytes, so that every pass divides the file at the same offsets.
		size, err := f.readAt(s.buffer[:min(end-offset, bufferBytes-offset%chunkBytes)], offset)
		shorter := errors.Is(err, io.EOF)
		if err != nil && !shorter {
			return err
		}
		for data := s.buffer[:size]; len(data) > 0; {
			c := chunk{offset: offset, length: min(int64(len(data)), chunkBytes-offset%chunkBytes)}
			for more && old.offset < offset {
				old, more = oldChunks()
			}
			if err := s.sendChunk(c, old, data[:c.length]); err != nil {
				return err
			}
			data, offset = data[c.length:], offset+c.length
		}
		if err := errors.Join(context.Cause(ctx), s.keepAlive()); err != nil || shorter {
			return err
		}
	}
	return nil
}

func (s *sender) sendChunk(c, old chunk, data []byte) error {
	var nonce [12]byte // the checksums never leave the two nodes, so the nonce can repeat
	s.checksums.Seal(c.sum[:0], nonce[:], nil, data)
	if c == old {
		return s.out.chunk(frameKeep, c)
	}
	if err := s.out.chunk(frameData, c); err != nil {
		return err
	}
	_, err := s.out.Write(data)
	return err
}
