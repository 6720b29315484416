package containerd

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/platforms"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/node/runtime"
)

// resolveTimeout bounds Resolve and Login. Somebody waits for them.
const resolveTimeout = time.Minute

// Resolve asks the registry of an image for its digest and platforms. In a hurry it fails at once if the registry could
// not be reached a short time ago.
func (r *Runtime) Resolve(ctx context.Context, ref, auth string) (registry.DistributionInspect, error) {
	var out registry.DistributionInspect
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		return out, err
	}
	host := registryOf(name)
	if down, stale := r.registries.isDown(host); down && !stale && runtime.Hurried(ctx) {
		return out, runtime.RegistryDown(runtime.FamiliarRef(name), host)
	}
	resolver, err := r.registries.resolver(name, auth, runtime.Hurried(ctx))
	if err != nil {
		return out, err
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	_, out.Descriptor, err = resolver.Resolve(ctx, name)
	r.registries.note(host, err)
	if err != nil {
		return out, pullError(name, err)
	}
	var manifests []ocispec.Descriptor
	fetcher, err := resolver.Fetcher(ctx, name)
	if err == nil {
		manifests, err = fetchManifests(ctx, fetcher, out.Descriptor)
	}
	if err != nil {
		return out, pullError(name, err)
	}
	for _, m := range manifests {
		if m.Platform != nil && m.Platform.OS != unknownPlatform {
			out.Platforms = append(out.Platforms, *m.Platform)
		}
	}
	return out, nil
}

// unknownPlatform is the platform of manifests that are no images, such as attestations.
const unknownPlatform = "unknown"

type manifestOrIndex struct {
	Manifests []ocispec.Descriptor
	Config    ocispec.Descriptor
}

// fetchManifests returns the entries of an index, or else the target with the platform from its configuration.
func fetchManifests(ctx context.Context, f remotes.Fetcher, target ocispec.Descriptor) ([]ocispec.Descriptor, error) {
	var manifest manifestOrIndex
	if err := fetchJSON(ctx, f, target, &manifest); err != nil {
		return nil, err
	}
	if !images.IsIndexType(target.MediaType) {
		target.Platform = new(ocispec.Platform)
		err := fetchJSON(ctx, f, manifest.Config, target.Platform)
		return []ocispec.Descriptor{target}, err
	}
	return manifest.Manifests, nil
}

// RegistryVolumes returns the volumes that an image in its registry declares. It prefers this node's platform.
func (r *Runtime) RegistryVolumes(ctx context.Context, ref, auth string) ([]string, error) {
	var image ocispec.Image
	err := r.queryRegistry(ref, auth, func(resolver remotes.Resolver, name string) error {
		_, target, err := resolver.Resolve(ctx, name)
		if err != nil {
			return err
		}
		fetcher, err := resolver.Fetcher(ctx, name)
		if err != nil {
			return err
		}
		var manifest manifestOrIndex
		if err = fetchJSON(ctx, fetcher, target, &manifest); err == nil && len(manifest.Manifests) > 0 {
			selected, found := bestMatch(manifest.Manifests, platforms.Default())
			if !found {
				selected = manifest.Manifests[0]
			}
			err = fetchJSON(ctx, fetcher, selected, &manifest)
		}
		if err != nil {
			return err
		}
		return fetchJSON(ctx, fetcher, manifest.Config, &image)
	})
	return slices.Sorted(maps.Keys(image.Config.Volumes)), err
}

// fetchJSON decodes a small blob of a registry into out.
func fetchJSON(ctx context.Context, f remotes.Fetcher, d ocispec.Descriptor, out any) error {
	body, err := f.Fetch(ctx, d)
	if err != nil {
		return fmt.Errorf("fetch %s: %w", d.Digest, err)
	}
	defer body.Close()
	raw, err := io.ReadAll(io.LimitReader(body, docker.MaxManifestSize))
	if err != nil {
		return fmt.Errorf("fetch %s: %w", d.Digest, err)
	}
	if got := digest.FromBytes(raw); got != d.Digest {
		return fmt.Errorf("the registry sent %s instead of %s", got, d.Digest)
	}
	if err := json.Unmarshal(raw, out); err != nil {
		return fmt.Errorf("decode %s: %w", d.Digest, err)
	}
	return nil
}
