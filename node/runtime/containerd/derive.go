package containerd

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/node/runtime"
)

// parentLabel on a manifest has the id of the image from which it was derived. It is a label of containerd's content,
// so that it stays on this node, as in Docker.
const parentLabel = "shoal.parent"

// Derive makes an image of another one and one more layer. The image gets its name last, once it is unpacked.
func (r *Runtime) Derive(ctx context.Context, d runtime.Derived) (_ runtime.Image, err error) {
	made := images.Image{}
	if d.Name != "" {
		if made.Name, err = runtime.NormalizeTag(d.Name); err != nil {
			return runtime.Image{}, err
		}
	}
	// The lease protects the content from the garbage collector until the name refers to it.
	ctx, release, err := r.withLease(r.scope(ctx))
	if err != nil {
		return runtime.Image{}, fmt.Errorf("create a lease for a new image: %w", err)
	}
	defer release()
	base, err := r.localImage(ctx, d.Base)
	if err != nil {
		return runtime.Image{}, err
	}
	if made.Target, err = r.writeDerived(ctx, base, d); err != nil {
		return runtime.Image{}, err
	}
	parent := content.Info{Digest: made.Target.Digest, Labels: map[string]string{parentLabel: base.id.String()}}
	if _, err := r.client.ContentStore().Update(ctx, parent, "labels."+parentLabel); err != nil {
		return runtime.Image{}, fmt.Errorf("record the parent of the new image: %w", err)
	}
	if made.Name == "" {
		made.Name = untagged + made.Target.Digest.String()
	}
	if base.private { // it has all layers of the base
		made.Labels = map[string]string{privateLabel: "true"}
	}
	if err := r.unpackImage(ctx, made); err != nil {
		return runtime.Image{}, err
	}
	if err := r.setName(ctx, made); err != nil {
		return runtime.Image{}, fmt.Errorf("name the new image %s: %w", made.Name, err)
	}
	return r.Image(ctx, made.Target.Digest.String())
}

// writeDerived stores the layer, the configuration and the manifest of a new image, and describes the manifest.
func (r *Runtime) writeDerived(ctx context.Context, base *image, d runtime.Derived) (ocispec.Descriptor, error) {
	old, err := r.manifest(ctx, base.descriptor)
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	manifestType, layerType := ocispec.MediaTypeImageManifest, ocispec.MediaTypeImageLayerGzip
	if old.Config.MediaType == images.MediaTypeDockerSchema2Config { // registries refuse a mix of both formats
		manifestType, layerType = images.MediaTypeDockerSchema2Manifest, images.MediaTypeDockerSchema2LayerGzip
	}
	layer, diffID, err := r.writeLayer(ctx, layerType, d.Layer)
	if err != nil {
		return ocispec.Descriptor{}, fmt.Errorf("store the new layer: %w", err)
	}
	config := dockerspec.DockerOCIImage{Image: base.config, Config: d.Config}
	config.Created, config.Author = d.Step.Created, d.Step.Author
	config.RootFS.DiffIDs = append(slices.Clone(config.RootFS.DiffIDs), diffID)
	if config.History = slices.Clone(config.History); len(config.History) == 0 {
		config.History = make([]ocispec.History, len(old.Layers)) // readers pair steps with layers by their order
	}
	config.History = append(config.History, d.Step)
	manifest := ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: manifestType, Layers: append(old.Layers, layer),
	}
	if manifest.Config, err = r.writeJSON(ctx, old.Config.MediaType, config); err != nil {
		return ocispec.Descriptor{}, err
	}
	return r.writeJSON(ctx, manifestType, manifest, append(slices.Clone(manifest.Layers), manifest.Config)...)
}

// writeLayer stores a tar stream compressed. diffID is the digest of the stream itself.
func (r *Runtime) writeLayer(ctx context.Context, mediaType string, tar io.Reader) (
	layer ocispec.Descriptor, diffID digest.Digest, err error) {
	store, ref := r.client.ContentStore(), "layer-"+rand.Text()
	w, err := content.OpenWriter(ctx, store, content.WithRef(ref))
	if err != nil {
		return layer, "", err
	}
	defer func() { err = errors.Join(err, w.Close(), r.abort(context.WithoutCancel(ctx), []string{ref})) }()
	plain, packed := digest.Canonical.Digester(), digest.Canonical.Digester()
	buffer := bufio.NewWriterSize(io.MultiWriter(w, packed.Hash()), 1<<20) // each write is a call of containerd
	zip, err := gzip.NewWriterLevel(buffer, gzip.BestSpeed)
	if err != nil {
		return layer, "", err
	}
	_, err = io.Copy(zip, io.TeeReader(tar, plain.Hash()))
	if err = errors.Join(err, zip.Close(), buffer.Flush()); err != nil {
		return layer, "", err
	}
	if err := w.Commit(ctx, 0, packed.Digest()); err != nil && !errdefs.IsAlreadyExists(err) {
		return layer, "", err
	}
	info, err := store.Info(ctx, packed.Digest())
	return ocispec.Descriptor{MediaType: mediaType, Digest: info.Digest, Size: info.Size}, plain.Digest(), err
}

// writeJSON stores a document. The garbage collector keeps its children as long as the document.
func (r *Runtime) writeJSON(ctx context.Context, mediaType string, document any, children ...ocispec.Descriptor) (
	ocispec.Descriptor, error) {
	raw, err := json.Marshal(document)
	if err != nil {
		return ocispec.Descriptor{}, fmt.Errorf("encode %s: %w", mediaType, err)
	}
	d := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(raw), Size: int64(len(raw))}
	labels := map[string]string{}
	for n, child := range children {
		labels[fmt.Sprint("containerd.io/gc.ref.content.", n)] = child.Digest.String()
	}
	err = content.WriteBlob(ctx, r.client.ContentStore(), d.Digest.String(), bytes.NewReader(raw), d,
		content.WithLabels(labels))
	if err != nil {
		return d, fmt.Errorf("store %s: %w", mediaType, err)
	}
	return d, nil
}
