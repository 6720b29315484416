package treecopy

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"
)

// Progress counts the work of Receive. Other goroutines may read it at any time.
type Progress struct {
	// Checked is the size of the data that is now up to date, and Transferred is the part of it that was sent.
	Checked, Transferred atomic.Int64
}

type receiver struct {
	in       *decoder
	previous *decoder
	manifest *encoder
	tree     *tree
	progress *Progress
	data     []byte
	// pending contains adjacent chunks that are not written yet, starting at pendingOffset. One write for each chunk
	// would slow down the first pass.
	pending       []byte
	pendingOffset int64
}

// Target is a tree that receives a copy.
type Target struct {
	Root string
	// Previous is the tree's manifest. Only a stream of Abridge requires it.
	Previous io.Reader
	// Shared is set if another tree may have links to the files. Such a file is copied before it changes.
	Shared bool
	// KeepFree is the disk space in bytes that must remain free, if that is more than the usual reserve.
	KeepFree int64
}

func (t Target) open() (*tree, error) {
	opened, err := openTree(t.Root)
	if err == nil {
		opened.unshares, opened.space.keepFree = t.Shared, t.KeepFree
	}
	return opened, err
}

// Receive is Target.Receive for a tree that shares no files.
func Receive(r io.Reader, root string, manifest io.Writer, progress *Progress) error {
	return Target{Root: root}.Receive(r, manifest, progress)
}

// Receive applies one pass of Send to the tree, and writes the manifest for the next pass. It does not sync the files.
// After an error, the tree matches no manifest until Rebuild writes a new manifest.
func (t Target) Receive(r io.Reader, manifest io.Writer, progress *Progress) (err error) {
	files, err := t.open()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, files.close()) }()
	rc := receiver{in: newDecoder(r), previous: newDecoder(t.Previous), manifest: newEncoder(manifest), tree: files,
		progress: progress, data: make([]byte, chunkBytesMax), pending: make([]byte, 0, bufferBytes)}
	for err == nil {
		switch rc.in.kind {
		case frameEnd:
			return rc.manifest.end()
		case frameHeader:
			err = rc.receiveFile(rc.in.header())
		case frameRun:
			err = rc.receiveRun()
		case frameRemove, frameRename:
			err = rc.receivePaths()
		default:
			err = rc.in.unexpected()
		}
	}
	return err
}

func (rc *receiver) receivePaths() error {
	renamed := rc.in.kind == frameRename
	switch from, to := rc.in.paths(); {
	case rc.in.err != nil:
		return rc.in.err
	case renamed:
		return rc.tree.rename(from, to)
	default:
		return rc.tree.remove(from)
	}
}

func (rc *receiver) receiveFile(h *header) error {
	if rc.in.err != nil {
		return rc.in.err
	}
	if err := rc.manifest.listed(h); err != nil {
		return err
	}
	switch {
	case h.change == unchanged:
		_, err := rc.receiveChunks(h, nil)
		return err
	case !h.hasContent():
		return rc.tree.create(&h.entry)
	}
	f, err := rc.tree.openFile(&h.entry, h.change == created)
	if err != nil {
		return err
	}
	end, err := rc.receiveChunks(h, f)
	if err == nil {
		err = rc.flush(f)
	}
	if err == nil && h.change == modified && end < h.size {
		// The file ends with a hole. Punching the hole would leave a partial last block allocated.
		err = f.truncate(end)
	}
	return f.finish(h.change == modified || end != h.size, err)
}

// receiveChunks writes the chunks of a file, and returns the offset at which the last one ends. f is nil for an
// unchanged file.
func (rc *receiver) receiveChunks(h *header, f *targetFile) (end int64, err error) {
	for err == nil && (rc.in.kind == frameKeep && h.change != created || rc.in.kind == frameData && f != nil) {
		hasData := rc.in.kind == frameData
		c := rc.in.chunk(rc.data)
		switch {
		case rc.in.err != nil:
			return end, rc.in.err
		case c.offset < end || c.offset+c.length > h.size:
			return end, fmt.Errorf("invalid stream: a chunk of %.200q is out of range", h.path)
		case h.change == modified:
			err = f.punchHole(end, c.offset)
		}
		if err == nil && hasData {
			err = rc.write(f, rc.data[:c.length], c.offset)
			rc.progress.Transferred.Add(c.length)
		}
		rc.progress.Checked.Add(c.length)
		end, err = c.offset+c.length, errors.Join(err, rc.manifest.chunk(frameKeep, c))
	}
	return end, err
}

// write adds a chunk to the pending data.
func (rc *receiver) write(f *targetFile, data []byte, offset int64) error {
	if offset != rc.pendingOffset+int64(len(rc.pending)) || len(rc.pending)+len(data) > cap(rc.pending) {
		if err := rc.flush(f); err != nil {
			return err
		}
		rc.pendingOffset = offset
	}
	rc.pending = append(rc.pending, data...)
	return nil
}

// flush writes the pending data.
func (rc *receiver) flush(f *targetFile) error {
	data, offset := rc.pending, rc.pendingOffset
	rc.pending, rc.pendingOffset = rc.pending[:0], 0
	if len(data) == 0 {
		return nil
	}
	return f.writeAt(data, offset)
}
