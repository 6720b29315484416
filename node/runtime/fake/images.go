package fake

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	dockercontainer "github.com/moby/moby/api/types/container"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/node/runtime"
	"shoal/node/runtime/logfile"
)

// AddImage makes an image present under the reference. Images with different references have different content.
// AddImage panics if the reference does not parse, because then the test is wrong.
func (f *Runtime) AddImage(ref string, exposed ...string) runtime.Image {
	f.mu.Lock()
	defer f.mu.Unlock()
	i := f.add(ref)
	i.ExposedPorts = exposed
	f.put(i)
	return i
}

func (f *Runtime) add(ref string) runtime.Image {
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		panic(err)
	}
	image := f.describe(f.named(name), manifestPrefix+name)
	f.put(image)
	return image
}

// untagged begins the key in images of an image without a name. Its digest follows.
const untagged = "untagged@"

// put gives the image its name. Another one that had it keeps a name by its digest. It is called with mu held.
func (f *Runtime) put(i runtime.Image) {
	if i.LastUsed = time.Now(); i.Name == "" {
		f.images[untagged+i.Digest] = i
		return
	}
	if old, taken := f.images[i.Name]; taken && old.Digest != i.Digest {
		named, err := reference.ParseNormalizedNamed(old.Name)
		if err != nil {
			panic(err) // only normalized names are in images
		}
		old.Name = named.Name() + "@" + old.Digest
		f.images[old.Name] = old
	}
	f.images[i.Name] = i
}

// manifestDigest returns the digest of the image that a name has in every registry.
func manifestDigest(name string) string { return digest(manifestPrefix + name) }

// named returns the image that is made for a name, without a digest.
func (f *Runtime) named(name string) runtime.Image {
	return runtime.Image{
		Name: name, ID: digest("config " + name), Size: 1 << 20, Created: time.Now(), Entrypoint: []string{"/program"},
		Layers: []runtime.Layer{{DiffID: digest("layer " + name), Size: 1 << 20}},
	}
}

func digest(content string) string {
	sum := sha256.Sum256([]byte(content))
	return "sha256:" + hex.EncodeToString(sum[:])
}

// image finds an image by name, digest or id. It is called with mu held.
func (f *Runtime) image(ref string) (runtime.Image, error) {
	for _, i := range f.images {
		if i.HasID(ref) {
			return i, nil
		}
	}
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		return runtime.Image{}, err
	}
	if i, ok := f.images[name]; ok {
		return i, nil
	}
	for _, i := range f.images {
		if named, err := reference.ParseNormalizedNamed(i.Name); err == nil && named.Name()+"@"+i.Digest == name {
			return i, nil
		}
		if strings.HasSuffix(name, "@"+i.Digest) && (i.Name == "" || runtime.Nameless(name)) {
			return i, nil
		}
	}
	return runtime.Image{}, runtime.NoSuchImage(runtime.FamiliarRef(ref))
}

// EnsureImage returns the image if it is present, else it pulls it.
func (f *Runtime) EnsureImage(ctx context.Context, ref, auth string) (runtime.Image, error) {
	f.mu.Lock()
	have, err := f.image(ref)
	f.mu.Unlock()
	if err == nil || errors.Is(err, context.Canceled) {
		return have, err
	}
	if _, bad := runtime.NormalizeRef(ref); bad != nil {
		return runtime.Image{}, bad
	}
	pulled, err := f.Pull(ctx, ref, auth, io.Discard)
	if err != nil {
		return runtime.Image{}, runtime.ImageUnavailable(runtime.FamiliarRef(ref), err)
	}
	return pulled, nil
}

// Images returns every name of every image. It omits a name by digest if the same image has a tag.
func (f *Runtime) Images(context.Context) ([]runtime.Image, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	tagged := map[string]bool{}
	for name, i := range f.images {
		tagged[i.Digest] = tagged[i.Digest] || !strings.Contains(name, "@")
	}
	return slices.DeleteFunc(slices.Collect(maps.Values(f.images)), func(i runtime.Image) bool {
		return !i.HasTag() && tagged[i.Digest]
	}), nil
}

// Image returns one image that is present.
func (f *Runtime) Image(_ context.Context, ref string) (runtime.Image, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.image(ref)
}

// RemoveImage removes a name, with the last tag of a repository also those by digest, or all names if ref is the
// image's id. It refuses to remove the last name of an image from which a container was made.
func (f *Runtime) RemoveImage(_ context.Context, ref string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	found, err := f.image(ref)
	if err != nil {
		return err
	}
	var all, remove []string
	for name, i := range f.images {
		if i.ID == found.ID {
			all = append(all, name)
		}
	}
	repository := func(name string) string { return strings.TrimSuffix(strings.Split(name, "@")[0], ":"+tagOf(name)) }
	lastTag := !slices.ContainsFunc(all, func(name string) bool {
		return name != found.Name && tagOf(name) != "" && repository(name) == repository(found.Name)
	})
	lastOfAll := !slices.ContainsFunc(all, func(name string) bool { return name != found.Name && tagOf(name) != "" })
	for _, name := range all {
		digest := lastTag && tagOf(name) == "" && repository(name) == repository(found.Name)
		if found.HasID(ref) || name == found.Name || digest || lastOfAll && strings.HasPrefix(name, untagged) {
			remove = append(remove, name)
		}
	}
	for id, c := range f.containers {
		if len(remove) == len(all) && c.image == found.ID && !c.status.NoFiles {
			return runtime.ImageInUse(runtime.FamiliarRef(ref), id)
		}
	}
	for _, name := range remove {
		delete(f.images, name)
	}
	return nil
}

// tagOf returns the tag of a normalized name, "" if it has a digest.
func tagOf(name string) string {
	if named, err := reference.ParseNormalizedNamed(name); err == nil {
		if tagged, ok := named.(reference.Tagged); ok {
			return tagged.Tag()
		}
	}
	return ""
}

// Pull adds an image that Config.Registry lists.
func (f *Runtime) Pull(ctx context.Context, ref, auth string, progress io.Writer) (runtime.Image, error) {
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		return runtime.Image{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.answer(ctx); err != nil {
		return runtime.Image{}, err
	}
	listed := f.inRegistry(name)
	if listed == "" || !f.admits(auth) {
		return runtime.Image{}, runtime.PullDenied(strings.Split(runtime.FamiliarRef(name), ":")[0])
	}
	if p, ok := runtime.RequestedPlatform(ctx); ok && !runtime.Satisfies(registryPlatform, p) {
		return runtime.Image{}, runtime.NoPlatform(runtime.FamiliarRef(name), p.OS+"/"+p.Architecture)
	}
	image := f.describe(f.named(listed), manifestPrefix+listed)
	image.Name, image.Private, image.Pulled = name, runtime.HasCredentials(auth), true
	f.put(image)
	_, err = fmt.Fprintf(progress, "{\"status\":\"Status: Downloaded newer image for %s\"}\n",
		runtime.FamiliarRef(name))
	return image, err
}

// Tag adds a name to an image.
func (f *Runtime) Tag(_ context.Context, ref, newRef string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	found, err := f.image(ref)
	if err != nil {
		return err
	}
	name, err := runtime.NormalizeTag(newRef)
	if err != nil {
		return err
	}
	found.Name, found.Pulled = name, false
	f.put(found)
	return nil
}

type archived struct {
	Config   string
	RepoTags []string
}

type settings struct {
	ocispec.Platform
	Created time.Time
	Config  struct {
		Env, Cmd, Entrypoint         []string
		User, WorkingDir, StopSignal string
		ExposedPorts                 map[string]struct{}
		Labels                       map[string]string
		Healthcheck                  *dockercontainer.HealthConfig
		Shell, OnBuild               []string
		Volumes                      map[string]struct{}
	}
}

// Load reads names and settings from a docker-archive.
func (f *Runtime) Load(_ context.Context, stream io.Reader) ([]string, error) {
	documents, files, size, err := unpack(stream)
	if err != nil {
		return nil, fmt.Errorf("load images: %w", err)
	}
	var index []archived
	if err := json.Unmarshal(documents["manifest.json"], &index); err != nil {
		return nil, fmt.Errorf("load images: manifest.json: %w", err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	var names []string
	for _, entry := range index {
		var s settings
		if err := json.Unmarshal(documents[entry.Config], &s); err != nil {
			return nil, fmt.Errorf("load images: %s: %w", entry.Config, err)
		}
		content := string(documents[entry.Config])
		image := f.describe(loaded(s, content), manifestPrefix+content)
		if image.Size = size; len(files) > 0 { // what Save writes has none
			f.files[image.ID] = files
		}
		if len(entry.RepoTags) == 0 {
			f.put(image)
			names = append(names, image.ID)
		}
		for _, tag := range entry.RepoTags {
			if image.Name, err = runtime.NormalizeRef(tag); err != nil {
				return nil, err
			}
			f.put(image)
			names = append(names, runtime.FamiliarRef(image.Name))
		}
	}
	return names, nil
}

// loaded returns the image of an archive, without its name and digest. content is its configuration.
func loaded(s settings, content string) runtime.Image {
	return runtime.Image{
		ID: digest(content), Size: int64(len(content)), Created: s.Created, Env: s.Config.Env, Cmd: s.Config.Cmd,
		Entrypoint: s.Config.Entrypoint, User: s.Config.User, WorkingDir: s.Config.WorkingDir,
		StopSignal: s.Config.StopSignal, Labels: s.Config.Labels,
		ExposedPorts: slices.Sorted(maps.Keys(s.Config.ExposedPorts)), Healthcheck: s.Config.Healthcheck,
		Shell: s.Config.Shell, Volumes: slices.Sorted(maps.Keys(s.Config.Volumes)),
		Layers:   []runtime.Layer{{DiffID: digest("layer " + content), Size: int64(len(content))}},
		Platform: s.Platform, OnBuild: s.Config.OnBuild,
	}
}

// write writes the container's output to its log, as the log writer would.
func (c *container) write() error {
	if c.spec.LogPath == "" || len(c.process.Output) == 0 {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(c.spec.LogPath), 0o750); err != nil {
		return fmt.Errorf("create the log directory: %w", err)
	}
	w, err := c.spec.LogTarget().Open()
	if err != nil {
		return err
	}
	var errs []error
	for _, line := range c.process.Output {
		errs = append(errs, w.Write(logfile.Entry{Log: line + "\n", Stream: "stdout", Time: time.Now().UTC()}))
	}
	return errors.Join(append(errs, w.Close())...)
}

// Exit makes a running container exit with a code, as if its program had ended. If the container does not run, Exit
// returns an error.
func (f *Runtime) Exit(id string, code int) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, err := f.find(id)
	if err != nil {
		return err
	}
	if c.status.State != runtime.Running {
		return runtime.NotRunning(id)
	}
	f.end(c, code)
	return nil
}

// KillAll ends every running container, as a power cut would.
func (f *Runtime) KillAll() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.containers {
		if c.status.State == runtime.Running {
			f.end(c, 137)
		}
	}
}
