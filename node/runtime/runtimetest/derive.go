package runtimetest

import (
	"archive/tar"
	"bytes"
	"context"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"shoal/control/api"
	"shoal/internal/durable"
	"shoal/node/runtime"
)

// derive makes an image that is removed at the end of the test.
func (c *Case) derive(base, name string, layer io.Reader) runtime.Image {
	c.Helper()
	d := runtime.Derived{Base: base, Name: name, Layer: layer}
	d.Config.Entrypoint, d.Step.Created, d.Step.Author = []string{Program}, new(time.Now()), "anna"
	made, err := c.Runtime.Derive(c.Ctx(), d)
	c.must(err)
	c.Cleanup(func() { c.must(c.Runtime.RemoveImage(context.Background(), made.ID)) })
	if parent, err := c.Runtime.Image(c.Ctx(), base); err != nil || made.Parent != parent.ID {
		c.Errorf("the parent is %q, want %q: %v", made.Parent, parent.ID, err)
	}
	return made
}

// testCommit makes an image of what a container has changed, and one more that deletes a file.
func testCommit(c *Case) {
	spec := c.Container("run")
	c.Start(spec)
	c.must(c.Runtime.WritePath(c.Ctx(), runtime.FilePath{Container: spec.ID, Path: "/"}, c.packed(
		tar.Header{Name: "etc/new", Typeflag: tar.TypeReg},
		tar.Header{Name: "etc/zlink", Typeflag: tar.TypeLink, Linkname: "etc/group"},
	), runtime.WriteOptions{}))
	layer, err := durable.Scratch(c.TempDir())
	c.must(err)
	defer layer.Close()
	c.must(runtime.WriteLayer(c.Ctx(), c.Runtime, spec.ID, layer))
	raw, err := io.ReadAll(io.NewSectionReader(layer, 0, 1<<20))
	c.must(err)
	written := slices.Sorted(maps.Keys(c.unpacked(io.NopCloser(bytes.NewReader(raw)))))
	if !slices.Contains(written, "etc/new") || slices.Contains(written, "etc/passwd") ||
		slices.Contains(written, runtime.MarkerFile[1:]) {
		c.Errorf("the layer has %q", written)
	}
	first := c.derive(Image, "shoal/committed:v1", bytes.NewReader(raw))
	if first.Name != "docker.io/shoal/committed:v1" || len(first.Layers) != 2 || first.Author != "anna" ||
		first.Pulled || len(first.ExposedPorts) > 0 {
		c.Errorf("made %+v", first)
	}
	second := c.derive(first.ID, "", c.packed(tar.Header{Name: Data[1:] + "/.wh.seed", Typeflag: tar.TypeReg}))
	next := c.Container("run")
	next.Image = second.ID
	c.Start(next)
	stream, err := c.Runtime.Export(c.Ctx(), next.ID)
	c.must(err)
	files := c.unpacked(stream)
	_, seed := files[Data[1:]+"/seed"]
	_, link := files["etc/zlink"]
	if files["etc/new"] != "text of etc/new" || files["etc/passwd"] == "" || seed || !link || second.Name != "" {
		c.Errorf("a container of %q has %q", second.Name, slices.Sorted(maps.Keys(files)))
	}
	_, err = c.Runtime.Derive(c.Ctx(), runtime.Derived{Base: "nope", Layer: c.packed()})
	c.refused(err, errdefs.ErrNotFound, api.NotFound)
	_, err = c.Runtime.Derive(c.Ctx(), runtime.Derived{Base: Image, Name: "UPPER", Layer: c.packed()})
	c.refused(err, errdefs.ErrInvalidArgument, api.Invalid)
}

// testImageUse checks what the clean-up of images relies on: where a name came from, and when it was used.
func testImageUse(c *Case) {
	const name = "shoal/used:v1"
	loaded := c.loadFiles(name, "used")
	from, pinned := runtime.Source{Target: loaded.Target, Open: c.blobs(loaded).open}, "shoal/copy@"+loaded.Digest
	c.must(c.Runtime.RemoveImage(c.Ctx(), name))
	fetched, err := c.Runtime.Fetch(c.Ctx(), pinned, from)
	c.must(err)
	byName, err := c.Runtime.Fetch(c.Ctx(), name, from)
	c.must(err)
	c.must(c.Runtime.Tag(c.Ctx(), pinned, "shoal/used:v2"))
	tagged, err := c.Runtime.Image(c.Ctx(), "shoal/used:v2")
	c.must(err)
	if loaded.Pulled || !fetched.Pulled || byName.Pulled || tagged.Pulled {
		c.Errorf("pulled: loaded %t, fetched by digest %t, by name %t, tagged %t", loaded.Pulled, fetched.Pulled,
			byName.Pulled, tagged.Pulled)
	}
	before := time.Now()
	c.must(c.Runtime.MarkUsed(c.Ctx(), []string{loaded.ID, "sha256:" + NewID()}))
	for ref, want := range map[string]bool{name: true, pinned: true, Image: false} {
		i, err := c.Runtime.Image(c.Ctx(), ref)
		if err != nil || i.LastUsed.IsZero() || i.LastUsed.Before(before) == want || ref == pinned && !i.Pulled {
			c.Errorf("%s was used at %v, the image was marked at %v: %v", ref, i.LastUsed, before, err)
		}
	}
	c.must(c.Runtime.RemoveImage(c.Ctx(), loaded.ID))
	if space, err := c.Runtime.ImageSpace(c.Ctx()); err != nil || space.Free <= 0 || space.Free >= space.Size {
		c.Errorf("space %+v: %v", space, err)
	}
}
