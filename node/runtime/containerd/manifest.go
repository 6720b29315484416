package containerd

import (
	"context"
	"fmt"
	"slices"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/node/runtime"
)

// localManifest returns the manifest that an image uses on this node: the present manifest that best matches the
// node's platform, or else the first present manifest. An index usually lists more than the node has downloaded.
func (r *Runtime) localManifest(ctx context.Context, target ocispec.Descriptor) (ocispec.Descriptor, error) {
	if !images.IsIndexType(target.MediaType) {
		return target, nil
	}
	store := r.client.ContentStore()
	var present []ocispec.Descriptor
	collect := func(ctx context.Context, d ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		if d.Platform != nil && d.Platform.OS == unknownPlatform {
			return nil, nil
		}
		children, err := images.Children(ctx, store, d)
		if err == nil && images.IsManifestType(d.MediaType) {
			var platform ocispec.Platform
			if platform, err = images.ConfigPlatform(ctx, store, children[0]); err == nil {
				if d.Platform == nil {
					d.Platform = &platform
				}
				present = append(present, d)
			}
			children = nil
		}
		if errdefs.IsNotFound(err) {
			return nil, nil
		}
		return children, err
	}
	if err := images.Walk(ctx, images.HandlerFunc(collect), target); err != nil {
		return target, fmt.Errorf("read the index of image %s: %w", target.Digest, err)
	}
	if len(present) == 0 {
		return target, fmt.Errorf("no platform of image %s is present: %w", target.Digest, errdefs.ErrNotFound)
	}
	if best, found := bestMatch(present, platforms.Default()); found {
		return best, nil
	}
	return present[0], nil
}

// bestMatch returns the manifest whose platform the matcher prefers.
func bestMatch(manifests []ocispec.Descriptor, m platforms.MatchComparer) (best ocispec.Descriptor, found bool) {
	for _, d := range manifests {
		if d.Platform != nil && m.Match(*d.Platform) && (!found || m.Less(*d.Platform, *best.Platform)) {
			best, found = d, true
		}
	}
	return best, found
}

// missingBlobs returns the blobs of a manifest or an index that are not in the content store.
func (r *Runtime) missingBlobs(ctx context.Context, d ocispec.Descriptor) (missing []ocispec.Descriptor, err error) {
	store := r.client.ContentStore()
	check := func(ctx context.Context, d ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		found, err := content.Exists(ctx, store, d)
		if err != nil {
			return nil, err
		}
		if !found {
			missing = append(missing, d)
			return nil, nil
		}
		return images.Children(ctx, store, d)
	}
	if err := images.Walk(ctx, images.HandlerFunc(check), d); err != nil {
		return nil, fmt.Errorf("check the content of image %s: %w", d.Digest, err)
	}
	return missing, nil
}

// completeManifest is localManifest, but fails if a layer is missing.
func (r *Runtime) completeManifest(ctx context.Context, i images.Image) (ocispec.Descriptor, error) {
	manifest, err := r.localManifest(ctx, i.Target)
	if err != nil {
		return manifest, err
	}
	missing, err := r.missingBlobs(ctx, manifest)
	if err == nil && len(missing) > 0 {
		err = runtime.IncompleteImage(runtime.FamiliarRef(i.Name), missing[0].Digest.String())
	}
	return manifest, err
}

// selectsOnly reports whether containerd's exporter, given the matcher, selects exactly this manifest of an index.
func (r *Runtime) selectsOnly(ctx context.Context, m platforms.Matcher, index, manifest ocispec.Descriptor) (
	bool, error) {
	listed, err := images.Children(ctx, r.client.ContentStore(), index)
	if err != nil {
		return false, fmt.Errorf("read the index of image %s: %w", index.Digest, err)
	}
	listed = slices.DeleteFunc(listed, func(d ocispec.Descriptor) bool {
		return d.Platform != nil && !m.Match(*d.Platform)
	})
	return len(listed) == 1 && listed[0].Digest == manifest.Digest, nil
}
