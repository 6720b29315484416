package containerd

import (
	"context"
	"io"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/v2/core/content"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// blobFiles is containerd's content store, but reads blobs from their files. containerd's client opens a gRPC stream
// for every read, which costs several times the CPU time of the read itself. blobFiles never writes to the files.
type blobFiles struct {
	content.Store
	// root is the directory of the content store, or "" if containerd did not report it.
	root string
}

// blobFiles returns the content store for reading large blobs.
func (r *Runtime) blobFiles(ctx context.Context) blobFiles {
	root, _ := r.pluginRoot(ctx, contentPlugin) // without the directory, containerd serves the reads
	return blobFiles{r.client.ContentStore(), root}
}

// ReaderAt implements content.Provider. It reads through containerd if the blob's file is not at the usual path.
func (b blobFiles) ReaderAt(ctx context.Context, d ocispec.Descriptor) (content.ReaderAt, error) {
	// All namespaces share the files. Only containerd knows whether this namespace contains the blob.
	remote, err := b.Store.ReaderAt(ctx, d)
	if err != nil || b.root == "" || d.Digest.Validate() != nil {
		return remote, err
	}
	path := filepath.Join(b.root, ocispec.ImageBlobsDir, d.Digest.Algorithm().String(), d.Digest.Encoded())
	file, err := os.Open(path)
	if err != nil {
		return remote, nil
	}
	size := remote.Size()
	_ = remote.Close() // nothing was read
	return fileSection{io.NewSectionReader(file, 0, size), file}, nil
}

// fileSection is a content.ReaderAt for a part of a file.
type fileSection struct {
	*io.SectionReader
	io.Closer
}
