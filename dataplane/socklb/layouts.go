package socklb

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"

	"shoal/overlay/bpffs"
)

// layout names the directory that contains the pins. It must change whenever the format or meaning of a map in socklb.c
// changes, because the programs of one version cannot use the maps of another version. These rules keep connections
// open during an upgrade:
//
//   - Adding a map does not require a new layout.
//   - The maps in namespaceMaps have the same format in every layout.
//   - The maps in socketMaps keep their names as long as their contents keep their meaning.
const layout = "1"

// socketMaps lists the maps that describe open sockets. A new layout reuses them if their format is unchanged.
var socketMaps = []string{"connections", "datagrams"}

// oldLayout is the set of programs and maps that a version with another layout has left attached. Both versions can be
// attached at the same time: the first program translates a virtual IP, and the second finds nothing to translate.
//
// The old programs keep serving a namespace until this version has written its own table for the namespace. They are
// removed when they serve no namespace, and all connections that only they know are closed.
type oldLayout struct {
	dir string
	namespaceMaps
	connections *ebpf.Map // nil if this layout reuses the map
}

// findOldLayouts opens the other layouts in the BPF file system, and pins the maps that this layout can reuse.
func (h *hooks) findOldLayouts(spec *ebpf.CollectionSpec) error {
	entries, err := os.ReadDir(filepath.Dir(h.dir))
	for _, entry := range entries {
		dir := filepath.Join(filepath.Dir(h.dir), entry.Name())
		if dir == h.dir || !entry.IsDir() { // bpffs has its own files in the root directory
			continue
		}
		o, failed := openOldLayout(dir)
		if errors.Is(failed, fs.ErrNotExist) { // a previous process has partly removed the layout
			failed = removeLayout(dir)
		} else if failed == nil {
			h.old = append(h.old, o)
			failed = h.reuseMaps(o, spec)
		}
		if failed != nil {
			err = errors.Join(err, fmt.Errorf("take over the eBPF socket hooks pinned at %s: %w", dir, failed))
		}
	}
	return err
}

func openOldLayout(dir string) (o oldLayout, err error) {
	o.dir = dir
	targets := map[string]**ebpf.Map{"tables": &o.tables, "paths": &o.paths, "connections": &o.connections}
	for name, m := range targets {
		if *m, err = ebpf.LoadPinnedMap(filepath.Join(dir, name), nil); err != nil {
			o.close()
			return o, err
		}
	}
	return o, nil
}

// reuseMaps pins the compatible socketMaps of an old layout in this layout's directory, unless they exist there.
func (h *hooks) reuseMaps(o oldLayout, spec *ebpf.CollectionSpec) error {
	for _, name := range socketMaps {
		pin := filepath.Join(h.dir, name)
		if _, err := os.Stat(pin); !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		m, err := ebpf.LoadPinnedMap(filepath.Join(o.dir, name), nil)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		if m, err = cloneUnpinned(m); err != nil {
			return err
		}
		if spec.Maps[name].Compatible(m) == nil {
			err = m.Pin(pin)
		}
		if err = errors.Join(err, m.Close()); err != nil {
			return err
		}
	}
	return nil
}

// cloneUnpinned closes m and returns the same map without a pin path, so that Pin adds a pin instead of moving it.
func cloneUnpinned(m *ebpf.Map) (*ebpf.Map, error) {
	defer m.Close()
	return m.Clone()
}

// closeReusedMaps closes the connections map of each old layout that shares it with this layout. The entries of a
// shared map are no reason to keep the old programs.
func (h *hooks) closeReusedMaps() error {
	current, err := h.objects.Connections.Info()
	if err != nil {
		return err
	}
	currentID, _ := current.ID()
	for i, o := range h.old {
		info, err := o.connections.Info()
		if err != nil {
			return err
		}
		if id, _ := info.ID(); id == currentID {
			o.connections.Close()
			h.old[i].connections = nil
		}
	}
	return nil
}

// takeOver removes a namespace from the old layouts, after this layout has a table for it. It detaches the old layouts
// that are no longer in use.
func (h *hooks) takeOver(cookie uint64) (err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var remaining []oldLayout
	for _, o := range h.old {
		inUse, failed := o.release(cookie)
		if failed == nil && !inUse {
			o.close()
			failed = removeLayout(o.dir)
		} else {
			remaining = append(remaining, o)
		}
		err = errors.Join(err, failed)
	}
	h.old = remaining
	return err
}

// release removes a namespace from the old layout, and reports whether the layout is still in use. A call that removes
// a table does not check, and reports true, because the other namespaces are usually about to be taken over as well.
func (o oldLayout) release(cookie uint64) (inUse bool, err error) {
	if removed, err := o.remove(cookie); removed || err != nil {
		return true, err
	}
	if err := o.sweep(); err != nil {
		return true, err
	}
	for _, m := range []*ebpf.Map{o.paths, o.connections} {
		if m == nil {
			continue
		}
		if key, err := m.NextKeyBytes(nil); key != nil || err != nil {
			return true, err
		}
	}
	return false, nil
}

func (o oldLayout) close() {
	for _, m := range []*ebpf.Map{o.tables, o.paths, o.connections} {
		m.Close()
	}
}

func removeLayout(dir string) error { return errors.Join(bpffs.Unpin(dir), os.Remove(dir)) }
