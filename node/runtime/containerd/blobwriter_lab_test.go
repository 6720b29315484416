//go:build lab

package containerd

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"testing"
	"testing/iotest"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

func TestWriteLargeBlob(t *testing.T) {
	b := newBench(t)
	ctx, release, err := b.r.withLease(b.r.scope(b.ctx()))
	b.must(err)
	defer release()
	store := b.r.client.ContentStore()
	raw := make([]byte, 2*writeSize+5)
	_, _ = rand.Read(raw) // it never fails
	d := ocispec.Descriptor{Digest: digest.FromBytes(raw), Size: int64(len(raw))}

	if err := b.r.writeBlob(ctx, "damaged", bytes.NewReader(make([]byte, len(raw))), d); err == nil {
		t.Error("a blob was stored under the digest of other content")
	}
	broken := errors.New("the disk is broken")
	interrupted := io.MultiReader(bytes.NewReader(raw[:2*writeSize]), iotest.ErrReader(broken))
	if err := b.r.writeBlob(ctx, "blob", interrupted, d); !errors.Is(err, broken) {
		t.Errorf("the error of an interrupted write is %v", err)
	}
	if _, err := store.Info(ctx, d.Digest); !errdefs.IsNotFound(err) {
		t.Errorf("a failed write was committed: %v", err)
	}

	ingest := b.r.openIngest(ctx, "blob")
	if ingest == nil {
		t.Fatal("containerd's file for the unfinished blob was not found")
	}
	head, err := io.ReadAll(io.LimitReader(ingest, writeSize))
	b.must(errors.Join(err, ingest.Close()))
	if !bytes.Equal(head, raw[:writeSize]) {
		t.Error("openIngest returned the file of another blob")
	}

	b.must(b.r.writeBlob(ctx, "blob", bytes.NewReader(raw), d)) // resumes the write
	if stored, err := content.ReadBlob(ctx, store, d); err != nil || !bytes.Equal(stored, raw) {
		t.Errorf("the stored blob differs: %v", err)
	}
	if err := b.r.writeBlob(ctx, "blob", iotest.ErrReader(broken), d); err != nil {
		t.Errorf("a stored blob was read again: %v", err)
	}
}
