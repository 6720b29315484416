package socklb

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/cilium/ebpf"

	"shoal/overlay/bpffs"
	"shoal/overlay/netns"
)

// Remove detaches the programs that a driver keeps at dir and unmounts the file system. It is no error if there is
// nothing.
func Remove(dir string) error { return bpffs.Remove(dir) }

// Leftover returns a driver for the hooks that an earlier process has left at dir, so that they can give their
// namespaces up. If they balance none, it removes them and returns nil.
func Leftover(dir string) (*Driver, error) {
	if !bpffs.Mounted(dir) {
		return nil, nil
	}
	used, err := balancesAny(dir)
	if err != nil || !used {
		return nil, errors.Join(err, Remove(dir))
	}
	return New(dir), nil
}

// balancesAny reports whether the hooks at dir, of any layout, balance a namespace that still exists.
func balancesAny(dir string) (used bool, err error) {
	pins, err := filepath.Glob(filepath.Join(dir, "*", "paths"))
	for _, pin := range pins {
		paths, failed := ebpf.LoadPinnedMap(pin, nil)
		if failed == nil {
			failed = bpffs.ReadAll(paths, func(_ uint64, p programPath) { used = used || netns.Exists(p.String()) })
			paths.Close()
		}
		err = errors.Join(err, failed)
	}
	if err != nil {
		return used, fmt.Errorf("inspect the socket load balancer pinned at %s: %w", dir, err)
	}
	return used, nil
}
