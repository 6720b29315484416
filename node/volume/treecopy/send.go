package treecopy

import (
	"cmp"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"io"
	"runtime"
	"strings"
	"time"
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
	// margin replaces ctimeMargin in tests.
	margin time.Duration
}

// flushInterval keeps the stream alive while the sender finds no changes.
const flushInterval = time.Second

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
	// trust is nil if the pass records no new timestamps.
	trust *timestampTrust
	// capture is set while the pass is stored locally. oldList then replaces the chunks of old if that file is large.
	capture *Capture
	oldList chunkList
	// manifestOnly makes the sender write a manifest instead of a stream.
	manifestOnly bool
	twin         string
	// workers is the number of CPUs that the pass uses.
	workers int
	blocks  [2 * workersMax]block
	flushed time.Time
	buffer  []byte
}

func newSender(w io.Writer, p Pass) *sender {
	s := &sender{out: newEncoder(w), workers: 1, buffer: make([]byte, xattrSizeMax)}
	block, _ := aes.NewCipher(p.Key[:]) // both calls fail only for other sizes of keys and blocks
	s.checksums, _ = cipher.NewGCM(block)
	if p.Renames {
		s.renamed = map[uint64]*renamedFile{}
	}
	if p.Final { // the application is waiting, and does not need the CPUs
		s.workers = min(runtime.GOMAXPROCS(0), workersMax)
	}
	return s
}

// Send writes the differences between the tree at root and the manifest to w. If it fails, it also writes the error to
// the stream.
func Send(ctx context.Context, w io.Writer, root string, p Pass) (err error) {
	s := newSender(w, p)
	if !p.Final {
		s.trust, err = trustTimestamps(root, cmp.Or(p.margin, ctimeMargin))
	}
	if err == nil {
		err = s.send(ctx, root, p.Manifest)
	}
	return s.out.report(err)
}

// Rebuild writes the manifest of a tree that no process changes, such as the result of an interrupted Receive. The next
// pass reads all files of the source, and transfers only the differences. twin is "" or the other tree of Share.
func Rebuild(ctx context.Context, root, twin string, key Key, manifest io.Writer) error {
	s := newSender(manifest, Pass{Key: key})
	s.manifestOnly, s.twin = true, twin
	return s.send(ctx, root, nil)
}

func (s *sender) send(ctx context.Context, root string, manifest io.Reader) error {
	s.previous = newDecoder(manifest)
	if err := s.nextOld(); err != nil {
		return err
	}
	w := walker{workers: s.workers, twin: s.twin, visit: func(f *sourceFile) error { return s.sendFile(ctx, f) }}
	if err := w.walk(ctx, root); err != nil {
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

// nextOld moves to the next file of the manifest.
func (s *sender) nextOld() (err error) {
	s.old, err = s.previous.nextFile()
	s.oldList = noList
	if s.capture != nil && s.previous.kind == frameReference {
		s.oldList = s.previous.reference().list
	}
	return cmp.Or(err, s.previous.err)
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
	case old.provesUnchanged(f):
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
	switch {
	case how == unchanged:
		h.ctime = s.old.ctime
	case s.trust.covers(f):
		h.ctime = stamp(f.ctime)
	case s.manifestOnly:
		h.inode, h.xattrs = 0, nil
	}
	oldChunks, oldList := s.previous.nextChunk, s.oldList
	if how == created {
		oldChunks, oldList = nil, noList
		if kept := s.takeRenamed(f); kept != nil {
			if err := s.out.rename(kept.path, f.path); err != nil {
				return err
			}
			h.change, oldChunks, oldList = modified, kept.nextChunk, kept.list
		}
	}
	if err := s.out.header(h); err != nil {
		return err
	}
	switch {
	case !f.hasContent():
	case how == unchanged && oldList != noList:
		err = s.capture.leaveGap(reference{list: oldList})
	case how == unchanged:
		err = s.previous.copyChunks(s.out)
	case s.capture != nil:
		err = s.capture.takeContent(ctx, f, oldChunks, oldList)
	default:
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
