package containerd

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	ctrd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	dockercontainer "github.com/moby/moby/api/types/container"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/node/runtime"
)

// untagged begins the name under which containerd keeps an image without a name. The image's digest follows.
const untagged = "untagged@"

// image is an image and the facts from its content.
type image struct {
	name     string
	target   digest.Digest
	private  bool
	pulled   bool
	lastUsed time.Time
	*facts
}

// facts are read from an image's content, so they change only when another platform of an index is added.
type facts struct {
	descriptor ocispec.Descriptor
	id         digest.Digest
	config     ocispec.Image
	docker     dockerConfig
	chainID    string
	parent     string // see parentLabel
	size       int64
	layers     []int64 // the size of each, as it was fetched
}

// dockerConfig has the settings of Docker's images that the OCI specification lacks.
type dockerConfig struct {
	Config struct {
		Healthcheck    *dockercontainer.HealthConfig
		Shell, OnBuild []string
	} `json:"config"`
}

// imageCache holds the facts of the images that are present, by target digest.
type imageCache struct {
	mu    sync.Mutex
	facts map[digest.Digest]*facts
	// blobs holds what the images consist of that other nodes have asked for.
	blobs map[digest.Digest]map[digest.Digest]ocispec.Descriptor
	// pluginRoots caches the results of pluginRoot.
	pluginRoots sync.Map
}

func (c *imageCache) get(target digest.Digest) *facts {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.facts[target]
}

func (c *imageCache) put(target digest.Digest, f *facts) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.facts == nil {
		c.facts = map[digest.Digest]*facts{}
	}
	c.facts[target] = f
}

func (c *imageCache) blobsOf(target digest.Digest) map[digest.Digest]ocispec.Descriptor {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.blobs[target]
}

func (c *imageCache) putBlobs(target digest.Digest, blobs map[digest.Digest]ocispec.Descriptor) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.blobs == nil {
		c.blobs = map[digest.Digest]map[digest.Digest]ocispec.Descriptor{}
	}
	c.blobs[target] = blobs
}

// forget removes what is known of an image that has received more content, such as another platform.
func (c *imageCache) forget(target digest.Digest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.facts, target)
	delete(c.blobs, target)
}

// keep removes what is known of images that are no longer present.
func (c *imageCache) keep(present map[digest.Digest]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.blobs, func(target digest.Digest, _ map[digest.Digest]ocispec.Descriptor) bool {
		return !present[target]
	})
	for target := range c.facts {
		if !present[target] {
			delete(c.facts, target)
		}
	}
}

func (r *Runtime) facts(ctx context.Context, target ocispec.Descriptor) (*facts, error) {
	if f := r.images.get(target.Digest); f != nil {
		return f, nil
	}
	store := r.client.ContentStore()
	manifest, err := r.manifest(ctx, target)
	if err != nil {
		return nil, err
	}
	raw, err := content.ReadBlob(ctx, store, manifest.Config)
	if err != nil {
		return nil, fmt.Errorf("read the configuration of image %s: %w", target.Digest, err)
	}
	f := &facts{id: manifest.Config.Digest, size: manifest.Config.Size}
	f.descriptor = ocispec.Descriptor{MediaType: target.MediaType, Digest: target.Digest, Size: target.Size}
	if err := json.Unmarshal(raw, &f.config); err != nil {
		return nil, fmt.Errorf("decode the configuration of image %s: %w", target.Digest, err)
	}
	if err := json.Unmarshal(raw, &f.docker); err != nil {
		return nil, fmt.Errorf("decode the health check of image %s: %w", target.Digest, err)
	}
	for _, layer := range manifest.Layers {
		f.size += layer.Size
		f.layers = append(f.layers, layer.Size)
	}
	info, err := store.Info(ctx, target.Digest)
	if err != nil {
		return nil, fmt.Errorf("read the labels of image %s: %w", target.Digest, err)
	}
	f.parent = info.Labels[parentLabel]
	f.chainID = identity.ChainID(f.config.RootFS.DiffIDs).String()
	r.images.put(target.Digest, f)
	return f, nil
}

// manifest reads the manifest that localManifest selects.
func (r *Runtime) manifest(ctx context.Context, target ocispec.Descriptor) (ocispec.Manifest, error) {
	selected, err := r.localManifest(ctx, target)
	if err != nil {
		return ocispec.Manifest{}, err
	}
	manifest, err := images.Manifest(ctx, r.client.ContentStore(), selected, nil)
	if err != nil {
		return manifest, fmt.Errorf("read the manifest of image %s: %w", target.Digest, err)
	}
	return manifest, nil
}

func (r *Runtime) withFacts(ctx context.Context, found images.Image) (*image, error) {
	f, err := r.facts(ctx, found.Target)
	if err != nil {
		return nil, err
	}
	return &image{
		name: found.Name, target: found.Target.Digest, private: found.Labels[privateLabel] != "", facts: f,
		pulled: found.Labels[pulledLabel] != "", lastUsed: found.UpdatedAt,
	}, nil
}

// localImage finds an image that is present by name, by digest or by id.
func (r *Runtime) localImage(ctx context.Context, ref string) (*image, error) {
	if id, ok := runtime.ImageID(ref); ok {
		if found, err := r.imageByID(ctx, id); found != nil || err != nil {
			return found, err
		}
	}
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		return nil, err
	}
	found, err := r.client.ImageService().Get(ctx, name)
	if errdefs.IsNotFound(err) {
		return r.imageByDigest(ctx, ref, name)
	}
	if err != nil {
		return nil, fmt.Errorf("find image %s: %w", ref, err)
	}
	return r.withFacts(ctx, found)
}

// imageByDigest finds repository@digest among the names of the repository, and among the images without a name. An id
// in the place of the repository stands for every repository.
func (r *Runtime) imageByDigest(ctx context.Context, ref, name string) (*image, error) {
	named, err := reference.ParseNormalizedNamed(name)
	pinned, ok := named.(reference.Digested)
	if err != nil || !ok {
		return nil, runtime.NoSuchImage(runtime.FamiliarRef(ref))
	}
	all, err := r.client.ImageService().List(ctx, "target.digest=="+pinned.Digest().String())
	if err != nil {
		return nil, fmt.Errorf("find image %s: %w", ref, err)
	}
	for _, candidate := range all {
		have, err := reference.ParseNormalizedNamed(candidate.Name)
		if err == nil && have.Name() == named.Name() || strings.HasPrefix(candidate.Name, untagged) ||
			runtime.Nameless(name) {
			return r.withFacts(ctx, candidate)
		}
	}
	return nil, runtime.NoSuchImage(runtime.FamiliarRef(ref))
}

func (r *Runtime) imageByID(ctx context.Context, hex string) (*image, error) {
	all, err := r.client.ImageService().List(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the images: %w", err)
	}
	var match *image
	for _, candidate := range all {
		have, err := r.withFacts(ctx, candidate)
		if errdefs.IsNotFound(err) { // it was removed meanwhile
			continue
		}
		if err != nil {
			return nil, err
		}
		if have.target.Encoded() == hex { // see Image.HasID
			return have, nil
		}
		if !strings.HasPrefix(have.id.Encoded(), hex) {
			continue
		}
		if match != nil && match.id != have.id {
			return nil, runtime.Invalid("image id %s is ambiguous", hex)
		}
		match = have
	}
	return match, nil
}

func (i *image) public() runtime.Image {
	c := i.config.Config
	out := runtime.Image{
		Name: i.name, ID: i.id.String(), Digest: i.target.String(), Size: i.size, Parent: i.parent,
		Target: i.descriptor, Platform: i.config.Platform, Private: i.private, Pulled: i.pulled, LastUsed: i.lastUsed,
		Env: c.Env, Cmd: c.Cmd, Entrypoint: c.Entrypoint, User: c.User, WorkingDir: c.WorkingDir,
		StopSignal: c.StopSignal, Labels: c.Labels, OnBuild: i.docker.Config.OnBuild,
		Healthcheck: i.docker.Config.Healthcheck, Shell: i.docker.Config.Shell, Author: i.config.Author,
	}
	for n, diffID := range i.config.RootFS.DiffIDs {
		layer := runtime.Layer{DiffID: diffID.String()}
		if n < len(i.layers) {
			layer.Size = i.layers[n]
		}
		out.Layers = append(out.Layers, layer)
	}
	if steps := i.config.History; len(steps) > 0 {
		out.Comment = steps[len(steps)-1].Comment
	}
	if strings.HasPrefix(i.name, untagged) {
		out.Name = ""
	}
	if i.config.Created != nil {
		out.Created = *i.config.Created
	}
	for port := range c.ExposedPorts {
		out.ExposedPorts = append(out.ExposedPorts, port)
	}
	out.Volumes = slices.Sorted(maps.Keys(c.Volumes))
	return out
}

// Image returns one image that is present.
func (r *Runtime) Image(ctx context.Context, ref string) (runtime.Image, error) {
	found, err := r.localImage(r.scope(ctx), ref)
	if err != nil {
		return runtime.Image{}, err
	}
	return found.public(), nil
}

// Images returns every name of every image. It omits a name by digest if the same image has a tag.
func (r *Runtime) Images(ctx context.Context) ([]runtime.Image, error) {
	ctx = r.scope(ctx)
	all, err := r.client.ImageService().List(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the images: %w", err)
	}
	present, tagged := map[digest.Digest]bool{}, map[digest.Digest]bool{}
	for _, i := range all {
		present[i.Target.Digest] = true
		if !strings.Contains(i.Name, "@") {
			tagged[i.Target.Digest] = true
		}
	}
	r.images.keep(present)
	list := make([]runtime.Image, 0, len(all))
	for _, i := range all {
		if strings.Contains(i.Name, "@") && tagged[i.Target.Digest] {
			continue
		}
		found, err := r.withFacts(ctx, i)
		if errdefs.IsNotFound(err) { // it was removed meanwhile
			continue
		}
		if err != nil {
			return nil, err
		}
		list = append(list, found.public())
	}
	return list, nil
}

// unpack unpacks the image's layers, so that containers can use them.
func (r *Runtime) unpack(ctx context.Context, name string) error {
	found, err := r.client.ImageService().Get(ctx, name)
	if err != nil {
		return fmt.Errorf("find image %s: %w", name, err)
	}
	return r.unpackImage(ctx, found)
}

func (r *Runtime) unpackImage(ctx context.Context, i images.Image) (err error) {
	if i.Target, err = r.completeManifest(ctx, i); err != nil {
		return err
	}
	ctx, release, err := r.withLease(ctx)
	if err != nil {
		return fmt.Errorf("create a lease for image %s: %w", i.Name, err)
	}
	defer release()
	if err := ctrd.NewImage(r.client, i).Unpack(ctx, r.snapshotter); err != nil {
		return fmt.Errorf("unpack image %s: %w", i.Name, err)
	}
	return nil
}
