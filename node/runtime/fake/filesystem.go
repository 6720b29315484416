package fake

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/moby/go-archive/compression"
	dockercontainer "github.com/moby/moby/api/types/container"

	"shoal/internal/durable"
	"shoal/node/runtime"
	"shoal/node/runtime/filetree"
)

// tree returns the container's files. They are copied to a directory when somebody looks at them for the first time.
func (f *Runtime) tree(id string) (tree filetree.Tree, c *container, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c, err = f.find(id); err != nil {
		return tree, nil, err
	}
	if c.root == "" {
		if c.root, err = f.unpackImage(c.image); err != nil {
			return tree, nil, err
		}
		if err := durable.WritePlain(filepath.Join(c.root, runtime.MarkerFile), nil, 0o600); err != nil {
			return tree, nil, err
		}
	}
	return filetree.Tree{Root: c.root}, c, nil
}

// unpackImage copies the files of an image to a new directory. The caller holds mu.
func (f *Runtime) unpackImage(id string) (root string, err error) {
	if root, err = os.MkdirTemp("", "fake"); err != nil {
		return "", err
	}
	for _, from := range f.files[id] {
		if err := from.write(filepath.Join(root, from.header.Name)); err != nil {
			return "", errors.Join(err, os.RemoveAll(root))
		}
	}
	return root, nil
}

func fileError(at runtime.FilePath, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return runtime.NoSuchFile(at.Path, at.Container)
	}
	return err
}

// StatPath describes a file.
func (f *Runtime) StatPath(_ context.Context, at runtime.FilePath) (dockercontainer.PathStat, error) {
	tree, _, err := f.tree(at.Container)
	if err != nil {
		return dockercontainer.PathStat{}, err
	}
	stat, err := tree.Stat(at.Path)
	return stat, fileError(at, err)
}

// ReadPath returns a tar stream of a file or directory.
func (f *Runtime) ReadPath(ctx context.Context, at runtime.FilePath) (io.ReadCloser, dockercontainer.PathStat, error) {
	stat, err := f.StatPath(ctx, at)
	if err != nil {
		return nil, stat, err
	}
	tree, _, err := f.tree(at.Container)
	return stream(func(to io.Writer) error { return tree.Read(at.Path, to) }), stat, err
}

func stream(write func(io.Writer) error) io.ReadCloser {
	from, to := io.Pipe()
	go func() { to.CloseWithError(write(to)) }()
	return from
}

// WritePath unpacks a tar stream into a directory.
func (f *Runtime) WritePath(_ context.Context, at runtime.FilePath, tar io.Reader, how runtime.WriteOptions) error {
	tree, c, err := f.tree(at.Container)
	if err != nil {
		return err
	}
	if c.spec.ReadOnly {
		return runtime.Invalid("the file system of container %s is read-only", at.Container)
	}
	plain, err := compression.DecompressStream(tar)
	if err != nil {
		return runtime.Invalid("the archive for container %s cannot be read: %v", at.Container, err)
	}
	defer plain.Close()
	return fileError(at, tree.Write(at.Path, plain, how.KeepTypes, nil))
}

// Changes compares the container's files with those of its image.
func (f *Runtime) Changes(_ context.Context, id string) ([]dockercontainer.FilesystemChange, error) {
	tree, c, err := f.tree(id)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	image, err := f.unpackImage(c.image)
	f.mu.Unlock()
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(image)
	return tree.Changes(image, []string{runtime.MarkerFile})
}

// Export returns a tar stream of all files.
func (f *Runtime) Export(_ context.Context, id string) (io.ReadCloser, error) {
	tree, _, err := f.tree(id)
	if err != nil {
		return nil, err
	}
	return stream(tree.Export), nil
}

// DiskUsage returns the size of the files that the container has changed or added.
func (f *Runtime) DiskUsage(ctx context.Context, id string) (size int64, err error) {
	if c, err := f.Get(ctx, id); err != nil || c.NoFiles {
		return 0, err
	}
	changes, err := f.Changes(ctx, id)
	if err != nil {
		return 0, err
	}
	for _, c := range changes {
		stat, err := f.StatPath(ctx, runtime.FilePath{Container: id, Path: c.Path})
		if err == nil && stat.Mode.IsRegular() {
			size += stat.Size
		}
	}
	return size, nil
}
