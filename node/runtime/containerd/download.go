package containerd

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/moby/moby/api/types/jsonstream"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// progressInterval is the shortest time between two progress lines of a layer, as in Docker.
const progressInterval = 100 * time.Millisecond

// reportingResolver reports how many bytes of each layer have been downloaded.
type reportingResolver struct {
	remotes.Resolver
	progress *pullProgress
}

// Fetcher implements remotes.Resolver.
func (r reportingResolver) Fetcher(ctx context.Context, ref string) (remotes.Fetcher, error) {
	fetcher, err := r.Resolver.Fetcher(ctx, ref)
	if err != nil {
		return nil, err
	}
	return remotes.FetcherFunc(func(ctx context.Context, d ocispec.Descriptor) (io.ReadCloser, error) {
		body, err := fetcher.Fetch(ctx, d)
		if err != nil || !images.IsLayerType(d.MediaType) {
			return body, err
		}
		return &download{ReadCloser: body, progress: r.progress, id: d.Digest.Encoded()[:12], total: d.Size}, nil
	}), nil
}

// download is the body of a layer.
type download struct {
	io.ReadCloser
	progress       *pullProgress
	id             string
	current, total int64
	reported       time.Time
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
	n, err := d.ReadCloser.Read(p)
	d.current += int64(n)
	if n == 0 || d.current < d.total && time.Since(d.reported) < progressInterval {
		return n, err
	}
	d.reported = time.Now()
	d.progress.mu.Lock()
	defer d.progress.mu.Unlock()
	d.progress.send(progressLine{"Downloading", d.id, &jsonstream.Progress{Current: d.current, Total: d.total}})
	if d.current == d.total {
		d.progress.layerLine("Download complete", d.id)
	}
	return n, err
}

// Seek implements io.Seeker. containerd seeks to resume an unfinished download.
func (d *download) Seek(offset int64, whence int) (_ int64, err error) {
	seeker, ok := d.ReadCloser.(io.Seeker)
	if !ok {
		return 0, errors.ErrUnsupported
	}
	d.current, err = seeker.Seek(offset, whence)
	return d.current, err
}
