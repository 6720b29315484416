package runtime

import (
	"context"

	"github.com/containerd/platforms"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

type platformKey struct{}

// WithPlatform returns a context with which Pull gets the image for a platform, or fails with NoPlatform. With
// it, Save and Push include only the platform that the node uses, which the caller has compared with the request.
func WithPlatform(ctx context.Context, p ocispec.Platform) context.Context {
	return context.WithValue(ctx, platformKey{}, p)
}

// RequestedPlatform returns the platform of WithPlatform.
func RequestedPlatform(ctx context.Context) (p ocispec.Platform, requested bool) {
	p, requested = ctx.Value(platformKey{}).(ocispec.Platform)
	return p, requested
}

// Satisfies reports whether an image's platform satisfies a requested platform. The architecture must be the same, and
// the variant may be older. Many image configurations omit the variant, so an image without a variant satisfies any.
func Satisfies(image, requested ocispec.Platform) bool {
	have, want := platforms.Normalize(image), platforms.Normalize(requested)
	return have.OS == want.OS && have.Architecture == want.Architecture &&
		(image.Variant == "" || platforms.Only(want).Match(have))
}
