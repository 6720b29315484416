//go:build lab

package containerd

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/node/runtime"
)

// format is the set of media types of an image.
type format struct{ index, manifest, config, layer string }

var formats = map[string]format{
	"oci-gzip": {ocispec.MediaTypeImageIndex, ocispec.MediaTypeImageManifest, ocispec.MediaTypeImageConfig,
		ocispec.MediaTypeImageLayerGzip},
	"oci-zstd": {ocispec.MediaTypeImageIndex, ocispec.MediaTypeImageManifest, ocispec.MediaTypeImageConfig,
		ocispec.MediaTypeImageLayerZstd},
	"oci-tar": {ocispec.MediaTypeImageIndex, ocispec.MediaTypeImageManifest, ocispec.MediaTypeImageConfig,
		ocispec.MediaTypeImageLayer},
	"docker": {images.MediaTypeDockerSchema2ManifestList, images.MediaTypeDockerSchema2Manifest,
		images.MediaTypeDockerSchema2Config, images.MediaTypeDockerSchema2LayerGzip},
}

// hubPlatforms are in an order in which the first match is not the best match on amd64 or arm64.
var hubPlatforms = []string{"linux/386", "linux/arm/v7", "linux/amd64", "linux/arm64/v8", "linux/s390x"}

// hub is an in-memory registry. Like a real registry, it rejects a manifest that refers to missing content.
type hub struct {
	t    *testing.T
	host string

	mu    sync.Mutex
	blobs map[digest.Digest][]byte
	// manifests are indexed by tag and by digest.
	manifests map[string]ocispec.Descriptor
	// beforeBlob, if set, may serve a blob itself, and then returns true.
	beforeBlob func(w http.ResponseWriter, r *http.Request, blob []byte) bool
}

func newHub(t *testing.T) *hub {
	h := &hub{t: t, blobs: map[digest.Digest][]byte{}, manifests: map[string]ocispec.Descriptor{}}
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	h.host = strings.TrimPrefix(server.URL, "http://")
	return h
}

func (h *hub) ref(tag string) string { return h.host + "/library/app:" + tag }

func (h *hub) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *hub) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodPost {
		w.Header().Set("Location", "/v2/library/app/blobs/uploads/1")
		w.WriteHeader(http.StatusAccepted)
		return
	}
	if r.Method == http.MethodPut {
		h.receive(w, r)
		return
	}
	h.mu.Lock()
	d := ocispec.Descriptor{Digest: digest.Digest(path.Base(r.URL.Path)), MediaType: "application/octet-stream"}
	if strings.Contains(r.URL.Path, "/manifests/") {
		d = h.manifests[path.Base(r.URL.Path)]
	}
	raw, found := h.blobs[d.Digest]
	before := h.beforeBlob
	h.mu.Unlock()
	if !found {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", d.MediaType)
	w.Header().Set("Docker-Content-Digest", d.Digest.String())
	if before == nil || !before(w, r, raw) {
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(raw))
	}
}

func (h *hub) receive(w http.ResponseWriter, r *http.Request) {
	raw, err := io.ReadAll(r.Body)
	isManifest := strings.Contains(r.URL.Path, "/manifests/")
	if err != nil || isManifest && !h.hasChildren(raw) {
		http.Error(w, "MANIFEST_BLOB_UNKNOWN", http.StatusBadRequest)
		return
	}
	d := h.put(r.Header.Get("Content-Type"), raw)
	if isManifest {
		h.tag(path.Base(r.URL.Path), d)
	}
	w.Header().Set("Docker-Content-Digest", d.Digest.String())
	w.WriteHeader(http.StatusCreated)
}

func (h *hub) hasChildren(raw []byte) bool {
	var m struct {
		Manifests, Layers []ocispec.Descriptor
		Config            *ocispec.Descriptor
	}
	if json.Unmarshal(raw, &m) != nil {
		return false
	}
	if m.Config != nil {
		m.Layers = append(m.Layers, *m.Config)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, child := range append(m.Manifests, m.Layers...) {
		if h.blobs[child.Digest] == nil {
			return false
		}
	}
	return true
}

func (h *hub) put(mediaType string, raw []byte) ocispec.Descriptor {
	h.mu.Lock()
	defer h.mu.Unlock()
	d := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(raw), Size: int64(len(raw))}
	h.blobs[d.Digest] = raw
	if images.IsManifestType(mediaType) || images.IsIndexType(mediaType) {
		h.manifests[d.Digest.String()] = d
	}
	return d
}

func (h *hub) putJSON(mediaType string, document any) ocispec.Descriptor {
	raw, err := json.Marshal(document)
	h.must(err)
	return h.put(mediaType, raw)
}

func (h *hub) tag(tag string, d ocispec.Descriptor) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.manifests[tag] = d
	return h.ref(tag)
}

func (h *hub) tar(files map[string][]byte) []byte {
	var raw bytes.Buffer
	w := tar.NewWriter(&raw)
	for name, data := range files {
		h.must(w.WriteHeader(&tar.Header{Name: name, Size: int64(len(data)), Mode: 0o644}))
		_, err := w.Write(data)
		h.must(err)
	}
	h.must(w.Close())
	return raw.Bytes()
}

// image stores an image with one layer per text. Each layer writes its text to /etc/layer.
func (h *hub) image(f format, platform string, texts ...string) ocispec.Descriptor {
	config := ocispec.Image{Platform: platforms.MustParse(platform), RootFS: ocispec.RootFS{Type: "layers"}}
	manifest := ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: f.manifest}
	for _, text := range texts {
		plain := h.tar(map[string][]byte{"etc/layer": []byte(text)})
		method := compression.Uncompressed
		if strings.HasSuffix(f.layer, "gzip") {
			method = compression.Gzip
		} else if strings.HasSuffix(f.layer, "zstd") {
			method = compression.Zstd
		}
		var packed bytes.Buffer
		w, err := compression.CompressStream(&packed, method)
		h.must(err)
		_, err = w.Write(plain)
		h.must(err)
		h.must(w.Close())
		config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, digest.FromBytes(plain))
		manifest.Layers = append(manifest.Layers, h.put(f.layer, packed.Bytes()))
	}
	manifest.Config = h.putJSON(f.config, config)
	d := h.putJSON(f.manifest, manifest)
	d.Platform = &config.Platform
	return d
}

// index stores a multi-platform image whose /etc/layer contains the architecture. As on Docker Hub, each manifest of
// an OCI index has an attestation manifest.
func (h *hub) index(f format, base string, list ...string) ocispec.Descriptor {
	index := ocispec.Index{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: f.index}
	for _, platform := range list {
		image := h.image(f, platform, base, platforms.MustParse(platform).Architecture)
		if f.index == ocispec.MediaTypeImageIndex {
			index.Manifests = append(index.Manifests, h.attestation(image))
		}
		index.Manifests = append(index.Manifests, image)
	}
	return h.putJSON(f.index, index)
}

func (h *hub) attestation(of ocispec.Descriptor) ocispec.Descriptor {
	unknown := ocispec.Platform{OS: "unknown", Architecture: "unknown"}
	statement := h.putJSON("application/vnd.in-toto+json", map[string]any{"subject": of.Digest})
	d := h.putJSON(ocispec.MediaTypeImageManifest, ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest,
		Layers: []ocispec.Descriptor{statement},
		Config: h.putJSON(ocispec.MediaTypeImageConfig, ocispec.Image{
			Platform: unknown, RootFS: ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{statement.Digest}},
		}),
	})
	d.Platform, d.Annotations = &unknown, map[string]string{
		"vnd.docker.reference.type": "attestation-manifest", "vnd.docker.reference.digest": of.Digest.String(),
	}
	return d
}

// layout returns an OCI archive that contains all blobs of the registry, except those in without.
func (h *hub) layout(name string, target ocispec.Descriptor, without ...digest.Digest) io.Reader {
	target.Annotations = map[string]string{images.AnnotationImageName: name}
	index, err := json.Marshal(
		ocispec.Index{Versioned: specs.Versioned{SchemaVersion: 2}, Manifests: []ocispec.Descriptor{target}})
	h.must(err)
	files := map[string][]byte{"oci-layout": []byte(`{"imageLayoutVersion":"1.0.0"}`), "index.json": index}
	h.mu.Lock()
	defer h.mu.Unlock()
	for d, raw := range h.blobs {
		files["blobs/sha256/"+d.Encoded()] = raw
	}
	for _, d := range without {
		delete(files, "blobs/sha256/"+d.Encoded())
	}
	return bytes.NewReader(h.tar(files))
}

// expectLayer checks /etc/layer of an image.
func (b *bench) expectLayer(ref, want string) {
	b.Helper()
	dir := b.TempDir()
	b.must(b.r.CopyFromImage(b.ctx(), ref, "/etc", dir))
	if got, err := os.ReadFile(filepath.Join(dir, "layer")); err != nil || string(got) != want {
		b.Errorf("%s contains %q, want %q: %v", ref, got, want, err)
	}
}

// roundTrip checks that an image survives a push and a pull, and a save and a load.
func (b *bench) roundTrip(ref, want string) {
	b.Helper()
	b.expectLayer(ref, want)
	before, err := b.r.Image(b.ctx(), ref)
	b.must(err)
	var saved bytes.Buffer
	if err := b.r.Save(b.ctx(), []string{ref}, &saved); err != nil {
		b.Errorf("save: %v", err)
	}
	pushed := newHub(b.T).ref("pushed")
	b.must(b.r.Tag(b.ctx(), ref, pushed))
	if err := b.r.Push(b.ctx(), pushed, "", io.Discard); err != nil {
		b.Errorf("push: %v", err)
	}
	b.must(b.r.RemoveImage(b.ctx(), before.ID))
	_, err = b.r.Load(b.ctx(), &saved)
	b.must(err)
	b.expectLayer(ref, want)
	if after, err := b.r.Image(b.ctx(), ref); err != nil || after.ID != before.ID || after.Digest != before.Digest {
		b.Errorf("loaded %s with digest %s, want %s with %s: %v", after.ID, after.Digest, before.ID, before.Digest, err)
	}
	b.must(b.r.RemoveImage(b.ctx(), before.ID))
	if before.Platform.Architecture == native.Architecture {
		_, err = b.r.Pull(b.ctx(), pushed, "", io.Discard)
		b.must(err)
		b.expectLayer(pushed, want)
		b.must(b.r.RemoveImage(b.ctx(), before.ID))
	}
}

var native = platforms.DefaultSpec()

// sub runs a subtest on the same containerd.
func (b *bench) sub(name string, test func(b *bench, h *hub)) {
	b.Run(name, func(t *testing.T) { test(&bench{T: t, d: b.d, r: b.r}, newHub(t)) })
}

func TestImageShapes(t *testing.T) {
	b := newBench(t)
	for name, f := range formats {
		b.sub("pulled "+name, func(b *bench, h *hub) {
			ref := h.tag("1", h.index(f, name, hubPlatforms...))
			_, err := b.r.Pull(b.ctx(), ref, "", io.Discard)
			b.must(err)
			b.roundTrip(ref, native.Architecture)
		})
	}
	b.sub("archive with all platforms", func(b *bench, h *hub) {
		index := h.index(formats["oci-gzip"], "all", hubPlatforms...)
		target := newHub(b.T)
		ref := target.ref("all")
		_, err := b.r.Load(b.ctx(), h.layout(ref, index))
		b.must(err)
		b.must(b.r.Push(runtime.WithPlatform(b.ctx(), native), ref, "", io.Discard))
		if images.IsIndexType(target.manifests["all"].MediaType) {
			b.Error("a push of one platform sent the index")
		}
		var one, all bytes.Buffer
		b.must(b.r.Save(runtime.WithPlatform(b.ctx(), native), []string{ref}, &one))
		b.must(b.r.Save(b.ctx(), []string{ref}, &all))
		if one.Len() >= all.Len() {
			b.Errorf("the archive of one platform has %d bytes, and that of all %d", one.Len(), all.Len())
		}
		// The push below sends the index only if the archive contained every platform.
		loaded, err := b.r.Image(b.ctx(), ref)
		b.must(err)
		b.must(b.r.RemoveImage(b.ctx(), loaded.ID))
		_, err = b.r.Load(b.ctx(), &all)
		b.must(err)
		b.must(b.r.Push(b.ctx(), ref, "", io.Discard))
		if got := target.manifests["all"].Digest; got != index.Digest {
			b.Errorf("pushed %s, want the index %s", got, index.Digest)
		}
		b.roundTrip(ref, native.Architecture)
	})
	b.sub("archive of another platform", func(b *bench, h *hub) {
		_, err := b.r.Load(b.ctx(), h.layout(h.ref("1"), h.index(formats["oci-gzip"], "other", "linux/s390x")))
		b.must(err)
		b.roundTrip(h.ref("1"), "s390x")
	})
	b.sub("archive without a layer", func(b *bench, h *hub) {
		image := h.image(formats["oci-tar"], platforms.DefaultString(), "lost")
		layer := digest.FromBytes(h.tar(map[string][]byte{"etc/layer": []byte("lost")}))
		if _, err := b.r.Load(b.ctx(), h.layout(h.ref("1"), image, layer)); err == nil {
			b.Error("the archive was loaded")
		}
		if _, err := b.r.Image(b.ctx(), h.ref("1")); err == nil {
			b.Error("the incomplete image kept its name")
		}
	})
}
