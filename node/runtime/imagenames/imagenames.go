// Package imagenames moves tags in containerd's image store for shoald and shoal-build. containerd deletes an image
// when its last name is removed, so the package keeps an image that loses its tag under its digest. Containers still
// need that image, and so do services that are pinned to the digest or may be rolled back.
package imagenames

import (
	"context"
	"fmt"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
)

// KeepPrevious must run before the store gives a name to next. If another image has that name, it gets a name by its
// digest. The error is the store's if no image has the name.
func KeepPrevious(ctx context.Context, store images.Store, next images.Image) error {
	old, err := store.Get(ctx, next.Name)
	if err != nil || old.Target.Digest == next.Target.Digest {
		return err
	}
	kept := images.Image{Name: ByDigest(old), Target: old.Target, Labels: old.Labels}
	if _, err := store.Create(ctx, kept); err != nil && !errdefs.IsAlreadyExists(err) {
		return fmt.Errorf("keep the image previously tagged %s: %w", old.Name, err)
	}
	return nil
}

// ByDigest returns the image's name by digest, such as docker.io/shop/web@sha256:….
func ByDigest(i images.Image) string { return Repository(i.Name) + "@" + i.Target.Digest.String() }

// Repository returns a name without its tag and digest. It returns an invalid name unchanged.
func Repository(name string) string {
	named, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return name
	}
	return named.Name()
}
