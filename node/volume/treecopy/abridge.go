package treecopy

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"time"
)

// run is the content of frameRun. After skipping some files of the previous manifest, the next count files are
// unchanged.
type run struct{ skip, count int64 }

type abridger struct {
	in, previous  *decoder
	out, manifest *encoder
	pending       run
	flushed       time.Time
	data          []byte
}

// Abridge copies a stream to w, and replaces each run of unchanged files with a few bytes. previous is the manifest of
// the stream's pass, which the receiver needs as Target.Previous.
//
// Abridge writes the same new manifest as the receiver, so that the next pass needs no manifest from the network.
func Abridge(w io.Writer, stream, previous io.Reader, manifest io.Writer) error {
	a := abridger{
		in: newDecoder(stream), previous: newDecoder(previous), out: newEncoder(w), manifest: newEncoder(manifest),
		data: make([]byte, chunkBytesMax),
	}
	for a.in.kind != frameEnd {
		if err := cmp.Or(a.copyFrame(), a.keepAlive()); err != nil {
			return a.out.report(err)
		}
	}
	if err := cmp.Or(a.endRun(), a.manifest.end()); err != nil {
		return a.out.report(err)
	}
	return a.out.end()
}

func (a *abridger) copyFrame() error {
	switch kind := a.in.kind; kind {
	case frameHeader:
		h := a.in.header()
		if a.in.err != nil {
			return a.in.err
		}
		if h.change == unchanged {
			return a.extendRun(h.path)
		}
		return cmp.Or(a.endRun(), a.out.header(h), a.manifest.listed(h))
	case frameKeep, frameData:
		c := a.in.chunk(a.data)
		if a.in.err != nil {
			return a.in.err
		}
		err := cmp.Or(a.out.chunk(kind, c), a.manifest.chunk(frameKeep, c))
		if err == nil && kind == frameData {
			_, err = a.out.Write(a.data[:c.length])
		}
		return err
	case frameRemove, frameRename:
		from, to := a.in.paths()
		if a.in.err != nil {
			return a.in.err
		}
		if kind == frameRemove {
			return cmp.Or(a.endRun(), a.out.text(frameRemove, from))
		}
		return cmp.Or(a.endRun(), a.out.rename(from, to))
	}
	return a.in.unexpected()
}

// extendRun adds an unchanged file to the pending run, and drops the file's chunks from the stream.
func (a *abridger) extendRun(path string) error {
	for a.in.kind == frameKeep {
		a.in.chunk(nil)
	}
	for {
		old, err := a.previous.nextFile()
		switch {
		case err != nil:
			return err
		case old == nil:
			return fmt.Errorf("the manifest lacks the unchanged file %.200q", path)
		case old.path == path:
			a.pending.count++
			return cmp.Or(a.manifest.listed(old), a.previous.copyChunks(a.manifest))
		}
		if err := a.endRun(); err != nil {
			return err
		}
		a.pending.skip++
	}
}

func (a *abridger) endRun() error {
	r := a.pending
	if r.count == 0 {
		return nil
	}
	a.pending = run{}
	return a.out.write(binary.AppendVarint(binary.AppendVarint(append(a.out.scratch, frameRun), r.skip), r.count))
}

func (a *abridger) keepAlive() error {
	if time.Since(a.flushed) < flushInterval {
		return nil
	}
	a.flushed = time.Now()
	return cmp.Or(a.endRun(), a.out.Flush())
}

// receiveRun copies the entries of unchanged files from the previous manifest to the new manifest.
func (rc *receiver) receiveRun() error {
	r := run{rc.in.number(0, math.MaxInt64/2), rc.in.number(1, math.MaxInt64/2)}
	if rc.in.advance(); rc.in.err != nil {
		return rc.in.err
	}
	for i := range r.skip + r.count {
		old, err := rc.previous.nextFile()
		if err != nil || old == nil {
			return cmp.Or(err, errors.New("invalid stream: it refers to files that the manifest lacks"))
		}
		if i < r.skip {
			continue
		}
		err = rc.manifest.listed(old)
		for err == nil && rc.previous.kind == frameKeep {
			c := rc.previous.chunk(nil)
			rc.progress.Checked.Add(c.length)
			err = rc.manifest.chunk(frameKeep, c)
		}
		if err := cmp.Or(err, rc.previous.err); err != nil {
			return err
		}
	}
	return nil
}
