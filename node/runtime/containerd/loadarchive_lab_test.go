//go:build lab

package containerd

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	imagearchive "github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/containerd/v2/pkg/labels"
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

// TestStoreBlobs calls storeBlobs directly, because Load hides its failures by importing the whole archive.
func TestStoreBlobs(t *testing.T) {
	b, h := newBench(t), newHub(t)
	ctx, release, err := b.r.withLease(b.r.scope(b.ctx()))
	b.must(err)
	defer release()
	layer := func(text string) []byte { return h.tar(map[string][]byte{"etc/layer": []byte(text)}) }
	// dockerArchive returns an archive whose image consists of the layer "base" and a top layer.
	dockerArchive := func(top string, content []byte) []byte {
		var config ocispec.Image
		config.RootFS.DiffIDs = []digest.Digest{digest.FromBytes(layer("base")), digest.FromBytes(layer(top))}
		return h.tar(map[string][]byte{"config": h.blobs[h.putJSON("", config).Digest], "a": layer("base"),
			"b": content, "manifest.json": []byte(`[{"Config": "config", "Layers": ["a", "b"]},
				{"Config": "config", "Layers": ["a", "b"], "RepoTags": ["one", "example.org/two:2"]}]`)})
	}
	store := func(raw []byte) (*bytes.Reader, error) {
		return b.r.storeBlobs(ctx, io.NewSectionReader(bytes.NewReader(raw), 0, int64(len(raw))))
	}
	// imported returns the names and digests of the images in an archive, whose blobs must all be stored.
	imported := func(archive io.Reader) (out []string) {
		blobs := b.r.client.ContentStore()
		index, err := imagearchive.ImportIndex(ctx, blobs, archive)
		b.must(err)
		manifests, err := images.Children(ctx, blobs, index)
		b.must(err)
		for _, m := range manifests {
			complete, _, _, missing, err := images.Check(ctx, blobs, m, platforms.All)
			if err != nil || !complete || len(missing) > 0 {
				t.Errorf("manifest %s lacks the blobs %v: %v", m.Digest, missing, err)
			}
			out = append(out, m.Annotations[images.AnnotationImageName]+"@"+m.Digest.String())
		}
		return out
	}
	var compressed bytes.Buffer
	zip := gzip.NewWriter(&compressed)
	_, err = zip.Write(layer("pulled"))
	b.must(errors.Join(err, zip.Close()))
	b.must(content.WriteBlob(ctx, b.r.client.ContentStore(), "pulled", bytes.NewReader(compressed.Bytes()),
		ocispec.Descriptor{Size: int64(compressed.Len())},
		content.WithLabels(map[string]string{labels.LabelUncompressed: digest.FromBytes(layer("pulled")).String()})))
	oci, err := io.ReadAll(h.layout(h.ref("1"), h.image(formats["oci-gzip"], platforms.DefaultString(), "oci")))
	b.must(err)
	for name, raw := range map[string][]byte{
		"OCI layout":   oci,
		"new layer":    dockerArchive("top", layer("top")),
		"pulled layer": dockerArchive("pulled", layer("pulled")),
	} {
		index, err := store(raw)
		b.must(err)
		if got, want := imported(index), imported(bytes.NewReader(raw)); !slices.Equal(got, want) {
			t.Errorf("%s: the images are %v, but containerd imports %v", name, got, want)
		}
	}
	for name, content := range map[string][]byte{"damaged": layer("other"), "compressed": compressed.Bytes()} {
		if _, err := store(dockerArchive(name, content)); err == nil {
			t.Errorf("a %s layer was stored under the digest of other content", name)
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
