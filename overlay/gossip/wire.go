package gossip

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"shoal/overlay/endpoint"
)

// A frame on a ProtocolPull stream has a length of four bytes, big-endian, then one byte for its kind, then its body.
// The length counts kind and body. The client sends a request and reads one answer.
const (
	kindSum     byte = iota + 1 // request: the hash of the client's whole digest
	kindSame                    // answer: the server's hash is equal
	kindDiffers                 // answer: the server's hash differs
	kindDigest                  // request: the client's digest, whole or in part
	kindSets                    // answer: the sets that the client lacks, and the server's pull requests
	kindPush                    // request: the sets that the server wanted
	kindMerged                  // answer: the server has merged them
	kindApplied                 // request: answer when a position has been applied
	kindReached                 // answer: the applied position, and those of lagging networks
	kindRefused                 // answer to any request: the reason why the server refuses this client, as text
	kindRelay                   // request: kindApplied of the client's writes, for a group of members
	kindProbe                   // request: a probe of memberlist
	kindProbed                  // answer: memberlist's response
)

const (
	// frameBytesMax bounds one frame. bodyMax sets lower limits for most requests.
	frameBytesMax = 32 << 20
	// smallBytes is the largest request that needs no slot; see largeRequests.
	smallBytes = 64 << 10
	// answerBytes is the size at which an answer takes no further owners.
	answerBytes = 4 << 20
)

var errFrame = errors.New("corrupt frame")

func writeFrame(w io.Writer, kind byte, body []byte) error {
	if len(body)+1 > frameBytesMax {
		return fmt.Errorf("write a frame of %d bytes: the limit is %d", len(body)+1, frameBytesMax)
	}
	b := binary.BigEndian.AppendUint32(make([]byte, 0, len(body)+5), uint32(len(body)+1))
	_, err := w.Write(append(append(b, kind), body...))
	return err
}

// bodyMax returns the largest valid body of a request in bytes, by kind.
func bodyMax(kind byte) int {
	switch kind {
	case kindSum:
		return 8
	case kindApplied:
		return 1 << 10
	case kindProbe:
		return probeBytesMax
	case kindRelay:
		return 16 << 10
	case kindDigest:
		return 4 << 20 // enough for all owners that a table can have
	}
	return frameBytesMax
}

// readHead reads the kind of a frame and the length of its body.
func readHead(r io.Reader) (kind byte, length int, err error) {
	var head [5]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, 0, err
	}
	n := binary.BigEndian.Uint32(head[:4])
	if n == 0 || n > frameBytesMax {
		return 0, 0, fmt.Errorf("%w: length %d", errFrame, n)
	}
	return head[4], int(n) - 1, nil
}

// readBody reads the body of a frame. It allocates memory only for bytes that have arrived.
func readBody(r io.Reader, length int) ([]byte, error) {
	var buf bytes.Buffer
	if _, err := io.CopyN(&buf, r, int64(length)); err != nil {
		return nil, fmt.Errorf("%w: %w", errFrame, err)
	}
	return buf.Bytes(), nil
}

// readFrame reads one frame.
func readFrame(r io.Reader) (kind byte, body []byte, err error) {
	kind, length, err := readHead(r)
	if err == nil {
		body, err = readBody(r, length)
	}
	if err != nil {
		return 0, nil, err
	}
	return kind, body, nil
}

// digestRequest is the body of kindDigest.
type digestRequest struct {
	// Whole: the client has no records of the owners that Digest leaves out.
	Whole  bool
	Digest endpoint.Digest
}

func (r digestRequest) encode() []byte {
	return endpoint.AppendDigest([]byte{flag(r.Whole)}, r.Digest)
}

func decodeDigestRequest(b []byte) (digestRequest, error) {
	if len(b) == 0 || b[0] > 1 {
		return digestRequest{}, errFrame
	}
	d, rest, err := endpoint.DecodeDigest(b[1:])
	if err == nil && len(rest) > 0 {
		err = errFrame
	}
	return digestRequest{Whole: b[0] == 1, Digest: d}, err
}

// setsAnswer is the body of kindSets. kindPush uses it without pull requests.
type setsAnswer struct {
	Sets []endpoint.Set
	// More: the client should ask again for further sets.
	More bool
	// PullRequests are the records that the server lacks.
	PullRequests []endpoint.PullRequest
}

func (a setsAnswer) encode() []byte {
	b := endpoint.AppendPullRequests([]byte{flag(a.More)}, a.PullRequests)
	return endpoint.AppendSets(b, a.Sets)
}

func decodeSetsAnswer(b []byte) (setsAnswer, error) {
	if len(b) == 0 || b[0] > 1 {
		return setsAnswer{}, errFrame
	}
	a := setsAnswer{More: b[0] == 1}
	var err error
	if a.PullRequests, b, err = endpoint.DecodePullRequests(b[1:]); err != nil {
		return setsAnswer{}, err
	}
	if a.Sets, _, err = endpoint.DecodeSets(b); err != nil {
		return setsAnswer{}, err
	}
	return a, nil
}

// appliedRequest is the body of kindApplied.
type appliedRequest struct {
	Owner string
	At    endpoint.Position
	// Wait is the longest time that the server may wait before it answers.
	Wait time.Duration
}

func (r appliedRequest) encode() []byte {
	b := appendPosition(nil, r.At)
	b = binary.AppendUvarint(b, uint64(max(r.Wait, 0)/time.Millisecond))
	return append(b, r.Owner...)
}

func decodeAppliedRequest(b []byte) (r appliedRequest, err error) {
	if r.At, b, err = decodePosition(b); err != nil {
		return r, err
	}
	wait, n := binary.Uvarint(b)
	if n <= 0 || len(b) == n {
		return r, errFrame
	}
	r.Wait = time.Duration(min(wait, uint64(time.Hour/time.Millisecond))) * time.Millisecond
	r.Owner = string(b[n:])
	return r, nil
}

// encode returns the body of kindReached: the position, then the name and position of each lagging network.
func (p appliedPosition) encode() []byte {
	b := appendPosition(nil, p.at)
	for _, network := range slices.Sorted(maps.Keys(p.laggingNetworks)) {
		b = append(binary.AppendUvarint(b, uint64(len(network))), network...)
		b = appendPosition(b, p.laggingNetworks[network])
	}
	return b
}

func decodeAppliedPosition(b []byte) (p appliedPosition, err error) {
	if p.at, b, err = decodePosition(b); err != nil {
		return appliedPosition{}, err
	}
	for len(b) > 0 {
		length, n := binary.Uvarint(b)
		if n <= 0 || length > uint64(len(b)-n) {
			return appliedPosition{}, errFrame
		}
		network := string(b[n : n+int(length)])
		at, rest, err := decodePosition(b[n+int(length):])
		if err != nil {
			return appliedPosition{}, err
		}
		if p.laggingNetworks == nil {
			p.laggingNetworks = map[string]endpoint.Position{}
		}
		p.laggingNetworks[network], b = at, rest
	}
	return p, nil
}

func appendPosition(b []byte, at endpoint.Position) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, at.Epoch), at.Seq)
}

func decodePosition(b []byte) (at endpoint.Position, rest []byte, err error) {
	for _, to := range [...]*uint64{&at.Epoch, &at.Seq} {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			return endpoint.Position{}, nil, errFrame
		}
		*to, b = v, b[n:]
	}
	return at, b, nil
}

// encodeHint returns the payload of an eventHint: owner has written up to at.
func encodeHint(owner string, at endpoint.Position) []byte {
	return append(appendPosition(nil, at), owner...)
}

func decodeHint(b []byte) (owner string, at endpoint.Position, err error) {
	at, rest, err := decodePosition(b)
	if err == nil && len(rest) == 0 {
		err = errFrame
	}
	return string(rest), at, err
}

// encodeSignedHint returns the payload of an eventSignedHint.
func encodeSignedHint(owner string, at endpoint.Position, by *endpoint.SignedState) []byte {
	return append(append(appendPosition(nil, at), by.Text()...), owner...)
}

func decodeSignedHint(b []byte) (owner string, at endpoint.Position, by *endpoint.SignedState, err error) {
	at, b, err = decodePosition(b)
	if err != nil || len(b) <= endpoint.SignedStateBytes {
		return "", at, nil, errFrame
	}
	return string(b[endpoint.SignedStateBytes:]), at, endpoint.SignedStateOf(string(b[:endpoint.SignedStateBytes])), nil
}

func flag(b bool) byte {
	if b {
		return 1
	}
	return 0
}
