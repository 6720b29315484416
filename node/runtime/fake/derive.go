package fake

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"

	"shoal/node/runtime"
)

// Derive makes an image with the files of another one, changed by a layer.
func (f *Runtime) Derive(_ context.Context, d runtime.Derived) (_ runtime.Image, err error) {
	if d.Name != "" {
		if d.Name, err = runtime.NormalizeTag(d.Name); err != nil {
			return runtime.Image{}, err
		}
	}
	layer, err := readLayer(d.Layer, nil)
	if err != nil {
		return runtime.Image{}, fmt.Errorf("read the new layer: %w", err)
	}
	config := dockerspec.DockerOCIImage{Config: d.Config}
	config.Created = d.Step.Created
	content, err := json.Marshal(config)
	var s settings
	if err == nil {
		err = json.Unmarshal(content, &s)
	}
	if err != nil {
		return runtime.Image{}, fmt.Errorf("read the configuration of the new image: %w", err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	base, err := f.image(d.Base)
	if err != nil {
		return runtime.Image{}, err
	}
	image := f.describe(loaded(s, string(content)), manifestPrefix+string(content))
	image.Name, image.Author, image.Comment, image.Private = d.Name, d.Step.Author, d.Step.Comment, base.Private
	image.Layers, image.Size = slices.Concat(base.Layers, image.Layers), base.Size+image.Size
	image.Parent = base.ID
	f.files[image.ID] = applyLayer(f.files[base.ID], layer)
	f.put(image)
	return image, nil
}

// applyLayer returns the files of an image with those of one more layer.
func applyLayer(below, layer []file) []file {
	all := slices.Clone(below)
	for _, entry := range layer {
		dir, base := path.Split(entry.header.Name)
		name, deleted := strings.CutPrefix(base, ".wh.")
		if !deleted {
			all = append(all, entry)
			continue
		}
		all = slices.DeleteFunc(all, func(f file) bool { return strings.HasPrefix(f.header.Name+"/", dir+name+"/") })
	}
	return all
}
