package fastpath

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/cilium/ebpf"
)

// initialEntries is the size with which hash maps are created. The kernel allocates 16 bytes for each possible entry
// of a hash map, and cannot resize it. A map is therefore replaced by a map of the size in bpf/maps.h before it is more
// than half full. Maps never shrink.
const initialEntries = 4096

// initialSize returns the size with which to open a map. A previous process may have pinned it with its full size.
func initialSize(spec *ebpf.MapSpec, pin string) uint32 {
	if spec.Type != ebpf.Hash {
		return spec.MaxEntries
	}
	if m, err := ebpf.LoadPinnedMap(pin, nil); err == nil { // openMaps reports a pin that is unusable
		defer m.Close()
		if m.MaxEntries() == spec.MaxEntries {
			return spec.MaxEntries
		}
	}
	return min(initialEntries, spec.MaxEntries)
}

// demand is the number of entries that a map must store.
type demand struct {
	name    string
	field   **ebpf.Map // in bpfMaps
	entries int
}

func (m *bpfMaps) tableDemands(t tables) []demand {
	return []demand{{fdbMapName, &m.Ways, len(t.fdb)}, {"sources", &m.Sources, len(t.sources)},
		{"hosts", &m.Hosts, len(t.hosts)}, {"vteps6", &m.Vteps6, len(t.vteps6)},
		{"neighbors", &m.Neighbors, len(t.neighbors)}, {"addresses", &m.Addresses, len(t.addresses)},
		{"ports", &m.Ports, len(t.ports)}, {"direct_hosts", &m.DirectHosts, len(t.directHosts)},
		{"direct_ports", &m.DirectPorts, len(t.directPorts)}}
}

func (m *bpfMaps) frontendDemands(frontends []*Frontend) []demand {
	slots := 0
	for _, f := range frontends {
		slots += len(f.Slots)
	}
	return []demand{{"frontends", &m.Frontends, len(frontends)}, {"slots", &m.Slots, slots}}
}

// grow replaces the maps that are too small by copies of the full size, and reloads the attached programs. Traffic
// stays on the fast path, because both copies have the same entries until all programs are replaced.
func (dp *Datapath) grow(demands []demand) error {
	grown := false
	for _, d := range demands {
		old, spec := *d.field, dp.spec.Maps[d.name]
		if d.entries <= initialEntries/2 || old.MaxEntries() == spec.MaxEntries {
			continue
		}
		if !dp.ownsPrograms { // the constants of a previous process's programs are unknown
			if err := dp.stop(); err != nil {
				return err
			}
		}
		larger, err := copyMap(old, spec)
		if err == nil {
			pin := filepath.Join(dp.dir(), d.name)
			*d.field, grown = larger, true
			err = errors.Join(dp.closePrograms(), old.Close(), removePin(pin), larger.Pin(pin))
		}
		if err != nil {
			return fmt.Errorf("enlarge the eBPF map %s: %w", d.name, err)
		}
	}
	if !grown {
		return nil
	}
	return dp.reloadPrograms()
}

// copyMap creates a map with the entries of another map.
func copyMap(from *ebpf.Map, spec *ebpf.MapSpec) (*ebpf.Map, error) {
	to, err := ebpf.NewMap(spec)
	if err != nil {
		return nil, err
	}
	key, value := make([]byte, from.KeySize()), make([]byte, from.ValueSize())
	entries := from.Iterate()
	for err == nil && entries.Next(key, value) {
		err = to.Put(key, value)
	}
	if err := errors.Join(err, entries.Err()); err != nil {
		return nil, errors.Join(err, to.Close())
	}
	return to, nil
}

// closePrograms empties the cache of loaded programs. Attached programs keep running.
func (dp *Datapath) closePrograms() (err error) {
	for _, p := range dp.programs {
		err = errors.Join(err, p.Close())
	}
	clear(dp.programs)
	return err
}

// reloadPrograms atomically replaces each attached program by a program that uses the current maps.
func (dp *Datapath) reloadPrograms() error {
	for pin, a := range dp.attached {
		if !a.present() { // the link was deleted, or the next full Apply repairs the attachment
			continue
		}
		p, err := dp.load(a.config)
		if err != nil {
			return err
		}
		if err := a.Update(p); err != nil && a.present() {
			return fmt.Errorf("replace the eBPF program %s: %w", pin, err)
		}
	}
	return nil
}
