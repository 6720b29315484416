package standby

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"shoal/control/api"
	"shoal/node/freezer"
	"shoal/node/volume/treecopy"
)

// roundPath is the route that the target calls on the source for each step of a round. The request's body is a request
// followed by the manifests. The response is a reply, followed by one treecopy stream per volume in chunked encoding.
const roundPath = "/shoal/volumes/standby-round"

// messageBytesMax limits a request or a reply, which includes the labels of the volumes.
const messageBytesMax = 4 << 20

type step string

const (
	// stepOffer waits for the round's turn, and measures the volumes. The turn ends when the response is closed.
	stepOffer step = "offer"
	// stepLive sends the changes while the containers run.
	stepLive step = "live"
	// stepFinal sends the changes that the source has captured while the containers were paused. It measures the
	// volumes again.
	stepFinal step = "final"
)

type request struct {
	Step step
	Key  treecopy.Key
	// Identities belong to the newest generation, and ManifestSizes are in bytes. Both are empty in the first offer.
	Identities    []identity
	ManifestSizes []int64
	// Round belongs to the newest generation.
	Round uint64 `json:",omitempty"`
	// Abridged is set from api.StandbyRoundVersion on. The source then abridges the streams and numbers the round.
	// ManifestSums identifies the manifests, which only follow after the source has replied with UnknownManifests.
	Abridged     bool     `json:",omitempty"`
	ManifestSums [][]byte `json:",omitempty"`
}

type reply struct {
	contents
	// Unchanged is set if the volumes matched the manifests at Time. No streams follow.
	Unchanged bool
	// UnknownManifests is set if the source needs the manifests. The reply contains nothing else.
	UnknownManifests bool `json:",omitempty"`
	Failure          *roundError
}

// roundError is an error that keeps its class on the way to the target.
type roundError struct {
	Class   api.StandbyFailure
	Message string
	Emptied bool
}

// Error implements error.
func (e *roundError) Error() string { return e.Message }

// classify adds the class to an error. noSpace is the class for a full disk on this side of the round.
func classify(err error, noSpace api.StandbyFailure) *roundError {
	out := &roundError{Class: api.StandbyFailed, Message: err.Error()}
	switch known, ok := errors.AsType[*roundError](err); {
	case ok:
		out.Class, out.Emptied = known.Class, known.Emptied
	case errors.Is(err, freezer.ErrLimit):
		out.Class = api.StandbyPauseExceeded
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		out.Class = noSpace
	}
	return out
}

func writeMessage(w io.Writer, message any) error {
	encoded, err := json.Marshal(message)
	if err == nil {
		_, err = w.Write(encoded)
	}
	return err
}

// readMessage decodes a JSON object, and returns the bytes that follow it.
func readMessage(r io.Reader, message any) (*bufio.Reader, error) {
	decoder := json.NewDecoder(io.LimitReader(r, messageBytesMax))
	if err := decoder.Decode(message); err != nil {
		return nil, fmt.Errorf("read the other node's message: %w", err)
	}
	return bufio.NewReader(io.MultiReader(decoder.Buffered(), r)), nil
}

// stream is a reader with a function that releases its resources.
type stream struct {
	io.Reader
	close func()
}

// Close implements io.Closer.
func (s stream) Close() error {
	s.close()
	return nil
}

// throttled is a reader with a rate limit in bytes per second.
type throttled struct {
	io.Reader
	wait  func(bytes int) error
	burst int
}

// Read implements io.Reader.
func (t throttled) Read(b []byte) (int, error) {
	size, err := t.Reader.Read(b[:min(len(b), t.burst)])
	return size, cmp.Or(t.wait(size), err)
}

// throttle limits a reader. limit may be nil.
func throttle(ctx context.Context, r io.Reader, limit *rate.Limiter) io.Reader {
	if limit == nil {
		return r
	}
	return throttled{r, func(bytes int) error { return limit.WaitN(ctx, bytes) }, limit.Burst()}
}

// pipe returns the output of write. Close cancels write and waits for it.
func pipe(ctx context.Context, write func(context.Context, io.Writer) error) io.ReadCloser {
	ctx, cancel := context.WithCancel(ctx)
	r, w := io.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.CloseWithError(write(ctx, w))
	}()
	return stream{r, func() {
		cancel()
		r.CloseWithError(context.Canceled)
		<-done
	}}
}
