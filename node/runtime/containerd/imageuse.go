package containerd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"shoal/node/runtime"
)

// usedLabel has the time of an image's last use. Writing it sets the record's UpdatedAt, which is Image.LastUsed.
const usedLabel = "shoal.used"

// MarkUsed sets the time of the last use on every name of the images.
func (r *Runtime) MarkUsed(ctx context.Context, ids []string) error {
	ctx = r.scope(ctx)
	all, err := r.client.ImageService().List(ctx)
	if err != nil {
		return fmt.Errorf("list the images: %w", err)
	}
	for _, named := range all {
		if f, err := r.facts(ctx, named.Target); err != nil || !slices.Contains(ids, f.id.String()) {
			continue
		}
		named.Labels = map[string]string{usedLabel: time.Now().UTC().Format(time.RFC3339)}
		if _, err := r.names.Store.Update(ctx, named, "labels."+usedLabel); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("record the use of image %s: %w", named.Name, err)
		}
	}
	return nil
}

// ImageSpace measures the file system on which containerd has unpacked the images.
func (r *Runtime) ImageSpace(ctx context.Context) (runtime.Space, error) {
	dir, err := r.imageDir(ctx)
	if err != nil {
		return runtime.Space{}, err
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return runtime.Space{}, fmt.Errorf("get the free space of %s: %w", dir, err)
	}
	block := uint64(fs.Bsize)
	return runtime.Space{Free: int64(fs.Bavail * block), Size: int64(fs.Blocks * block), Dir: dir}, nil
}

// contentPlugin is the filter that selects containerd's content store.
const contentPlugin = "type==io.containerd.content.v1"

// imageDir returns the snapshotter's directory. Old versions of containerd report only the directory of the content
// store, which is beside it.
func (r *Runtime) imageDir(ctx context.Context) (string, error) {
	for _, plugin := range []string{"type==io.containerd.snapshotter.v1,id==" + r.snapshotter, contentPlugin} {
		if dir, err := r.pluginRoot(ctx, plugin); dir != "" || err != nil {
			return dir, err
		}
	}
	return "", fmt.Errorf("containerd did not report its image directory")
}

// pluginRoot returns the directory of the containerd plugin that the filter selects, or "" if the plugin reports none.
// It queries containerd only once for each filter.
func (r *Runtime) pluginRoot(ctx context.Context, filter string) (string, error) {
	if dir, known := r.images.pluginRoots.Load(filter); known {
		return dir.(string), nil
	}
	answer, err := r.client.IntrospectionService().Plugins(ctx, filter)
	if err != nil {
		return "", fmt.Errorf("get containerd's image directory: %w", err)
	}
	dir := ""
	for _, p := range answer.Plugins {
		dir = cmp.Or(dir, p.Exports["root"])
	}
	r.images.pluginRoots.Store(filter, dir)
	return dir, nil
}
