package containerd

import (
	"context"
	"errors"
	"fmt"
	"hash"
	"io"
	"sync"

	ctrd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/node/runtime"
)

// blobsAtOnce is how many blobs of one image Fetch reads at the same time.
const blobsAtOnce = 3

// OpenBlob opens a blob of an image that is present.
func (r *Runtime) OpenBlob(ctx context.Context, image, blob string) (runtime.Blob, error) {
	ctx = r.scope(ctx)
	blobs, err := r.blobs(ctx, digest.Digest(image))
	if err != nil {
		return nil, err
	}
	d, has := blobs[digest.Digest(blob)]
	if !has {
		return nil, runtime.NoSuchBlob(image, blob)
	}
	open, err := r.blobFiles(ctx).ReaderAt(ctx, d)
	if errdefs.IsNotFound(err) {
		return nil, runtime.NoSuchBlob(image, blob)
	}
	if err != nil {
		return nil, fmt.Errorf("open %s of image %s: %w", blob, image, err)
	}
	return open, nil
}

// blobs returns the blobs of an image. Of an image for several platforms, those of the others may be missing.
func (r *Runtime) blobs(ctx context.Context, target digest.Digest) (map[digest.Digest]ocispec.Descriptor, error) {
	if known := r.images.blobsOf(target); known != nil {
		return known, nil
	}
	named, err := r.client.ImageService().List(ctx, "target.digest=="+target.String())
	if err != nil {
		return nil, fmt.Errorf("find image %s: %w", target, err)
	}
	if len(named) == 0 {
		return nil, runtime.NoSuchImage(target.String())
	}
	store, blobs := r.client.ContentStore(), map[digest.Digest]ocispec.Descriptor{}
	err = images.Walk(ctx, images.HandlerFunc(
		func(ctx context.Context, d ocispec.Descriptor) ([]ocispec.Descriptor, error) {
			children, err := images.Children(ctx, store, d)
			if errdefs.IsNotFound(err) {
				return nil, images.ErrSkipDesc
			}
			blobs[d.Digest] = d
			return children, err
		}), named[0].Target)
	if err != nil {
		return nil, fmt.Errorf("list the content of image %s: %w", target, err)
	}
	r.images.putBlobs(target, blobs)
	return blobs, nil
}

// Fetch makes an image present whose content does not come from a registry.
func (r *Runtime) Fetch(ctx context.Context, ref string, from runtime.Source) (runtime.Image, error) {
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		return runtime.Image{}, err
	}
	ctx, release, err := r.withLease(r.scope(ctx))
	if err != nil {
		return runtime.Image{}, fmt.Errorf("create a lease for image %s: %w", ref, err)
	}
	defer release()
	s := &source{Source: from, name: name}
	if runtime.Nameless(name) {
		s.name = untagged + from.Target.Digest.String()
	}
	fetched, err := r.client.Pull(ctx, name, ctrd.WithResolver(s), ctrd.WithPullUnpack,
		ctrd.WithPullSnapshotter(r.snapshotter), limitDownloads(blobsAtOnce),
		mark(from.Private, runtime.Pinned(ref)))
	if err != nil {
		return runtime.Image{}, errors.Join(s.failure(err), r.abort(context.WithoutCancel(ctx), s.unchecked))
	}
	// The image can run without these layers, and a node that pulled it with an earlier release may not have them.
	if err := r.fetchUnpackedLayers(ctx, s); err != nil {
		r.log.Warn("failed to fetch a layer that is needed to save or push the image", "image", name, "error", err)
	}
	r.images.forget(fetched.Target().Digest)
	found, err := r.withFacts(ctx, fetched.Metadata())
	if err != nil {
		return runtime.Image{}, err
	}
	return found.public(), nil
}

// fetchUnpackedLayers fetches the layers that a pull skipped because they were already unpacked from other blobs.
func (r *Runtime) fetchUnpackedLayers(ctx context.Context, s *source) error {
	manifest, err := r.localManifest(ctx, s.Target)
	if err != nil {
		return err
	}
	missing, err := r.missingBlobs(ctx, manifest)
	if err != nil {
		return err
	}
	for _, layer := range missing {
		if err := remotes.Fetch(ctx, r.client.ContentStore(), s, layer); err != nil && !errdefs.IsAlreadyExists(err) {
			return errors.Join(err, r.abort(context.WithoutCancel(ctx), []string{remotes.MakeRefKey(ctx, layer)}))
		}
	}
	return nil
}

// abort deletes unfinished blobs, so that the next transfer of them begins anew.
func (r *Runtime) abort(ctx context.Context, refs []string) error {
	for _, ref := range refs {
		if err := r.client.ContentStore().Abort(ctx, ref); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("delete the unfinished blob %s: %w", ref, err)
		}
	}
	return nil
}

// The labels of an image's names in containerd. They become Image.Private and Image.Pulled.
const (
	privateLabel = "shoal.private"
	pulledLabel  = "shoal.pulled"
)

// mark returns the option that labels the new image, and removes the labels of an earlier one with the same name.
func mark(private, pulled bool) ctrd.RemoteOpt {
	return func(_ *ctrd.Client, c *ctrd.RemoteContext) error {
		c.Labels = map[string]string{}
		if private {
			c.Labels[privateLabel] = "true"
		}
		if pulled {
			c.Labels[pulledLabel] = "true"
		}
		return nil
	}
}

// source lets containerd's client pull an image from a runtime.Source instead of a registry.
type source struct {
	runtime.Source
	name string

	mu sync.Mutex
	// unchecked lists the unfinished blobs that may be wrong, by their names in the content store. wrong is the first
	// that certainly is.
	unchecked []string
	wrong     digest.Digest
}

// Resolve implements remotes.Resolver.
func (s *source) Resolve(context.Context, string) (string, ocispec.Descriptor, error) {
	return s.name, s.Target, nil
}

// Fetcher implements remotes.Resolver.
func (s *source) Fetcher(context.Context, string) (remotes.Fetcher, error) { return s, nil }

// Pusher implements remotes.Resolver.
func (s *source) Pusher(context.Context, string) (remotes.Pusher, error) {
	return nil, errdefs.ErrNotImplemented
}

// Fetch implements remotes.Fetcher.
func (s *source) Fetch(ctx context.Context, blob ocispec.Descriptor) (io.ReadCloser, error) {
	if err := blob.Digest.Validate(); err != nil {
		return nil, fmt.Errorf("invalid digest %q: %w", blob.Digest, err)
	}
	body, err := s.Open(ctx, blob)
	if err != nil {
		return nil, err
	}
	return &checkedReader{ReadSeekCloser: body, s: s, blob: blob, ref: remotes.MakeRefKey(ctx, blob),
		hash: blob.Digest.Algorithm().Hash()}, nil
}

func (s *source) failure(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.wrong != "" {
		return runtime.WrongContent(runtime.FamiliarRef(s.name), s.wrong.String())
	}
	return fmt.Errorf("fetch image %s: %w", runtime.FamiliarRef(s.name), err)
}

// suspect notes a blob whose unfinished content must not be used again.
func (s *source) suspect(ref string, wrong digest.Digest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unchecked = append(s.unchecked, ref)
	if s.wrong == "" {
		s.wrong = wrong
	}
}

// checkedReader returns an error instead of the end of a blob whose digest is wrong. containerd checks the digest as
// well, but keeps the wrong content and would try to use it again.
type checkedReader struct {
	io.ReadSeekCloser
	s    *source
	blob ocispec.Descriptor
	ref  string
	hash hash.Hash // nil after a seek
}

// Read implements io.Reader.
func (c *checkedReader) Read(p []byte) (int, error) {
	n, err := c.ReadSeekCloser.Read(p)
	if c.hash == nil {
		return n, err
	}
	c.hash.Write(p[:n])
	if errors.Is(err, io.EOF) && digest.NewDigest(c.blob.Digest.Algorithm(), c.hash) != c.blob.Digest {
		c.s.suspect(c.ref, c.blob.Digest)
		return n, runtime.WrongContent(runtime.FamiliarRef(c.s.name), c.blob.Digest.String())
	}
	return n, err
}

// Seek implements io.Seeker. containerd seeks to go on with an unfinished blob.
func (c *checkedReader) Seek(offset int64, whence int) (int64, error) {
	c.hash = nil
	c.s.suspect(c.ref, "")
	return c.ReadSeekCloser.Seek(offset, whence)
}
