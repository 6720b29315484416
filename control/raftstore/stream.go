package raftstore

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"shoal/control/seal"
)

// A sealed stream is a mark, a random id, and chunks. Each chunk is sealed together with the id, its number and
// whether it is the last one, so that a missing chunk is detected.
const (
	streamMark   = "shoal\x00s1"
	streamHeader = len(streamMark) + 16
	chunkText    = 64 << 10
	chunkLength  = chunkText + seal.Overhead
)

// errNotSealed is the error for a stream that an earlier version wrote.
var errNotSealed = errors.New("the snapshot data is not encrypted")

// sealer writes a sealed stream.
type sealer struct {
	to     io.Writer
	keys   *seal.Keys
	id     []byte
	number uint64
	text   []byte // of the next chunk, which may be the last
}

func newSealer(to io.Writer, keys *seal.Keys) (*sealer, error) {
	s := &sealer{to: to, keys: keys, id: make([]byte, 16), text: make([]byte, 0, chunkText)}
	rand.Read(s.id) // it never fails
	_, err := to.Write(append([]byte(streamMark), s.id...))
	return s, err
}

// Write implements io.Writer.
func (s *sealer) Write(p []byte) (n int, err error) {
	for len(p) > 0 {
		if len(s.text) == chunkText {
			if err := s.flush(false); err != nil {
				return n, err
			}
		}
		took := min(len(p), chunkText-len(s.text))
		s.text = append(s.text, p[:took]...)
		p, n = p[took:], n+took
	}
	return n, nil
}

func (s *sealer) flush(last bool) error {
	_, err := s.to.Write(s.keys.Seal(s.text, chunkAAD(s.id, s.number, last)))
	s.number, s.text = s.number+1, s.text[:0]
	return err
}

// finish writes the last chunk.
func (s *sealer) finish() error { return s.flush(true) }

func chunkAAD(id []byte, number uint64, last bool) []byte {
	place := binary.BigEndian.AppendUint64(bytes.Clone(id), number)
	if last {
		return append(place, 1)
	}
	return append(place, 0)
}

// textLength returns how many bytes of content a sealed stream of the length holds.
func textLength(sealed int64) int64 {
	chunks := (sealed - int64(streamHeader) + int64(chunkLength) - 1) / int64(chunkLength)
	return sealed - int64(streamHeader) - chunks*int64(seal.Overhead)
}

// opener reads a sealed stream.
type opener struct {
	from   io.Reader
	keys   *seal.Keys
	id     []byte
	number uint64
	next   []byte // the sealed chunk that follows, nil before the first
	text   []byte
	ended  bool
}

// newOpener also opens the first chunk, so that it detects a wrong key at once.
func newOpener(from io.Reader, keys *seal.Keys) (*opener, error) {
	header := make([]byte, streamHeader)
	if _, err := io.ReadFull(from, header); err != nil || string(header[:len(streamMark)]) != streamMark {
		return nil, errNotSealed
	}
	o := &opener{from: from, keys: keys, id: header[len(streamMark):]}
	if err := o.advance(); err != nil {
		return nil, err
	}
	return o, nil
}

// chunk reads the next sealed chunk, which is empty at the end of the stream.
func (o *opener) chunk() ([]byte, error) {
	raw := make([]byte, chunkLength)
	n, err := io.ReadFull(o.from, raw)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	return raw[:n], err
}

// Read implements io.Reader.
func (o *opener) Read(p []byte) (int, error) {
	for len(o.text) == 0 {
		if o.ended {
			return 0, io.EOF
		}
		if err := o.advance(); err != nil {
			return 0, err
		}
	}
	n := copy(p, o.text)
	o.text = o.text[n:]
	return n, nil
}

// advance opens the next chunk. It reads the one after it too, since a chunk is the last one if nothing follows.
func (o *opener) advance() (err error) {
	if o.next == nil {
		if o.next, err = o.chunk(); err != nil {
			return err
		}
	}
	sealed := o.next
	if o.next, err = o.chunk(); err != nil {
		return err
	}
	o.ended = len(o.next) == 0
	if o.text, err = o.keys.Open(sealed, chunkAAD(o.id, o.number, o.ended)); err != nil {
		return fmt.Errorf("%w: decrypt chunk %d: %w", ErrDamaged, o.number, err)
	}
	o.number++
	return nil
}
