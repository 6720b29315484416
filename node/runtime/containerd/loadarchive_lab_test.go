//go:build lab

package containerd

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"testing"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// TestUnpackArchive calls unpackArchive directly, because Load hides its failures by unpacking the layers again.
func TestUnpackArchive(t *testing.T) {
	b, h := newBench(t), newHub(t)
	ctx, release, err := b.r.withLease(b.r.scope(b.ctx()))
	b.must(err)
	defer release()
	layer := func(text string) []byte { return h.tar(map[string][]byte{"etc/layer": []byte(text)}) }
	unpack := func(manifest string, files map[string][]byte, texts ...string) (unpacked bool, err error) {
		var config ocispec.Image
		for _, text := range texts {
			config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, digest.FromBytes(layer(text)))
		}
		files["config"], files["manifest.json"] = h.blobs[h.putJSON("", config).Digest], []byte(manifest)
		raw := h.tar(files)
		err = b.r.unpackArchive(ctx, io.NewSectionReader(bytes.NewReader(raw), 0, int64(len(raw))))
		chainID := identity.ChainID(config.RootFS.DiffIDs).String()
		_, missing := b.r.client.SnapshotService(b.r.snapshotter).Stat(ctx, chainID)
		return missing == nil, err
	}
	const two = `[{"Config": "config", "Layers": ["a", "b"]}]`
	var compressed bytes.Buffer
	zip := gzip.NewWriter(&compressed)
	_, err = zip.Write(layer("top"))
	b.must(errors.Join(err, zip.Close()))
	valid := map[string][]byte{"a": layer("base"), "b": compressed.Bytes()}
	if ok, err := unpack(two, valid, "base", "top"); !ok || err != nil {
		t.Errorf("a valid archive was not unpacked: %v", err)
	}
	for name, c := range map[string]struct {
		manifest string
		files    map[string][]byte
	}{
		"wrong content":  {two, map[string][]byte{"a": layer("base"), "b": layer("other")}},
		"missing layer":  {two, map[string][]byte{"a": layer("base")}},
		"too few layers": {`[{"Config": "config", "Layers": ["a"]}]`, map[string][]byte{"a": layer("base")}},
		"missing config": {`[{"Config": "other", "Layers": ["a"]}]`, map[string][]byte{"a": layer("base")}},
	} {
		if ok, err := unpack(c.manifest, c.files, "base", name); ok || err == nil {
			t.Errorf("%s: unpacked is %t, and the error is %v", name, ok, err)
		}
	}
}

func TestBlobFiles(t *testing.T) {
	b, h := newBench(t), newHub(t)
	image := h.image(formats["oci-tar"], platforms.DefaultString(), "text")
	_, err := b.r.Load(b.ctx(), h.layout(h.ref("1"), image))
	b.must(err)
	ctx := b.r.scope(b.ctx())
	store := b.r.blobFiles(ctx)
	for root, wantFile := range map[string]bool{store.root: true, t.TempDir(): false} {
		blob, err := blobFiles{store.Store, root}.ReaderAt(ctx, image)
		b.must(err)
		raw, err := io.ReadAll(content.NewReader(blob))
		if _, isFile := blob.(fileSection); isFile != wantFile || !bytes.Equal(raw, h.blobs[image.Digest]) {
			t.Errorf("with the root %q, a %T returned %q: %v", root, blob, raw, err)
		}
		b.must(blob.Close())
	}
	if _, err := store.ReaderAt(namespaces.WithNamespace(ctx, "other"), image); !errdefs.IsNotFound(err) {
		t.Errorf("another namespace can open the blob: %v", err)
	}
}

// racingStore creates each name just before its caller does, as a concurrent load can.
type racingStore struct{ images.Store }

func (s racingStore) Create(ctx context.Context, image images.Image) (images.Image, error) {
	if _, err := s.Store.Create(ctx, image); err != nil {
		return images.Image{}, err
	}
	return s.Store.Create(ctx, image)
}

func TestLoadOfANameThatIsCreatedConcurrently(t *testing.T) {
	b, h := newBench(t), newHub(t)
	b.r.names.Store = racingStore{b.r.names.Store}
	image := h.image(formats["oci-tar"], platforms.DefaultString(), "text")
	_, err := b.r.Load(b.ctx(), h.layout(h.ref("1"), image))
	b.must(err)
	_, err = b.r.Image(b.ctx(), h.ref("1"))
	b.must(err)
}
