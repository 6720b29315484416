package volume

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"shoal/control/api"
)

// isBind reports whether the volume is a bind mount of a directory of the host.
func (r *record) isBind() bool {
	options := strings.Split(r.Options["o"], ",")
	return r.Driver == api.LocalVolumeDriver && (slices.Contains(options, "bind") || slices.Contains(options, "rbind"))
}

// filesystemOf returns the type of the file system that stores a bind volume. It returns "" for other volumes, and if
// the type is unknown. The result is exact while the volume is mounted, and a prediction otherwise.
func (s *Store) filesystemOf(r *record) string {
	if !r.isBind() {
		return ""
	}
	mounts, err := s.cfg.Kernel.Filesystems()
	if err != nil {
		s.cfg.Logger.Warn("failed to detect the file system of a volume", "volume", r.Name, "error", err)
		return ""
	}
	if root, err := filepath.EvalSymlinks(s.dir(r.Name)); err == nil && mounts[filepath.Join(root, dataDir)] != "" {
		return mounts[filepath.Join(root, dataDir)]
	}
	return filesystemAt(mounts, r.Options["device"])
}

// maxSymlinks is the number of symbolic links that Linux follows in a path.
const maxSymlinks = 40

// filesystemAt returns the type of the file system that contains a path. Unlike statfs, it cannot block on a file
// server that is down, because it reads symbolic links only on local file systems.
func filesystemAt(mounts map[string]string, path string) string {
	dir, kind, rest := "/", mounts["/"], strings.Split(path, "/")
	for links := 0; len(rest) > 0; {
		next := filepath.Join(dir, rest[0])
		rest = rest[1:]
		if mounts[next] != "" {
			kind = mounts[next]
		} else if !api.IsSharedFilesystem(kind) && kind != "autofs" && !strings.HasPrefix(kind, "fuse") {
			if target, err := os.Readlink(next); err == nil {
				if links++; links > maxSymlinks {
					return ""
				}
				if !filepath.IsAbs(target) {
					target = filepath.Join(dir, target)
				}
				next, kind, rest = "/", mounts["/"], append(strings.Split(target, "/"), rest...)
			}
		}
		dir = next
	}
	return kind
}
