package fake

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	godigest "github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/node/runtime"
)

// An image of the fake consists of one blob: what its digest was made from.

// blob is an open blob.
type blob struct{ *bytes.Reader }

// Close implements runtime.Blob.
func (blob) Close() error { return nil }

// registryPlatform is the only platform of the images in the fake registry.
var registryPlatform = ocispec.Platform{Architecture: "amd64", OS: "linux"}

// describe adds the manifest's descriptor and the platform to an image that consists of content.
func (f *Runtime) describe(i runtime.Image, content string) runtime.Image {
	i.Digest = digest(content)
	i.Target = ocispec.Descriptor{
		MediaType: ocispec.MediaTypeImageManifest, Digest: godigest.Digest(i.Digest), Size: int64(len(content)),
	}
	if i.Platform.OS == "" {
		i.Platform = registryPlatform
	}
	f.blobs[i.Digest] = content
	return i
}

// OpenBlob opens the only blob of an image that is present.
func (f *Runtime) OpenBlob(_ context.Context, image, name string) (runtime.Blob, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, i := range f.images {
		if i.Digest == image && image == name {
			return blob{bytes.NewReader([]byte(f.blobs[name]))}, nil
		}
	}
	return nil, runtime.NoSuchBlob(image, name)
}

// NeededImages returns the ids of the images that containers were made from.
func (f *Runtime) NeededImages(context.Context, []runtime.Image) (map[string]bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	ids := map[string]bool{}
	for _, c := range f.containers {
		ids[c.image] = true
	}
	return ids, nil
}

// MarkUsed sets the time of the last use on every name of the images.
func (f *Runtime) MarkUsed(_ context.Context, ids []string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name, i := range f.images {
		if slices.Contains(ids, i.ID) {
			i.LastUsed = time.Now()
			f.images[name] = i
		}
	}
	return nil
}

// diskSize is the size of the file system that has the images, in bytes.
const diskSize = 1 << 40

// ImageSpace returns the room that the images leave.
func (f *Runtime) ImageSpace(context.Context) (runtime.Space, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	space, counted := runtime.Space{Free: diskSize, Size: diskSize}, map[string]bool{}
	for _, i := range f.images {
		if !counted[i.ID] {
			space.Free, counted[i.ID] = space.Free-i.Size, true
		}
	}
	return space, nil
}

// Fetch makes an image present whose only blob comes from the source.
func (f *Runtime) Fetch(ctx context.Context, ref string, from runtime.Source) (runtime.Image, error) {
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		return runtime.Image{}, err
	}
	body, err := from.Open(ctx, from.Target)
	if err != nil {
		return runtime.Image{}, fmt.Errorf("fetch image %s: %w", runtime.FamiliarRef(ref), err)
	}
	defer body.Close()
	raw, err := io.ReadAll(io.LimitReader(body, from.Target.Size))
	if err != nil {
		return runtime.Image{}, fmt.Errorf("fetch image %s: %w", runtime.FamiliarRef(ref), err)
	}
	if digest(string(raw)) != from.Target.Digest.String() {
		return runtime.Image{}, runtime.WrongContent(runtime.FamiliarRef(ref), from.Target.Digest.String())
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.addContent(name, string(raw), from.Private)
}

// manifestPrefix begins every blob. The name under which AddImage made the image follows, or the configuration that
// Load read.
const manifestPrefix = "manifest "

// addContent adds an image that consists of content. It is called with mu held.
func (f *Runtime) addContent(name, content string, private bool) (runtime.Image, error) {
	origin, ok := strings.CutPrefix(content, manifestPrefix)
	if !ok {
		return runtime.Image{}, fmt.Errorf("fetch image %s: unknown content", name)
	}
	image := f.named(origin)
	var s settings
	if json.Unmarshal([]byte(origin), &s) == nil {
		image = loaded(s, origin)
	}
	image.Name, image.Private, image.Pulled = name, private, runtime.Pinned(name)
	if runtime.Nameless(name) {
		image.Name = ""
	}
	image = f.describe(image, content)
	f.put(image)
	return image, nil
}
