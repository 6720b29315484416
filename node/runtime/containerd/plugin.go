package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/pkg/archive"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/internal/durable"
	"shoal/node/runtime"
)

// pluginConfigType is the media type of the configurations of plugins.
const pluginConfigType = "application/vnd.docker.plugin.v1+json"

// remotePlugin is a plugin in its registry.
type remotePlugin struct {
	runtime.Plugin
	name    string
	fetcher remotes.Fetcher
	layers  []ocispec.Descriptor
	// room is how many bytes of files may still follow.
	room int64
}

// FindPlugin returns the plugin that a registry has under a name.
func (r *Runtime) FindPlugin(ctx context.Context, ref, auth string) (runtime.Plugin, error) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	found, err := r.findPlugin(pluginScope(ctx, ref), ref, auth)
	if err != nil {
		return runtime.Plugin{}, err
	}
	return found.Plugin, nil
}

// pluginScope lets ctx ask for the right to pull a plugin. Docker's own registry distinguishes that from images.
func pluginScope(ctx context.Context, ref string) context.Context {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return ctx
	}
	return docker.WithScope(ctx, "repository(plugin):"+reference.Path(named)+":pull")
}

func (r *Runtime) findPlugin(ctx context.Context, ref, auth string) (*remotePlugin, error) {
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		return nil, err
	}
	resolver, err := r.registries.resolver(name, auth, false)
	if err != nil {
		return nil, err
	}
	_, target, err := resolver.Resolve(ctx, name)
	r.registries.note(registryOf(name), err)
	if err != nil {
		return nil, pullError(name, err)
	}
	if images.IsIndexType(target.MediaType) {
		return nil, runtime.NotPlugin(runtime.FamiliarRef(name), "it is a multi-platform image")
	}
	found := &remotePlugin{name: name, room: runtime.MaxPluginBytes}
	found.Digest = target.Digest.String()
	if found.fetcher, err = resolver.Fetcher(ctx, name); err != nil {
		return nil, pullError(name, err)
	}
	var manifest ocispec.Manifest
	if err := fetchJSON(ctx, found.fetcher, target, &manifest); err != nil {
		return nil, pullError(name, err)
	}
	if manifest.Config.MediaType != pluginConfigType {
		return nil, runtime.NotPlugin(runtime.FamiliarRef(name), "it is a container image")
	}
	found.layers = manifest.Layers
	if err := fetchJSON(ctx, found.fetcher, manifest.Config, &found.Config); err != nil {
		return nil, pullError(name, err)
	}
	return found, nil
}

// PullPlugin writes the files of a plugin into a directory.
func (r *Runtime) PullPlugin(ctx context.Context, pull runtime.PluginPull) (runtime.Plugin, error) {
	ctx = pluginScope(ctx, pull.Ref)
	found, err := r.findPlugin(ctx, pull.Ref, pull.Auth)
	if err == nil {
		err = pull.Accept(&found.Config)
	}
	if err != nil {
		return runtime.Plugin{}, err
	}
	tell := &pullProgress{w: pull.Progress}
	tell.pulling(found.name)
	tell.line("Digest: "+found.Digest, "")
	for _, layer := range found.layers {
		if err := found.unpack(ctx, layer, pull.Dir); errors.Is(err, errNoRoom) {
			return runtime.Plugin{}, runtime.PluginTooLarge(runtime.FamiliarRef(found.name))
		} else if err != nil {
			return runtime.Plugin{}, pullError(found.name, err)
		}
		tell.line("Complete", layer.Digest.Encoded()[:12])
	}
	return found.Plugin, tell.failed()
}

// errNoRoom means that a plugin has more files than it may have.
var errNoRoom = errors.New("the plugin is too large")

// limitedLayer reads the files of a layer, as long as the plugin may have more of them.
type limitedLayer struct {
	files  io.Reader
	plugin *remotePlugin
}

// Read implements io.Reader.
func (l *limitedLayer) Read(b []byte) (int, error) {
	n, err := l.files.Read(b)
	if l.plugin.room -= int64(n); l.plugin.room < 0 {
		return 0, errNoRoom
	}
	return n, err
}

// unpack downloads a layer beside dir and, if its content is right, applies it to dir.
func (p *remotePlugin) unpack(ctx context.Context, layer ocispec.Descriptor, dir string) error {
	if err := layer.Digest.Validate(); err != nil || !images.IsLayerType(layer.MediaType) {
		return errors.Join(fmt.Errorf("%s %q is not a layer", layer.MediaType, layer.Digest), err)
	}
	if layer.Size > p.room {
		return errNoRoom
	}
	file, err := durable.Scratch(filepath.Dir(dir))
	if err != nil {
		return err
	}
	defer file.Close()
	if err := p.download(ctx, layer, file); err != nil {
		return err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	files, err := compression.DecompressStream(file)
	if err != nil {
		return fmt.Errorf("decompress layer %s: %w", layer.Digest, err)
	}
	defer files.Close()
	if _, err := archive.Apply(ctx, dir, &limitedLayer{files, p}); err != nil {
		return fmt.Errorf("unpack layer %s: %w", layer.Digest, err)
	}
	return nil
}

// download writes a layer to w. It reads no more than the size that the manifest names.
func (p *remotePlugin) download(ctx context.Context, layer ocispec.Descriptor, w io.Writer) error {
	body, err := p.fetcher.Fetch(ctx, layer)
	if err != nil {
		return fmt.Errorf("fetch %s: %w", layer.Digest, err)
	}
	defer body.Close()
	verifier := layer.Digest.Verifier()
	if _, err := io.Copy(io.MultiWriter(w, verifier), io.LimitReader(body, layer.Size)); err != nil {
		return fmt.Errorf("fetch %s: %w", layer.Digest, err)
	}
	if !verifier.Verified() {
		return runtime.WrongContent(runtime.FamiliarRef(p.name), layer.Digest.String())
	}
	return nil
}
