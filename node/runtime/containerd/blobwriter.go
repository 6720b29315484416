package containerd

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/content/proxy"
	"github.com/containerd/errdefs"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
)

// writeSize is the size of a write request, and the largest size that containerd's client sends. containerd allocates
// each request twice. With the client's default of 1 MiB, its garbage collector takes a fifth of its CPU time.
const writeSize = 8 << 20

// writeBlob is a faster content.WriteBlob, in which sending, containerd's hashing and the disk's writes overlap.
// containerd still verifies the digest and calls fsync before it commits the blob.
func (r *Runtime) writeBlob(ctx context.Context, ref string, from io.Reader, d ocispec.Descriptor) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends the stream
	store := proxy.NewContentStore(pipelinedClient{contentapi.NewContentClient(r.client.Conn().(*grpc.ClientConn))})
	w, err := content.OpenWriter(ctx, store, content.WithRef(ref), content.WithDescriptor(d))
	if errdefs.IsAlreadyExists(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer w.Close()
	if d.Size <= writeSize {
		return content.Copy(ctx, w, from, d.Size, d.Digest)
	}
	large := largeWriter{Writer: w, ingest: r.openIngest(ctx, ref)}
	if large.ingest != nil {
		defer large.ingest.Close()
	}
	return content.Copy(ctx, large, from, d.Size, d.Digest)
}

// openIngest opens containerd's file for an unfinished blob read-only. It returns nil if the file is not at the usual
// path.
func (r *Runtime) openIngest(ctx context.Context, ref string) *os.File {
	root := r.blobFiles(ctx).root
	if root == "" {
		return nil
	}
	dir := filepath.Join(root, "ingest")
	ingests, _ := os.ReadDir(dir) // the file is optional
	for _, ingest := range ingests {
		key, _ := os.ReadFile(filepath.Join(dir, ingest.Name(), "ref")) // NAMESPACE/NUMBER/REF
		if strings.HasPrefix(string(key), r.cfg.Namespace+"/") && strings.HasSuffix(string(key), "/"+ref) {
			file, _ := os.Open(filepath.Join(dir, ingest.Name(), "data"))
			return file
		}
	}
	return nil
}

// largeWriter writes a blob in requests of writeSize. After each request, it starts the writeback of containerd's file,
// so that the final fsync has little left to write.
type largeWriter struct {
	content.Writer
	ingest *os.File // may be nil
}

// ReadFrom implements io.ReaderFrom, which content.Copy prefers to its own buffer.
func (w largeWriter) ReadFrom(from io.Reader) (total int64, err error) {
	buffer := make([]byte, writeSize)
	for {
		n, err := io.ReadFull(from, buffer)
		if errors.Is(err, io.EOF) {
			return total, nil
		}
		if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
			return total, err
		}
		if _, err := w.Write(buffer[:n]); err != nil {
			return total, err
		}
		total += int64(n)
		if w.ingest != nil {
			_ = unix.SyncFileRange(int(w.ingest.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE) // fsync reports any error
		}
	}
}

// pipelinedClient is a content client whose write streams are pipelinedStreams.
type pipelinedClient struct{ contentapi.ContentClient }

// Write implements contentapi.ContentClient.
func (c pipelinedClient) Write(ctx context.Context, opts ...grpc.CallOption) (contentapi.Content_WriteClient, error) {
	stream, err := c.ContentClient.Write(ctx, opts...)
	if err != nil {
		return nil, err
	}
	return &pipelinedStream{Content_WriteClient: stream}, nil
}

// pipelinedStream lets containerd's client send one write while containerd processes the previous write. The client
// calls Recv after each Send. The error of a write is returned for the next request, at the latest for the commit.
type pipelinedStream struct {
	contentapi.Content_WriteClient
	last *contentapi.WriteContentRequest
	// pending is the number of requests whose response was not received, at most two.
	pending int
}

// Send implements contentapi.Content_WriteClient.
func (s *pipelinedStream) Send(request *contentapi.WriteContentRequest) error {
	err := s.Content_WriteClient.Send(request)
	if errors.Is(err, io.EOF) { // containerd has ended the stream, and only Recv returns the reason
		for err = nil; err == nil; {
			_, err = s.Content_WriteClient.Recv()
		}
	}
	s.last = request
	s.pending++
	return err
}

// Recv implements contentapi.Content_WriteClient. After a write, it returns the expected response without waiting.
func (s *pipelinedStream) Recv() (*contentapi.WriteContentResponse, error) {
	for ; s.pending > 1; s.pending-- {
		if _, err := s.Content_WriteClient.Recv(); err != nil {
			return nil, err
		}
	}
	if s.last.Action == contentapi.WriteAction_WRITE {
		return &contentapi.WriteContentResponse{Offset: s.last.Offset + int64(len(s.last.Data))}, nil
	}
	s.pending--
	return s.Content_WriteClient.Recv()
}
