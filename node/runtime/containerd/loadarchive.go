package containerd

import (
	"archive/tar"
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/diff/apply"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/rootfs"
	"github.com/moby/go-archive/compression"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/internal/durable"
)

const (
	// maxArchiveFiles and maxArchiveJSON bound the archives whose layers unpackArchive unpacks.
	maxArchiveFiles = 10_000
	maxArchiveJSON  = 4 << 20
)

// receiveArchive decompresses an image archive into a temporary file. The order of the layers is at the end of an
// archive, so no layer can be unpacked before the whole archive has arrived.
func (r *Runtime) receiveArchive(ctx context.Context, stream io.Reader) (*os.File, int64, error) {
	plain, err := compression.DecompressStream(stream)
	if err != nil {
		return nil, 0, err
	}
	defer plain.Close()
	dir, err := r.imageDir(ctx) // the state directory may be on a smaller file system
	if err != nil {
		return nil, 0, err
	}
	file, err := durable.Scratch(dir)
	if err != nil {
		return nil, 0, err
	}
	if err := copyTar(file, plain); err != nil {
		return nil, 0, errors.Join(err, file.Close())
	}
	size, err := file.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil, 0, errors.Join(err, file.Close())
	}
	return file, size, nil
}

// copyTar copies a tar archive up to its end marker. It stops at the first invalid header, so that other input, such as
// a disk image, does not fill the disk before it is rejected.
func copyTar(to io.Writer, from io.Reader) error {
	const bufferSize = 1 << 20 // the tar reader skips files in pieces of 8 KiB
	buffered := bufio.NewWriterSize(to, bufferSize)
	entries := tar.NewReader(io.TeeReader(bufio.NewReaderSize(from, bufferSize), buffered))
	for {
		_, err := entries.Next()
		if errors.Is(err, io.EOF) {
			return buffered.Flush()
		}
		if errors.Is(err, tar.ErrHeader) || errors.Is(err, io.ErrUnexpectedEOF) {
			return fmt.Errorf("the input is incomplete, or is not an archive from docker save: %w", err)
		}
		if err != nil {
			return err
		}
	}
}

// unpackArchive creates the snapshots of the images that the archive's manifest.json lists. It does not use the content
// store, so it can run while containerd stores the same layers. A snapshot is named after the digests of its content,
// and is committed only if these match. ctx must have a lease.
func (r *Runtime) unpackArchive(ctx context.Context, archive *io.SectionReader) error {
	files, err := indexArchive(archive)
	if err != nil {
		return err
	}
	var manifests []archiveImage
	if err := files.decode("manifest.json", &manifests); err != nil {
		return err
	}
	snapshotter := r.client.SnapshotService(r.snapshotter)
	for _, manifest := range manifests {
		layers, blobs, err := files.layers(manifest.Config, manifest.Layers)
		if err != nil {
			return err
		}
		if _, err := rootfs.ApplyLayers(ctx, layers, snapshotter, apply.NewFileSystemApplier(blobs)); err != nil {
			return err
		}
	}
	return nil
}

// archiveImage is an entry of manifest.json. Config and Layers are paths in the archive.
type archiveImage struct {
	Config   string
	RepoTags []string
	Layers   []string
}

// archiveFiles contains the files of a tar archive by path.
type archiveFiles map[string]*io.SectionReader

func indexArchive(archive *io.SectionReader) (archiveFiles, error) {
	files, links, reader := archiveFiles{}, map[string]string{}, tar.NewReader(archive)
	for range maxArchiveFiles {
		header, err := reader.Next()
		if errors.Is(err, io.EOF) {
			for name, target := range links { // docker save writes a repeated layer as a link
				files[name] = files[target]
			}
			return files, nil
		}
		if err != nil {
			return nil, err
		}
		switch name := path.Clean(header.Name); header.Typeflag {
		case tar.TypeSymlink:
			links[name] = path.Join(path.Dir(name), header.Linkname)
		case tar.TypeReg:
			offset, _ := archive.Seek(0, io.SeekCurrent) // it fails only for a negative offset
			files[name] = io.NewSectionReader(archive, offset, header.Size)
		}
	}
	return nil, fmt.Errorf("the archive has more than %d entries", maxArchiveFiles)
}

func (f archiveFiles) decode(name string, document any) error {
	if f[name] == nil {
		return fmt.Errorf("the archive does not contain %s", name)
	}
	return json.NewDecoder(io.NewSectionReader(f[name], 0, maxArchiveJSON)).Decode(document)
}

// layers returns the layers of one image and their content.
func (f archiveFiles) layers(configPath string, paths []string) ([]rootfs.Layer, layerFiles, error) {
	var config ocispec.Image
	if err := f.decode(configPath, &config); err != nil {
		return nil, nil, err
	}
	if len(paths) == 0 || len(paths) != len(config.RootFS.DiffIDs) {
		return nil, nil, fmt.Errorf("%s lists %d layers, and manifest.json lists %d",
			configPath, len(config.RootFS.DiffIDs), len(paths))
	}
	var layers []rootfs.Layer
	blobs := layerFiles{}
	for i, diffID := range config.RootFS.DiffIDs {
		if blobs[diffID] = f[paths[i]]; blobs[diffID] == nil {
			return nil, nil, fmt.Errorf("the archive does not contain %s", paths[i])
		}
		// For this media type, the applier detects the compression.
		layer := ocispec.Descriptor{MediaType: images.MediaTypeDockerSchema2Layer, Digest: diffID}
		layers = append(layers, rootfs.Layer{Diff: layer, Blob: layer})
	}
	return layers, blobs, nil
}

// layerFiles contains layers, compressed or not, by the digests of their uncompressed content.
type layerFiles map[digest.Digest]*io.SectionReader

// ReaderAt implements content.Provider.
func (l layerFiles) ReaderAt(_ context.Context, d ocispec.Descriptor) (content.ReaderAt, error) {
	return fileSection{l[d.Digest], io.NopCloser(nil)}, nil
}
