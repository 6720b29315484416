package fake

import (
	"context"
	"net"
	"os"
	"strings"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	godigest "github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/node/runtime"
)

// manifestSize is the size of every manifest in the fake's registries, in bytes.
const manifestSize = 500

// Resolve returns the digest of an image that Config.Registry lists.
func (f *Runtime) Resolve(ctx context.Context, ref, auth string) (registry.DistributionInspect, error) {
	var out registry.DistributionInspect
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		return out, err
	}
	f.mu.Lock()
	err = f.answer(ctx)
	f.mu.Unlock()
	if err != nil {
		return out, err
	}
	listed := f.inRegistry(name)
	if listed == "" || !f.admits(auth) {
		return out, runtime.PullDenied(strings.Split(runtime.FamiliarRef(name), ":")[0])
	}
	out.Descriptor = ocispec.Descriptor{
		MediaType: ocispec.MediaTypeImageManifest, Digest: godigest.Digest(manifestDigest(listed)), Size: manifestSize,
	}
	out.Platforms = []ocispec.Platform{registryPlatform}
	return out, nil
}

// TagDigest returns the digest that Resolve finds.
func (f *Runtime) TagDigest(ctx context.Context, tag, auth string) (string, error) {
	found, err := f.Resolve(ctx, tag, auth)
	return found.Descriptor.Digest.String(), err
}

// Manifests returns the manifest that Resolve finds.
func (f *Runtime) Manifests(ctx context.Context, ref, auth string) ([]ocispec.Descriptor, error) {
	found, err := f.Resolve(ctx, ref, auth)
	if err != nil {
		return nil, err
	}
	found.Descriptor.Platform = &found.Platforms[0]
	return []ocispec.Descriptor{found.Descriptor}, nil
}

// RegistryVolumes returns the volumes of the image that Pull would store.
func (f *Runtime) RegistryVolumes(ctx context.Context, ref, auth string) ([]string, error) {
	if _, err := f.Resolve(ctx, ref, auth); err != nil {
		return nil, err
	}
	name, err := runtime.NormalizeRef(ref)
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.named(f.inRegistry(name)).Volumes, err
}

// SlowDown makes the registries too slow for whoever is in a hurry.
func (f *Runtime) SlowDown() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.slow = true
}

// answer returns an error if the registries are too slow for the caller. It is called with mu held.
func (f *Runtime) answer(ctx context.Context) error {
	if f.slow && runtime.Hurried(ctx) {
		return &net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}
	}
	return nil
}

// inRegistry returns the name under which Config.Registry lists the image with a normalized name or digest, "" if it
// does not list the image.
func (f *Runtime) inRegistry(name string) string {
	for _, there := range f.cfg.Registry {
		full, err := runtime.NormalizeRef(there)
		if err != nil {
			continue
		}
		if pinned, _ := runtime.NormalizeRef(full + "@" + manifestDigest(full)); name == full || name == pinned {
			return full
		}
	}
	return ""
}

// admits reports whether the registries give images to the user in a registry auth header.
func (f *Runtime) admits(auth string) bool {
	config, err := authconfig.Decode(auth)
	return len(f.cfg.Users) == 0 || err == nil && f.knows(*config)
}

func (f *Runtime) knows(config registry.AuthConfig) bool {
	password, known := f.cfg.Users[config.Username]
	return known && password == config.Password
}

// Login compares the password with Config.Users.
func (f *Runtime) Login(_ context.Context, config registry.AuthConfig) (string, error) {
	if !f.knows(config) {
		return "", runtime.LoginDenied("https://" + config.ServerAddress + "/v2/")
	}
	return "", nil
}
