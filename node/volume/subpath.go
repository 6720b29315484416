package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"shoal/control/api"
	"shoal/internal/durable"
)

// subpath returns the path of the part of a mounted volume that the container gets. That part is mounted on a path of
// its own. Otherwise whoever can write to the volume could replace it with a link to a directory of the node before
// the container starts.
func (s *Store) subpath(ctx context.Context, whole string, u *Use) (string, error) {
	if u.Subpath == "" {
		return whole, nil
	}
	root, err := os.OpenRoot(whole)
	if err != nil {
		return "", err
	}
	defer root.Close()
	info, err := root.Stat(u.Subpath)
	if errors.Is(err, fs.ErrNotExist) {
		if err = root.MkdirAll(u.Subpath, 0o755); err == nil {
			info, err = root.Stat(u.Subpath)
		}
	}
	if err == nil && !info.IsDir() && !info.Mode().IsRegular() {
		err = api.Errorf(api.Invalid, "not a directory or a regular file")
	}
	if err != nil {
		return "", fmt.Errorf("subpath %s: %w", u.Subpath, err)
	}
	part, err := root.OpenFile(u.Subpath, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return "", fmt.Errorf("subpath %s: %w", u.Subpath, err)
	}
	defer part.Close()
	return s.bindSubpath(ctx, part, info.IsDir(), u)
}

// subpathDir returns the directory that holds the mount of a subpath.
func (s *Store) subpathDir(volume, mountID string) string {
	return filepath.Join(s.dir(volume), "_sub", mountID)
}

func (s *Store) bindSubpath(ctx context.Context, part *os.File, isDir bool, u *Use) (string, error) {
	if err := s.removeSubpaths(ctx, u.Name, u.mountID()); err != nil { // of an earlier run
		return "", err
	}
	dir := s.subpathDir(u.Name, u.mountID())
	target := filepath.Join(dir, "mount")
	err := os.MkdirAll(dir, 0o700)
	if err == nil && isDir {
		err = os.Mkdir(target, 0o700)
	} else if err == nil {
		err = durable.WritePlain(target, nil, 0o600)
	}
	if err != nil {
		return "", err
	}
	// The open file cannot be replaced any more.
	source := fmt.Sprintf("/proc/self/fd/%d", part.Fd())
	return target, s.cfg.Kernel.Mount(ctx, source, target, "none", "rbind")
}

func (s *Store) removeSubpaths(ctx context.Context, volume, mountID string) error {
	dir := s.subpathDir(volume, mountID)
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return DeleteTree(ctx, s.cfg.Kernel, dir)
}
