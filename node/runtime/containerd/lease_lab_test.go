//go:build lab

package containerd

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// contentBytes returns the size of containerd's finished and unfinished blobs on disk.
func (b *bench) contentBytes() (total int64) {
	b.Helper()
	root := filepath.Join(b.d.dir, "root", "io.containerd.content.v1.content")
	err := filepath.WalkDir(root, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			var info fs.FileInfo
			if info, err = e.Info(); err == nil {
				total += info.Size()
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // containerd has moved or deleted it
			return nil
		}
		return err
	})
	if err != nil {
		b.Error(err)
	}
	return total
}

// cancelingReader cancels a transfer when it is read.
type cancelingReader func()

func (cancel cancelingReader) Read([]byte) (int, error) {
	cancel()
	return 0, context.Canceled
}

func TestInterruptedTransfersFreeTheirSpace(t *testing.T) {
	const large = 8 << 20
	b, h := newBench(t), newHub(t)
	image := h.image(formats["oci-tar"], platforms.DefaultString(), "small", strings.Repeat("x", large))
	ref := h.tag("1", image)
	half := func(raw []byte, cancel func()) io.Reader {
		return io.MultiReader(bytes.NewReader(raw[:len(raw)/2]), cancelingReader(cancel))
	}
	for name, transfer := range map[string]func(ctx context.Context, cancel func()) error{
		"pull": func(ctx context.Context, cancel func()) error {
			h.beforeBlob = func(w http.ResponseWriter, _ *http.Request, raw []byte) bool {
				if len(raw) > large {
					_, _ = io.Copy(w, half(raw, cancel)) // always fails
				}
				return len(raw) > large
			}
			_, err := b.r.Pull(ctx, ref, "", io.Discard)
			return err
		},
		"fetch": func(ctx context.Context, cancel func()) error {
			from := h.source(image)
			open := from.Open
			from.Open = func(ctx context.Context, d ocispec.Descriptor) (io.ReadSeekCloser, error) {
				if raw := h.blobs[d.Digest]; len(raw) > large {
					return nopSeekCloser{struct {
						io.Reader
						io.Seeker
					}{half(raw, cancel), bytes.NewReader(raw)}}, nil
				}
				return open(ctx, d)
			}
			_, err := b.r.Fetch(ctx, ref, from)
			return err
		},
		"load": func(ctx context.Context, cancel func()) error {
			raw, err := io.ReadAll(h.layout(ref, image))
			b.must(err)
			_, err = b.r.Load(ctx, half(raw, cancel))
			return err
		},
	} {
		before := b.contentBytes()
		ctx, cancel := context.WithCancel(b.ctx())
		interrupt := func() {
			// A load stores no blob before the whole archive has arrived.
			for name != "load" && ctx.Err() == nil && b.contentBytes() < before+large/8 {
				time.Sleep(10 * time.Millisecond)
			}
			cancel()
		}
		if err := transfer(ctx, interrupt); err == nil || !errors.Is(ctx.Err(), context.Canceled) {
			t.Errorf("%s was not interrupted: %v", name, err)
		}
		cancel()
		// containerd may still write the time stamp of an unfinished blob.
		if left := b.contentBytes() - before; left > 1024 {
			t.Errorf("%s left %d bytes", name, left)
		}
	}
}

func TestLeasesOfKilledDaemonAreDeleted(t *testing.T) {
	b := newBench(t)
	ctx, _, err := b.r.client.WithLease(b.r.scope(b.ctx()))
	b.must(err)
	blob := ocispec.Descriptor{Digest: digest.FromString("layer"), Size: 5}
	b.must(content.WriteBlob(ctx, b.r.client.ContentStore(), "left", strings.NewReader("layer"), blob))
	// BuildKit's leases are in the same namespace.
	_, err = b.r.client.LeasesService().Create(ctx, leases.WithID("cache"), leases.WithExpiration(time.Hour),
		leases.WithLabel("containerd.io/gc.flat", "true"))
	b.must(err)
	b.must(b.r.Close())
	b.r = b.d.open(t)
	left, err := b.r.client.LeasesService().List(b.r.scope(b.ctx()))
	if err != nil || len(left) != 1 || left[0].ID != "cache" {
		t.Errorf("the leases %v are left: %v", left, err)
	}
	if found, err := content.Exists(ctx, b.r.client.ContentStore(), blob); found || err != nil {
		t.Errorf("the blob is left: %v", err)
	}
}
