package fake

import (
	"archive/tar"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"shoal/node/runtime"
)

// Save writes the settings and files of images as an archive that Load reads. An image that AddImage made has none.
func (f *Runtime) Save(_ context.Context, refs []string, w io.Writer) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := tar.NewWriter(w)
	var index []archived
	for _, ref := range refs {
		found, err := f.image(ref)
		if err != nil {
			return err
		}
		content := strings.TrimPrefix(f.blobs[found.Digest], manifestPrefix)
		if !json.Valid([]byte(content)) {
			content = `{}`
		}
		entry := archived{Config: digest(content)[len("sha256:"):] + ".json"}
		if !found.HasID(ref) && found.Name != "" {
			entry.RepoTags = []string{runtime.FamiliarRef(found.Name)}
		}
		index = append(index, entry)
		if err := put(out, entry.Config, content); err != nil {
			return err
		}
	}
	raw, err := json.Marshal(index)
	if err == nil {
		err = put(out, "manifest.json", string(raw))
	}
	if err == nil {
		err = out.Close()
	}
	return err
}

func put(w *tar.Writer, name, content string) error {
	err := w.WriteHeader(&tar.Header{Name: name, Size: int64(len(content)), Mode: 0o644})
	if err == nil {
		_, err = io.WriteString(w, content)
	}
	return err
}

// Push adds the name to those that the registries have.
func (f *Runtime) Push(_ context.Context, ref, auth string, progress io.Writer) error {
	name, err := runtime.NormalizeTag(ref)
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	found, there := f.images[name]
	switch {
	case !there:
		return runtime.NoSuchImage(runtime.FamiliarRef(name))
	case !f.admits(auth):
		return runtime.PushDenied(runtime.FamiliarRef(name))
	}
	if !slices.Contains(f.cfg.Registry, name) {
		f.cfg.Registry = append(slices.Clone(f.cfg.Registry), name)
	}
	_, err = fmt.Fprintf(progress, "{\"status\":\"digest: %s\"}\n", found.Digest)
	return err
}

// History returns one step: how the image came here.
func (f *Runtime) History(_ context.Context, ref string) ([]runtime.Step, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	found, err := f.image(ref)
	if err != nil {
		return nil, err
	}
	return []runtime.Step{{Created: found.Created, CreatedBy: "COPY", Size: found.Size}}, nil
}
