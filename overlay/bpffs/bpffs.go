// Package bpffs mounts and removes the BPF file systems in which Shoal pins its eBPF programs and maps. Pinned objects
// keep working while Shoal is not running. The package never loads a program.
package bpffs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// Mounted reports whether dir is such a file system.
func Mounted(dir string) bool {
	var stat unix.Statfs_t
	return unix.Statfs(dir, &stat) == nil && uint32(stat.Type) == unix.BPF_FS_MAGIC
}

// Mount makes dir such a file system, unless it is one. Only root can read it.
func Mount(dir string) error {
	if Mounted(dir) {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := unix.Mount("bpf", dir, "bpf", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "mode=0700"); err != nil {
		return fmt.Errorf("mount a BPF file system at %s: %w", dir, err)
	}
	return nil
}

// Unpin deletes the pins in the directories that match the pattern. Their programs are detached even if some other
// mount namespace still has the file system.
func Unpin(pattern string) error {
	pins, err := filepath.Glob(filepath.Join(pattern, "*"))
	for _, pin := range pins {
		err = errors.Join(err, os.Remove(pin))
	}
	return err
}

// Remove deletes all pins, which lie one directory below dir, and unmounts dir. It is no error if there is none.
func Remove(dir string) error {
	if !Mounted(dir) {
		return nil
	}
	err := errors.Join(Unpin(filepath.Join(dir, "*")), unix.Unmount(dir, unix.MNT_DETACH))
	if removed := os.Remove(dir); !errors.Is(removed, fs.ErrNotExist) {
		err = errors.Join(err, removed)
	}
	if err != nil {
		return fmt.Errorf("remove the eBPF objects pinned at %s: %w", dir, err)
	}
	return nil
}

// batchSize is how many entries are read with one system call. More save little time, and each read of a map allocates
// room for so many.
const batchSize = 256

// ReadAll calls f with every entry of a map.
func ReadAll[K, V any](m *ebpf.Map, f func(K, V)) error {
	size := min(batchSize, int(m.MaxEntries()))
	keys, values := make([]K, size), make([]V, size)
	var at ebpf.MapBatchCursor
	for {
		n, err := m.BatchLookup(&at, keys, values, nil)
		for i := range n {
			f(keys[i], values[i])
		}
		if errors.Is(err, ebpf.ErrKeyNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}
