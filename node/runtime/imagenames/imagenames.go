// Package imagenames has the rule for moving a tag in containerd's image store, which shoald and shoal-build share.
// containerd deletes an image with its last name. Containers, and services that are pinned to a digest or may be
// rolled back, still need an image that has lost its tag.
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
		return fmt.Errorf("keep the image that was %s: %w", old.Name, err)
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
