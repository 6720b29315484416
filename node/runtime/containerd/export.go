package containerd

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"sync"

	ctrd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	imagearchive "github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/node/runtime"
)

// Save writes images to w, in the format of docker save and of OCI at once. Of an image for several platforms it
// writes the platform that the node uses, or all platforms if every image is complete. It also writes the index, which
// preserves the image's digest, unless the images are for different platforms.
func (r *Runtime) Save(ctx context.Context, refs []string, w io.Writer) error {
	ctx = r.scope(ctx)
	var (
		opts []imagearchive.ExportOpt
		// The exporter applies one platform to all indexes.
		platform platforms.MatchComparer
	)
	_, onePlatform := runtime.RequestedPlatform(ctx)
	for _, ref := range refs {
		found, err := r.localImage(ctx, ref)
		if err != nil {
			return err
		}
		var names []string
		if !isID(ref, found) && !strings.HasPrefix(found.name, untagged) {
			names = append(names, found.name)
		}
		stored, err := r.client.ImageService().Get(ctx, found.name)
		if err != nil {
			return fmt.Errorf("find image %s: %w", ref, err)
		}
		target, err := r.completeManifest(ctx, stored)
		if err != nil {
			return err
		}
		if images.IsIndexType(stored.Target.MediaType) {
			if platform == nil {
				platform = platforms.OnlyStrict(*target.Platform)
				opts = append(opts, imagearchive.WithPlatform(platform))
			}
			keepIndex, err := r.selectsOnly(ctx, platform, stored.Target, target)
			if err != nil {
				return err
			}
			if keepIndex {
				target = stored.Target
			}
			missing, err := r.missingBlobs(ctx, target)
			if err != nil {
				return err
			}
			onePlatform = onePlatform || len(missing) > 0
		}
		target.Annotations = nil // they may have the name under which the image was loaded
		opts = append(opts, imagearchive.WithManifest(target, names...))
	}
	if !onePlatform {
		opts = append(opts, imagearchive.WithAllPlatforms())
	}
	return r.export(ctx, w, opts)
}

// saveBufferSize is the size of the writes of Save. The exporter's own writes are at most 32 kB.
const saveBufferSize = 256 << 10

func (r *Runtime) export(ctx context.Context, w io.Writer, opts []imagearchive.ExportOpt) error {
	buffered := bufio.NewWriterSize(w, saveBufferSize)
	err := imagearchive.Export(ctx, r.blobFiles(ctx), buffered, opts...)
	if err == nil {
		err = buffered.Flush()
	}
	if err != nil {
		return fmt.Errorf("save images: %w", err)
	}
	return nil
}

// History returns the steps by which an image was made, the newest first.
func (r *Runtime) History(ctx context.Context, ref string) ([]runtime.Step, error) {
	found, err := r.localImage(r.scope(ctx), ref)
	if err != nil {
		return nil, err
	}
	steps, layers := make([]runtime.Step, len(found.config.History)), found.layers
	for i, h := range found.config.History {
		s := runtime.Step{CreatedBy: h.CreatedBy, Comment: h.Comment}
		if h.Created != nil {
			s.Created = *h.Created
		}
		if !h.EmptyLayer && len(layers) > 0 {
			s.Size, layers = layers[0], layers[1:]
		}
		steps[len(steps)-1-i] = s
	}
	return steps, nil
}

// Push sends an image to its registry, with all platforms if they are all here, or else for this node's platform.
func (r *Runtime) Push(ctx context.Context, ref, auth string, progress io.Writer) error {
	name, err := runtime.NormalizeTag(ref)
	if err != nil {
		return err
	}
	resolver, err := r.registries.resolver(name, auth, false)
	if err != nil {
		return err
	}
	ctx = r.scope(ctx)
	stored, err := r.client.ImageService().Get(ctx, name)
	if errdefs.IsNotFound(err) {
		return runtime.NoSuchImage(runtime.FamiliarRef(name))
	}
	if err != nil {
		return fmt.Errorf("find image %s: %w", ref, err)
	}
	target, err := r.pushable(ctx, stored.Target)
	if err != nil {
		return err
	}
	tell := &pushProgress{out: json.NewEncoder(progress)}
	err = r.client.Push(ctx, name, target, ctrd.WithResolver(resolver),
		ctrd.WithImageHandler(images.HandlerFunc(tell.part)))
	r.registries.note(registryOf(name), err)
	if err != nil {
		return pushError(name, err)
	}
	return tell.pushed(name, target)
}

// pushable returns the whole image if all of it is present and no platform is requested, or else the manifest that
// the node uses.
func (r *Runtime) pushable(ctx context.Context, target ocispec.Descriptor) (ocispec.Descriptor, error) {
	missing, err := r.missingBlobs(ctx, target)
	if _, requested := runtime.RequestedPlatform(ctx); err != nil || len(missing) == 0 && !requested {
		return target, err
	}
	return r.localManifest(ctx, target)
}

// pushError converts the error of a failed push to one with Docker's text.
func pushError(name string, err error) error {
	ref := runtime.FamiliarRef(name)
	if forbidden(err) {
		return runtime.PushDenied(ref)
	}
	named, parseErr := reference.ParseNormalizedNamed(name)
	if parseErr == nil {
		if why := registryFault(reference.Domain(named), err); why != "" {
			return fmt.Errorf("push %s: %s", ref, why)
		}
	}
	return fmt.Errorf("push %s: %w", ref, err)
}

// pushProgress writes progress in the format of docker push: one JSON object per line.
type pushProgress struct {
	mu     sync.Mutex
	out    *json.Encoder
	layers []string
}

// part is called for everything that a push is about to send.
func (p *pushProgress) part(_ context.Context, d ocispec.Descriptor) ([]ocispec.Descriptor, error) {
	if !images.IsLayerType(d.MediaType) {
		return nil, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	id := d.Digest.Encoded()[:12]
	p.layers = append(p.layers, id)
	return nil, p.out.Encode(progressLine{Status: "Preparing", ID: id})
}

// pushed writes that all layers have arrived, and the two last lines: for people, and for programs.
func (p *pushProgress) pushed(name string, target ocispec.Descriptor) error {
	tag := ""
	if named, err := reference.ParseNormalizedNamed(name); err == nil {
		if tagged, ok := named.(reference.Tagged); ok {
			tag = tagged.Tag()
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range p.layers {
		if err := p.out.Encode(progressLine{Status: "Pushed", ID: id}); err != nil {
			return fmt.Errorf("write the progress of a push: %w", err)
		}
	}
	err := p.out.Encode(progressLine{Status: fmt.Sprintf("%s: digest: %s size: %d", tag, target.Digest, target.Size)})
	if err != nil {
		return fmt.Errorf("write the progress of a push: %w", err)
	}
	err = p.out.Encode(map[string]any{"progressDetail": struct{}{}, "aux": map[string]any{
		"Tag": tag, "Digest": target.Digest, "Size": target.Size}})
	if err != nil {
		return fmt.Errorf("write the progress of a push: %w", err)
	}
	return nil
}
