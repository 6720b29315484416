package containerd

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/labels"
	"github.com/moby/go-archive/compression"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/node/runtime"
)

// storeBlobs stores the blobs of an archive under the digests that the archive states, and returns an OCI archive that
// contains only the index. containerd verifies the digests, and does not read the blobs that it already has. Its
// importer would send every file, and hash each file once more in this process. ctx must have a lease.
func (r *Runtime) storeBlobs(ctx context.Context, archive *io.SectionReader) (*bytes.Reader, error) {
	files, err := indexArchive(archive)
	if err != nil {
		return nil, err
	}
	storeAll := r.storeDockerImages
	if files[ocispec.ImageLayoutFile] != nil {
		storeAll = r.storeOCILayout
	}
	index, err := storeAll(ctx, files)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for name, document := range map[string]any{
		ocispec.ImageLayoutFile: ocispec.ImageLayout{Version: ocispec.ImageLayoutVersion},
		ocispec.ImageIndexFile:  index,
	} {
		raw, err := json.Marshal(document)
		if err != nil {
			return nil, err
		}
		if err := w.WriteHeader(&tar.Header{Name: name, Size: int64(len(raw))}); err != nil {
			return nil, err
		}
		if _, err := w.Write(raw); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return bytes.NewReader(out.Bytes()), nil
}

// storeOCILayout stores the files blobs/ALGORITHM/HEX, and returns the archive's index.
func (r *Runtime) storeOCILayout(ctx context.Context, files archiveFiles) (index ocispec.Index, err error) {
	var layout ocispec.ImageLayout
	err = errors.Join(files.decode(ocispec.ImageLayoutFile, &layout), files.decode(ocispec.ImageIndexFile, &index))
	if err != nil {
		return index, err
	}
	if layout.Version != ocispec.ImageLayoutVersion {
		return index, fmt.Errorf("the OCI layout has the unknown version %q", layout.Version)
	}
	for name, file := range files {
		dir := path.Dir(name)
		if path.Dir(dir) != ocispec.ImageBlobsDir || file == nil {
			continue
		}
		d := digest.NewDigestFromEncoded(digest.Algorithm(path.Base(dir)), path.Base(name))
		if err := r.storeFile(ctx, d, file); err != nil {
			return index, err
		}
	}
	return index, nil
}

// storeDockerImages stores the images of an archive from Docker 24 or earlier, and returns an index for them. The
// manifests equal those that containerd's importer creates, so an image has the same digest on either path.
func (r *Runtime) storeDockerImages(ctx context.Context, files archiveFiles) (index ocispec.Index, err error) {
	var entries []archiveImage
	if err := files.decode("manifest.json", &entries); err != nil {
		return index, err
	}
	index.SchemaVersion = 2
	for _, entry := range entries {
		manifest, err := r.storeDockerImage(ctx, files, entry)
		if err != nil {
			return index, err
		}
		if len(entry.RepoTags) == 0 {
			index.Manifests = append(index.Manifests, manifest)
		}
		for _, tag := range entry.RepoTags {
			name, err := runtime.NormalizeRef(tag)
			if err != nil {
				return index, err
			}
			manifest.Annotations = map[string]string{images.AnnotationImageName: name}
			index.Manifests = append(index.Manifests, manifest)
		}
	}
	return index, nil
}

func (r *Runtime) storeDockerImage(ctx context.Context, files archiveFiles, entry archiveImage) (
	ocispec.Descriptor, error) {
	layers, blobs, err := files.layers(entry.Config, entry.Layers)
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	manifest := ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2},
		MediaType: images.MediaTypeDockerSchema2Manifest}
	for _, layer := range layers {
		stored, err := r.storeLayer(ctx, layer.Diff.Digest, blobs[layer.Diff.Digest])
		if err != nil {
			return ocispec.Descriptor{}, err
		}
		manifest.Layers = append(manifest.Layers, stored)
	}
	config := files[entry.Config]
	id, err := digest.FromReader(io.NewSectionReader(config, 0, config.Size()))
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	if err := r.storeFile(ctx, id, config); err != nil {
		return ocispec.Descriptor{}, err
	}
	manifest.Config = ocispec.Descriptor{MediaType: images.MediaTypeDockerSchema2Config, Digest: id,
		Size: config.Size()}
	return r.writeJSON(ctx, manifest.MediaType, manifest)
}

// storeLayer stores an uncompressed layer, unless the node has pulled the same layer in compressed form.
func (r *Runtime) storeLayer(ctx context.Context, diffID digest.Digest, file *io.SectionReader) (
	ocispec.Descriptor, error) {
	var head [10]byte
	n, _ := file.ReadAt(head[:], 0) // storeFile reports a file that cannot be read
	if compression.Detect(head[:n]) != compression.None {
		return ocispec.Descriptor{}, errors.New("manifest.json does not state the digest of a compressed layer")
	}
	store := r.client.ContentStore()
	layer := ocispec.Descriptor{MediaType: images.MediaTypeDockerSchema2Layer, Digest: diffID}
	err := store.Walk(ctx, func(blob content.Info) error {
		if blob.Digest != diffID {
			layer = ocispec.Descriptor{MediaType: images.MediaTypeDockerSchema2LayerGzip, Digest: blob.Digest}
		}
		return nil
	}, fmt.Sprintf("labels.%q==%q", labels.LabelUncompressed, diffID))
	if err == nil && layer.Digest == diffID {
		err = r.storeFile(ctx, diffID, file)
	}
	if err != nil {
		return layer, err
	}
	stored, err := store.Info(ctx, layer.Digest) // the file's size is not verified if the blob existed
	layer.Size = stored.Size
	return layer, err
}

func (r *Runtime) storeFile(ctx context.Context, d digest.Digest, file *io.SectionReader) error {
	if err := d.Validate(); err != nil {
		return fmt.Errorf("store blob %q: %w", d, err)
	}
	// The reference differs from that of a pull, which would otherwise resume a damaged blob.
	err := r.writeBlob(ctx, "load-"+d.String(),
		io.NewSectionReader(file, 0, file.Size()), ocispec.Descriptor{Digest: d, Size: file.Size()})
	if err != nil {
		return fmt.Errorf("store blob %s: %w", d, err)
	}
	return nil
}
