package containerd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"

	"shoal/node/runtime"
)

// addMarker makes runtime.MarkerFile in a container's new file system, which is not mounted yet. A mount just for this
// would make every start slower.
func addMarker(rootfs []mount.Mount) error {
	path := filepath.Join(ownLayer(rootfs), runtime.MarkerFile)
	file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o755)
	if errors.Is(err, fs.ErrExist) { // it is the image's
		return nil
	}
	if err != nil {
		return fmt.Errorf("create %s in the container: %w", runtime.MarkerFile, err)
	}
	return file.Close()
}

// ownLayer returns the directory for what a container writes: the upper one of an overlay, or, if the snapshotter has
// copied the image or the image is empty, the only one.
func ownLayer(rootfs []mount.Mount) string {
	dir := ""
	for _, m := range rootfs {
		dir = m.Source
		for _, option := range m.Options {
			if upper, is := strings.CutPrefix(option, "upperdir="); is {
				return upper
			}
		}
	}
	return dir
}
