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

// layout is the name of the directory that has the pins. A change of the maps in socklb.c needs another name, since
// programs of one version cannot use the maps of another. These rules keep connections when the version changes:
//
//   - A new map needs no other layout.
//   - namespaces has the same form in every layout.
//   - The maps in socketMaps keep their names as long as the meaning of what is in them.
const layout = "1"

// socketMaps lists the maps that know open sockets. A new layout goes on with them where they have not changed.
var socketMaps = []string{"connections", "datagrams"}

// oldHooks are those that a version with another layout has left. Both versions may be attached at the same time: one
// replaces a virtual IP, and the other finds nothing to replace. They go on for each namespace until this version
// balances it, and for the connections that they alone know until these are closed.
type oldHooks struct {
	dir string
	namespaces
	connections *ebpf.Map // nil if this version goes on with it
}

// findOld looks for hooks of other layouts, and pins the maps that this one reuses.
func (h *hooks) findOld(spec *ebpf.CollectionSpec) error {
	entries, err := os.ReadDir(filepath.Dir(h.dir))
	for _, entry := range entries {
		dir := filepath.Join(filepath.Dir(h.dir), entry.Name())
		if dir == h.dir || !entry.IsDir() { // the file system has files of its own
			continue
		}
		o, failed := openOld(dir)
		if errors.Is(failed, fs.ErrNotExist) { // somebody was about to remove it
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

func openOld(dir string) (o oldHooks, err error) {
	o.dir = dir
	for name, m := range map[string]**ebpf.Map{
		"tables": &o.tables, "paths": &o.paths, "connections": &o.connections} {
		if *m, err = ebpf.LoadPinnedMap(filepath.Join(dir, name), nil); err != nil {
			o.close()
			return o, err
		}
	}
	return o, nil
}

// reuseMaps pins the maps of the other layout that this one can use, unless it has some of its own.
func (h *hooks) reuseMaps(o oldHooks, spec *ebpf.CollectionSpec) error {
	for _, name := range socketMaps {
		own := filepath.Join(h.dir, name)
		if _, err := os.Stat(own); !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		m, err := ebpf.LoadPinnedMap(filepath.Join(o.dir, name), nil)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		if m, err = unpinned(m); err != nil {
			return err
		}
		if spec.Maps[name].Compatible(m) == nil {
			err = m.Pin(own)
		}
		if err = errors.Join(err, m.Close()); err != nil {
			return err
		}
	}
	return nil
}

// unpinned returns the same map without its path, so that Pin makes another pin rather than move it.
func unpinned(m *ebpf.Map) (*ebpf.Map, error) {
	defer m.Close()
	return m.Clone()
}

// keepForeign closes the connections of other layouts that this one reuses.
func (h *hooks) keepForeign() error {
	own, err := h.programs.Connections.Info()
	if err != nil {
		return err
	}
	id, _ := own.ID()
	for i, o := range h.old {
		info, err := o.connections.Info()
		if err != nil {
			return err
		}
		if other, _ := info.ID(); other == id {
			o.connections.Close()
			h.old[i].connections = nil
		}
	}
	return nil
}

// takeOver ends what the hooks of other layouts do for a namespace that this one balances now. It detaches those that
// have nothing left to do.
func (h *hooks) takeOver(cookie uint64) (err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var left []oldHooks
	for _, o := range h.old {
		busy, failed := o.leave(cookie)
		if failed == nil && !busy {
			o.close()
			failed = removeLayout(o.dir)
		} else {
			left = append(left, o)
		}
		err = errors.Join(err, failed)
	}
	h.old = left
	return err
}

// leave gives up a namespace. It reports whether the hooks still have something to do. It looks for that only when it
// comes for a namespace the second time, because the other namespaces are about to follow the first time.
func (o oldHooks) leave(cookie uint64) (busy bool, err error) {
	if had, err := o.forget(cookie); had || err != nil {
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

func (o oldHooks) close() {
	for _, m := range []*ebpf.Map{o.tables, o.paths, o.connections} {
		m.Close()
	}
}

func removeLayout(dir string) error { return errors.Join(bpffs.Unpin(dir), os.Remove(dir)) }
