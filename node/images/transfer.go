package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/control/api"
	"shoal/node/runtime"
)

const (
	// pieceSize is how much one request reads of a blob, in bytes. ahead is how many pieces of a blob are requested
	// before they are needed, and perSource how many one node sends at the same time.
	pieceSize = 1 << 20
	ahead     = 4
	perSource = 2
	// pieceTimeout bounds the wait for the next progressSize bytes of a request, so that a slow uplink still works. A
	// source that has sent nothing for sourceTimeout is given up.
	progressSize  = 128 << 10
	pieceTimeout  = 10 * time.Second
	sourceTimeout = 15 * time.Second
)

// transfer reads one image from several nodes. Each piece comes from whichever is free; a piece that one does not send
// is read from another.
type transfer struct {
	cluster Cluster
	name    string
	sources []*source
	// free holds each source as often as it can take another request.
	free chan *source
	// lost is closed once every source is given up.
	lost chan struct{}

	mu   sync.Mutex
	left int   // how often sources are in free or in use
	last error // of the last failed request
}

type source struct {
	offer
	// answered is when the node last sent something; pieces counts what it sent. The transfer's mu guards both.
	answered time.Time
	pieces   int
	// pause is the time after the last failed request, and 0 after a success. mu guards it too.
	pause time.Duration
}

func newTransfer(cluster Cluster, name string, from []offer) *transfer {
	t := &transfer{cluster: cluster, name: name, lost: make(chan struct{}), left: perSource * len(from),
		free: make(chan *source, perSource*len(from))}
	for _, o := range from {
		t.sources = append(t.sources, &source{offer: o, answered: time.Now()})
	}
	for range perSource {
		for _, s := range t.sources {
			t.free <- s
		}
	}
	return t
}

// nodes returns how many pieces each node sent.
func (t *transfer) nodes() map[string]int {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := map[string]int{}
	for _, s := range t.sources {
		out[s.peer.Hostname] = s.pieces
	}
	return out
}

// open is the Open of a runtime.Source.
func (t *transfer) open(ctx context.Context, blob ocispec.Descriptor) (io.ReadSeekCloser, error) {
	r := &blobReader{t: t, blob: blob}
	r.ctx, r.stop = context.WithCancel(ctx)
	return r, nil
}

// piece reads length bytes of a blob from any source.
func (t *transfer) piece(ctx context.Context, blob ocispec.Descriptor, offset, length int64) ([]byte, error) {
	for {
		select {
		case s := <-t.free:
			raw, err := t.request(ctx, s, blob, offset, length)
			if ctx.Err() != nil {
				t.free <- s
				return nil, ctx.Err()
			}
			t.release(s, err)
			if err == nil {
				return raw, nil
			}
		case <-t.lost:
			t.mu.Lock()
			defer t.mu.Unlock()
			return nil, fmt.Errorf("no remaining node can send image %s: %w", runtime.FamiliarRef(t.name), t.last)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (t *transfer) request(ctx context.Context, s *source, blob ocispec.Descriptor, offset, length int64,
) ([]byte, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := time.AfterFunc(pieceTimeout, func() { cancel(context.DeadlineExceeded) })
	defer stalled.Stop()
	body, err := t.cluster.Open(ctx, s.peer.ID, pathBlob, url.Values{
		"image": {t.name}, "target": {s.Target.Digest.String()}, "blob": {blob.Digest.String()},
		"offset": {strconv.FormatInt(offset, 10)}, "length": {strconv.FormatInt(length, 10)},
	})
	if err != nil {
		return nil, err
	}
	defer body.Close()
	raw := make([]byte, length)
	for part := range slices.Chunk(raw, progressSize) {
		if _, err := io.ReadFull(body, part); err != nil {
			return nil, fmt.Errorf("the transfer from node %s was interrupted: %w", s.peer.Hostname, err)
		}
		stalled.Reset(pieceTimeout)
	}
	return raw, nil
}

// release makes the source available again. After a failure it does so after a pause, or never if the node refuses to
// send the image or has sent nothing for too long. A node that only has too much to do is waited for.
func (t *transfer) release(s *source, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil || api.KindOf(err) == busy {
		s.answered = time.Now()
	}
	if err == nil {
		s.pieces++
		s.pause = 0
		t.free <- s
		return
	}
	t.last = err
	refused := api.KindOf(err) == api.NotFound || api.KindOf(err) == api.Forbidden
	if refused || time.Since(s.answered) > sourceTimeout {
		if t.left--; t.left == 0 {
			close(t.lost)
		}
		return
	}
	s.pause = retryBackoff.Next(s.pause)
	time.AfterFunc(s.pause/2+rand.N(s.pause/2), func() { t.free <- s })
}

// blobReader reads one blob in pieces, some of them in advance.
type blobReader struct {
	t    *transfer
	blob ocispec.Descriptor
	ctx  context.Context
	stop context.CancelFunc
	// next is where the next piece to request begins. requested holds those that were requested, in order.
	next      int64
	requested []chan piece
	rest      []byte
}

type piece struct {
	raw []byte
	err error
}

// Read implements io.Reader.
func (r *blobReader) Read(p []byte) (int, error) {
	if len(r.rest) == 0 {
		r.request()
		if len(r.requested) == 0 {
			return 0, io.EOF
		}
		got := <-r.requested[0]
		r.requested = r.requested[1:]
		if got.err != nil {
			return 0, got.err
		}
		r.rest = got.raw
		r.request()
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// request requests pieces until enough are on their way.
func (r *blobReader) request() {
	for len(r.requested) < ahead && r.next < r.blob.Size {
		offset, length := r.next, min(pieceSize, r.blob.Size-r.next)
		arrived := make(chan piece, 1)
		go func() {
			raw, err := r.t.piece(r.ctx, r.blob, offset, length)
			arrived <- piece{raw, err}
		}()
		r.requested, r.next = append(r.requested, arrived), r.next+length
	}
}

// Seek implements io.Seeker. It is for going on with a blob of which the beginning is there.
func (r *blobReader) Seek(offset int64, whence int) (int64, error) {
	if whence != io.SeekStart || offset < 0 || offset > r.blob.Size || len(r.requested) > 0 || len(r.rest) > 0 {
		return 0, errors.New("cannot seek in a blob from another node after reading has started")
	}
	r.next = offset
	return offset, nil
}

// Close implements io.Closer. It waits for the requests that are under way.
func (r *blobReader) Close() error {
	r.stop()
	for _, arrived := range r.requested {
		<-arrived
	}
	r.requested, r.rest = nil, nil
	return nil
}
