//go:build lab

package containerd

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/node/runtime"
)

type nopSeekCloser struct{ io.ReadSeeker }

func (nopSeekCloser) Close() error { return nil }

// source serves an image as another node does.
func (h *hub) source(target ocispec.Descriptor) runtime.Source {
	open := func(_ context.Context, d ocispec.Descriptor) (io.ReadSeekCloser, error) {
		if raw := h.blobs[d.Digest]; raw != nil {
			return nopSeekCloser{bytes.NewReader(raw)}, nil
		}
		return nil, errdefs.ErrNotFound
	}
	return runtime.Source{Target: target, Open: open}
}

// TestSharedBaseLayer checks images whose base layer the node has already unpacked from a differently compressed blob.
func TestSharedBaseLayer(t *testing.T) {
	b, base, own := newBench(t), newHub(t), platforms.DefaultString()
	_, err := b.r.Load(b.ctx(), base.layout(base.ref("base"), base.image(formats["oci-tar"], own, "base")))
	b.must(err)
	b.sub("registry", func(b *bench, h *hub) {
		ref := h.tag("1", h.image(formats["docker"], own, "base", "pulled"))
		_, err := b.r.Pull(b.ctx(), ref, "", io.Discard)
		b.must(err)
		b.roundTrip(ref, "pulled")
	})
	b.sub("node", func(b *bench, h *hub) {
		_, err := b.r.Fetch(b.ctx(), h.ref("1"), h.source(h.image(formats["oci-zstd"], own, "base", "fetched")))
		b.must(err)
		b.roundTrip(h.ref("1"), "fetched")
	})
	b.sub("node without the layer", func(b *bench, h *hub) {
		image := h.image(formats["oci-gzip"], own, "base", "partial")
		shared := newHub(b.T)
		shared.image(formats["oci-gzip"], own, "base")
		for d := range shared.blobs {
			delete(h.blobs, d)
		}
		ref := h.tag("1", image)
		_, err := b.r.Fetch(b.ctx(), ref, h.source(image))
		b.must(err)
		b.expectLayer(ref, "partial")
		var saved bytes.Buffer
		err = b.r.Save(b.ctx(), []string{ref}, &saved)
		if err == nil || !strings.Contains(err.Error(), "pull or load the image again") || saved.Len() > 0 {
			b.Errorf("save wrote %d bytes: %v", saved.Len(), err)
		}
		h.image(formats["oci-gzip"], own, "base")
		_, err = b.r.Pull(b.ctx(), ref, "", io.Discard)
		b.must(err)
		b.roundTrip(ref, "partial")
	})
}
