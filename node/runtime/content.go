package runtime

import (
	"context"
	"io"

	"github.com/containerd/errdefs"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/control/api"
)

// Content gives and takes what images consist of: blobs, each named by its digest.
type Content interface {
	// OpenBlob opens a blob of an image that is present: its index, a manifest, its configuration or a layer. image is
	// the digest of the image, Image.Digest. The error is ErrNotFound if the image does not have the blob.
	OpenBlob(ctx context.Context, image, blob string) (Blob, error)
	// Fetch makes an image present under the name ref. Its content comes from the source instead of a registry. An
	// image of which something is missing or wrong never becomes present. If the content of a blob does not match its
	// digest, the error is ErrDataLoss. If ref is Nameless, the image gets no name.
	Fetch(ctx context.Context, ref string, from Source) (Image, error)
	// NeededImages returns the ids of those images, of a list that Images returned, that something still needs.
	NeededImages(ctx context.Context, images []Image) (ids map[string]bool, err error)
	// MarkUsed sets LastUsed of the images with the ids to now. It ignores ids of images that are not present.
	MarkUsed(ctx context.Context, ids []string) error
	// ImageSpace measures the file system that has the images.
	ImageSpace(ctx context.Context) (Space, error)
	// Derive makes an image of one that is present and one more layer. It is private if that one is.
	Derive(ctx context.Context, d Derived) (Image, error)
}

// Space is the room on a file system, in bytes.
type Space struct {
	Free, Size int64
	// Dir is the directory that was measured.
	Dir string
}

// Derived is an image that Derive is to make.
type Derived struct {
	// Base is the image below. Name is "" for an image without a name.
	Base, Name string
	// Layer is a tar stream that is not compressed, as WriteLayer writes it.
	Layer io.Reader
	// Config replaces that of Base.
	Config dockerspec.DockerOCIImageConfig
	// Step is added to the history. The image has its time and author.
	Step ocispec.History
}

// Source is where Fetch gets an image.
type Source struct {
	// Target describes the image's index or manifest.
	Target ocispec.Descriptor
	// Private becomes Image.Private.
	Private bool
	// Open opens the content of a blob. Fetch checks its digest, and may read several blobs at the same time.
	Open func(ctx context.Context, blob ocispec.Descriptor) (io.ReadSeekCloser, error)
}

// Blob is an open blob.
type Blob interface {
	io.ReaderAt
	io.Closer
	Size() int64
}

// HasCredentials reports whether the value of a registry auth header contains credentials. Clients without any send an
// empty object.
func HasCredentials(auth string) bool {
	config, err := authconfig.Decode(auth)
	if err != nil {
		return true
	}
	own := *config
	own.ServerAddress = ""
	return own != registry.AuthConfig{}
}

// NoSuchBlob is the error for a blob that does not belong to an image.
func NoSuchBlob(image, blob string) error {
	return classify(api.NotFound, errdefs.ErrNotFound, "image %s has no blob %s", image, blob)
}

// WrongContent is the error for a blob whose content does not match its digest.
func WrongContent(ref, blob string) error {
	return classify(api.Unavailable, errdefs.ErrDataLoss, "image %s: the data received for %s does not match that "+
		"digest", ref, blob)
}
