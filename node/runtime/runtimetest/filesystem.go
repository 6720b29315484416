package runtimetest

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal/control/api"
	"shoal/internal/durable"
	"shoal/node/runtime"
)

// packed returns a tar stream.
func (c *Case) packed(headers ...tar.Header) io.Reader {
	c.Helper()
	var raw bytes.Buffer
	w := tar.NewWriter(&raw)
	for _, h := range headers {
		text := ""
		if h.Typeflag == tar.TypeReg {
			text = "text of " + h.Name
		}
		h.Size, h.Mode = int64(len(text)), 0o644
		c.must(w.WriteHeader(&h))
		_, err := w.Write([]byte(text))
		c.must(err)
	}
	c.must(w.Close())
	return &raw
}

// unpacked reads a tar stream.
func (c *Case) unpacked(stream io.ReadCloser) map[string]string {
	c.Helper()
	files := map[string]string{}
	for r := tar.NewReader(stream); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		c.must(err)
		text, err := io.ReadAll(r)
		c.must(err)
		files[filepath.Clean(h.Name)] = string(text)
	}
	c.must(stream.Close())
	return files
}

func testFileSystem(c *Case) {
	spec := c.Container("run")
	c.must(c.Runtime.Create(c.Ctx(), spec))
	c.files(spec.ID, "/etc/before")
	_, err := c.Runtime.Start(c.Ctx(), spec.ID)
	c.must(err)
	c.Logged(spec, ready)
	c.files(spec.ID, "/etc/during")
	c.must(c.Runtime.Stop(c.Ctx(), spec.ID, "", Timeout))
	c.End(spec.ID)
	c.files(spec.ID, "/etc/after")

	changes, err := c.Runtime.Changes(c.Ctx(), spec.ID)
	c.must(err)
	for _, want := range []container.FilesystemChange{
		{Kind: container.ChangeModify, Path: "/etc"}, {Kind: container.ChangeAdd, Path: "/etc/before"},
		{Kind: container.ChangeAdd, Path: "/etc/during"},
	} {
		if !slices.Contains(changes, want) {
			c.Errorf("no %+v in %+v", want, changes)
		}
	}
	if slices.ContainsFunc(changes, func(f container.FilesystemChange) bool {
		return f.Path == "/proc" || f.Path == runtime.MarkerFile
	}) {
		c.Errorf("what was made for the container counts as a change: %+v", changes)
	}
	all, err := c.Runtime.Export(c.Ctx(), spec.ID)
	c.must(err)
	files := c.unpacked(all)
	if files["etc/after"] != "text of after" || files[Data[1:]+"/seed"] != "seed" {
		c.Errorf("exported %q", files)
	}
	if text, there := files[runtime.MarkerFile[1:]]; !there || text != "" {
		c.Errorf("%s is there: %v, with %q", runtime.MarkerFile, there, text)
	}
	if size, err := c.Runtime.DiskUsage(c.Ctx(), spec.ID); err != nil || size <= 0 {
		c.Errorf("size %d, %v", size, err)
	}
}

// files writes a file into a container, and reads it in all ways.
func (c *Case) files(id, path string) {
	c.Helper()
	at := func(path string) runtime.FilePath { return runtime.FilePath{Container: id, Path: path} }
	name := filepath.Base(path)
	c.must(c.Runtime.WritePath(c.Ctx(), at(filepath.Dir(path)),
		c.packed(tar.Header{Typeflag: tar.TypeReg, Name: name}), runtime.WriteOptions{KeepTypes: true}))
	stat, err := c.Runtime.StatPath(c.Ctx(), at(path))
	if err != nil || stat.Name != name || stat.Size != int64(len("text of "+name)) || !stat.Mode.IsRegular() {
		c.Errorf("%+v, %v", stat, err)
	}
	stream, stat, err := c.Runtime.ReadPath(c.Ctx(), at(path))
	c.must(err)
	if files := c.unpacked(stream); len(files) != 1 || files[name] != "text of "+name || stat.Name != name {
		c.Errorf("%+v %q", stat, files)
	}
	stream, stat, err = c.Runtime.ReadPath(c.Ctx(), at(filepath.Dir(path)))
	c.must(err)
	if files := c.unpacked(stream); files["etc/"+name] != "text of "+name || !stat.Mode.IsDir() {
		c.Errorf("%+v %q", stat, files)
	}
	_, err = c.Runtime.StatPath(c.Ctx(), at(path+"-not"))
	c.refused(err, errdefs.ErrNotFound, api.NotFound)
	_, _, err = c.Runtime.ReadPath(c.Ctx(), at(path+"-not"))
	c.refused(err, errdefs.ErrNotFound, api.NotFound)
	err = c.Runtime.WritePath(c.Ctx(), at(path), c.packed(), runtime.WriteOptions{})
	c.refused(err, errdefs.ErrInvalidArgument, api.Invalid)
}

// testFilesStayInside: a symbolic link of the container leads to the container's own files, never to those of the node.
func testFilesStayInside(c *Case) {
	outside := c.TempDir()
	c.must(durable.WritePlain(filepath.Join(outside, "secret"), []byte("hush"), 0o600))
	for _, running := range []bool{false, true} {
		spec := c.Container("run")
		c.must(c.Runtime.Create(c.Ctx(), spec))
		if running {
			_, err := c.Runtime.Start(c.Ctx(), spec.ID)
			c.must(err)
		}
		at := func(path string) runtime.FilePath { return runtime.FilePath{Container: spec.ID, Path: path} }
		link := func(target string) io.Reader {
			return c.packed(tar.Header{Typeflag: tar.TypeSymlink, Name: "link", Linkname: target})
		}
		for _, target := range []string{"/etc", outside} { // the second one replaces the first
			c.must(c.Runtime.WritePath(c.Ctx(), at("/"), link(target), runtime.WriteOptions{}))
		}
		stat, err := c.Runtime.StatPath(c.Ctx(), at("link"))
		if err != nil || stat.Mode&fs.ModeSymlink == 0 || stat.LinkTarget != outside {
			c.Errorf("link: %+v %v", stat, err)
		}
		_, err = c.Runtime.StatPath(c.Ctx(), at("link/secret"))
		c.refused(err, errdefs.ErrNotFound, api.NotFound)
		planted := c.packed(tar.Header{Typeflag: tar.TypeReg, Name: "planted"})
		err = c.Runtime.WritePath(c.Ctx(), at("link"), planted, runtime.WriteOptions{})
		c.refused(err, errdefs.ErrNotFound, api.NotFound)
	}
	if left, err := os.ReadDir(outside); err != nil || len(left) != 1 {
		c.Errorf("outside there is %v, %v", left, err)
	}
}
