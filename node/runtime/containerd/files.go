package containerd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"shoal/node/runtime"
)

// The files of containers are in one ramfs of the node, in a directory for each container. A ramfs keeps its files in
// memory and, unlike a tmpfs, never moves them to swap space.

func (c *Config) filePath(id string, i int) string {
	return filepath.Join(c.MemoryDir, id, strconv.Itoa(i))
}

// writeFiles writes the container's files, and then forgets their content.
func (r *Runtime) writeFiles(c *container) error {
	spec := r.read(c).Spec
	if len(spec.Files) == 0 {
		return nil
	}
	if err := r.mountMemory(); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(r.cfg.MemoryDir, spec.ID), 0o700); err != nil {
		return fmt.Errorf("create the directory for the container's secrets and configs: %w", err)
	}
	kept := slices.Clone(spec.Files)
	for i, f := range spec.Files {
		if err := writeFile(r.cfg.filePath(spec.ID, i), f); err != nil {
			return fmt.Errorf("write the file %s: %w", f.Target, err)
		}
		kept[i].Data = nil
	}
	r.mu.Lock()
	c.rec.Spec.Files = kept
	r.mu.Unlock()
	return nil
}

func writeFile(path string, f runtime.File) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(f.Data)
	return errors.Join(err, file.Chown(f.UID, f.GID), file.Chmod(fs.FileMode(f.Mode)), file.Close())
}

// mountMemory mounts the ramfs unless it is there.
func (r *Runtime) mountMemory() error {
	r.mounting.Lock()
	defer r.mounting.Unlock()
	dir := r.cfg.MemoryDir
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create the directory for in-memory files: %w", err)
	}
	var is unix.Statfs_t
	if err := unix.Statfs(dir, &is); err != nil {
		return fmt.Errorf("check the file system of %s: %w", dir, err)
	}
	if is.Type == unix.RAMFS_MAGIC {
		return nil
	}
	if err := unix.Mount("shoal", dir, "ramfs", unix.MS_NODEV|unix.MS_NOSUID, "mode=0700"); err != nil {
		return fmt.Errorf("mount a ramfs at %s: %w", dir, err)
	}
	return nil
}

// fileMounts returns the mounts of the container's files.
func (c *Config) fileMounts(spec *runtime.Container) (mounts []specs.Mount) {
	for i, f := range spec.Files {
		mounts = append(mounts, specs.Mount{
			Destination: f.Target, Type: "bind", Source: c.filePath(spec.ID, i),
			Options: []string{"rbind", "ro", "rprivate"},
		})
	}
	return mounts
}

// removeFiles removes the files of a container that has ended.
func (c *Config) removeFiles(id string) error {
	if err := c.unmountShm(id); err != nil {
		return err
	}
	if err := os.RemoveAll(filepath.Join(c.MemoryDir, id)); err != nil {
		return fmt.Errorf("remove the in-memory files of container %s: %w", id, err)
	}
	return nil
}

// sweepFiles removes the files of containers that ended while no daemon ran.
func (r *Runtime) sweepFiles() error {
	entries, err := os.ReadDir(r.cfg.MemoryDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("list the in-memory files: %w", err)
	}
	var errs []error
	for _, entry := range entries {
		if c := r.containers[entry.Name()]; c == nil || r.read(c).State == runtime.Exited {
			errs = append(errs, r.cfg.removeFiles(entry.Name()))
		}
	}
	return errors.Join(errs...)
}
