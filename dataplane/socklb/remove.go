package socklb

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/cilium/ebpf"

	"shoal/overlay/bpffs"
	"shoal/overlay/netns"
)

// Remove detaches the programs that are pinned in dir, if any, and unmounts the file system.
func Remove(dir string) error { return bpffs.Remove(dir) }

// Leftover returns a driver for the programs that a previous process has pinned in dir, so that another driver can take
// over their namespaces. If the programs serve no namespace, Leftover removes them and returns nil.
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

// balancesAny reports whether the programs in dir, of any layout, serve a namespace that still exists.
func balancesAny(dir string) (used bool, err error) {
	pins, err := filepath.Glob(filepath.Join(dir, "*", "paths"))
	for _, pin := range pins {
		paths, failed := ebpf.LoadPinnedMap(pin, nil)
		if failed == nil {
			failed = bpffs.ReadAll(paths, func(_ uint64, p bpfNetnsPath) { used = used || netns.Exists(p.String()) })
			paths.Close()
		}
		err = errors.Join(err, failed)
	}
	if err != nil {
		return used, fmt.Errorf("inspect the socket load balancer pinned at %s: %w", dir, err)
	}
	return used, nil
}
