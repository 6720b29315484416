package fastpath

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/cilium/ebpf"

	"shoal/overlay/bpffs"
)

// table is the content of one map.
type table[K, V comparable] map[K]V

// tables is the content of the maps that Apply writes.
type tables struct {
	ways          table[programEndpoint, programDestination]
	sources       table[programTaskport, programSource]
	hosts         table[uint32, uint32]
	vteps6        table[uint32, programAddress]
	neighbors     table[programAddress, programEndpoint]
	addresses     table[uint32, programAddress]
	ports         table[programPublished, uint8]
	kernelClients table[programPrefix, uint8]
	kernelOpens   table[programPrefix, uint8]
	directHosts   table[uint32, uint8]
	directPorts   table[programServer, uint16]
}

func newTables() tables {
	return tables{table[programEndpoint, programDestination]{}, table[programTaskport, programSource]{},
		table[uint32, uint32]{}, table[uint32, programAddress]{}, table[programAddress, programEndpoint]{},
		table[uint32, programAddress]{}, table[programPublished, uint8]{}, table[programPrefix, uint8]{},
		table[programPrefix, uint8]{}, table[uint32, uint8]{}, table[programServer, uint16]{}}
}

// waysMap is the map without whose entries the programs of every layout do nothing.
const waysMap = "ways"

// byName returns all maps.
func (m *programMaps) byName() map[string]*ebpf.Map {
	return map[string]*ebpf.Map{waysMap: m.Ways, "sources": m.Sources, "hosts": m.Hosts, "neighbors": m.Neighbors,
		"addresses": m.Addresses, "ports": m.Ports, "kernel_clients": m.KernelClients, "kernel_opens": m.KernelOpens,
		"frontends": m.Frontends, "slots": m.Slots, "lease": m.Lease, "hops": m.Hops, "carried": m.Carried,
		"choices": m.Choices, "direct_hosts": m.DirectHosts, "direct_ports": m.DirectPorts, "vteps6": m.Vteps6}
}

// openMaps opens the maps that are pinned in dir, or makes them.
func openMaps(spec *ebpf.CollectionSpec, dir string) (*programMaps, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	maps := &programMaps{}
	only := &ebpf.CollectionSpec{Maps: map[string]*ebpf.MapSpec{}, Types: spec.Types, ByteOrder: spec.ByteOrder}
	for name := range maps.byName() {
		m := spec.Maps[name].Copy()
		m.Pinning = ebpf.PinByName
		only.Maps[name] = m
	}
	if err := only.LoadAndAssign(maps, &ebpf.CollectionOptions{Maps: ebpf.MapOptions{PinPath: dir}}); err != nil {
		return nil, err
	}
	return maps, nil
}

// pin pins the maps again that somebody has unpinned.
func (k *Kernel) pin() (changes []string, err error) {
	for name, m := range k.maps.byName() {
		if pin := filepath.Join(k.dir(), name); !exists(pin) {
			if err := errors.Join(m.Unpin(), m.Pin(pin)); err != nil {
				return changes, err
			}
			changes = append(changes, "fast path: pin the map "+name)
		}
	}
	return changes, nil
}

// forgetWays empties the ways that an earlier process has pinned in the directories that match the pattern. The filters
// of links go on with their maps when these are unpinned. Without ways they leave all frames to the kernel.
func forgetWays(pattern string) error {
	pins, err := filepath.Glob(filepath.Join(pattern, waysMap))
	for _, pin := range pins {
		m, failed := ebpf.LoadPinnedMap(pin, nil)
		if failed == nil {
			failed = errors.Join(empty(m), m.Close())
		}
		err = errors.Join(err, failed)
	}
	return err
}

// empty deletes all entries of a map, whose layout may be another version's.
func empty(m *ebpf.Map) error {
	for {
		key, err := m.NextKeyBytes(nil)
		if key == nil || err != nil {
			return err
		}
		if err := m.Delete(key); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return fmt.Errorf("clear %s: %w", m, err)
		}
	}
}

// readTables reads the maps.
func (k *Kernel) readTables() (t tables, err error) {
	m, t := k.maps, newTables()
	return t, errors.Join(t.ways.read(m.Ways), t.sources.read(m.Sources), t.hosts.read(m.Hosts),
		t.neighbors.read(m.Neighbors), t.addresses.read(m.Addresses), t.ports.read(m.Ports),
		t.kernelClients.read(m.KernelClients), t.kernelOpens.read(m.KernelOpens),
		t.directHosts.read(m.DirectHosts), t.directPorts.read(m.DirectPorts), t.vteps6.read(m.Vteps6))
}

// add writes the entries that are missing or different. Those come last by which the programs begin to take packets.
func (m *programMaps) add(have, want tables) error {
	return errors.Join(want.vteps6.put(m.Vteps6, have.vteps6),
		want.hosts.put(m.Hosts, have.hosts), want.sources.put(m.Sources, have.sources),
		want.neighbors.put(m.Neighbors, have.neighbors), want.ways.put(m.Ways, have.ways),
		want.kernelClients.put(m.KernelClients, have.kernelClients),
		want.kernelOpens.put(m.KernelOpens, have.kernelOpens), want.addresses.put(m.Addresses, have.addresses),
		want.directHosts.put(m.DirectHosts, have.directHosts), want.directPorts.put(m.DirectPorts, have.directPorts),
		want.ports.put(m.Ports, have.ports))
}

// remove deletes the entries that are not wanted, in the opposite order.
func (m *programMaps) remove(have, want tables) error {
	return errors.Join(want.ports.drop(m.Ports, have.ports), want.directPorts.drop(m.DirectPorts, have.directPorts),
		want.directHosts.drop(m.DirectHosts, have.directHosts), want.addresses.drop(m.Addresses, have.addresses),
		want.kernelOpens.drop(m.KernelOpens, have.kernelOpens),
		want.kernelClients.drop(m.KernelClients, have.kernelClients), want.ways.drop(m.Ways, have.ways),
		want.neighbors.drop(m.Neighbors, have.neighbors), want.sources.drop(m.Sources, have.sources),
		want.hosts.drop(m.Hosts, have.hosts), want.vteps6.drop(m.Vteps6, have.vteps6))
}

// differences describes what add and remove would do.
func differences(have, want tables) (out []string) {
	for key, to := range want.ways.missing(have.ways) {
		out = append(out, fmt.Sprintf("fast path: forward %s to %s", key, want.nameOf(to)))
	}
	for _, key := range want.ways.extra(have.ways) {
		out = append(out, fmt.Sprintf("fast path: remove %s", key))
	}
	slices.Sort(out)
	return slices.Concat(out, want.sources.describe("the addresses of %d tasks", have.sources),
		want.hosts.describe("the links to %d nodes", have.hosts),
		want.vteps6.describe("the IPv6 addresses of %d nodes", have.vteps6),
		want.neighbors.describe("%d IPv6 addresses of tasks", have.neighbors),
		want.addresses.describe("%d host addresses", have.addresses),
		want.ports.describe("%d published ports", have.ports),
		want.kernelClients.describe("%d client prefixes", have.kernelClients),
		want.kernelOpens.describe("%d client prefixes for new connections", have.kernelOpens),
		want.directHosts.describe("%d nodes for direct return", have.directHosts),
		want.directPorts.describe("%d ports for direct return", have.directPorts))
}

// String returns the hardware address and the network.
func (e programEndpoint) String() string {
	vni := binary.BigEndian.Uint32(binary.NativeEndian.AppendUint32(nil, e.Vni)) >> 8
	return fmt.Sprintf("%s of VNI %d", net.HardwareAddr(e.Mac[:]), vni)
}

// nameOf returns where the frames for a destination go.
func (t tables) nameOf(d programDestination) string {
	if d.Vtep == 0 && d.Port == 0 {
		return "the load balancer for published ports"
	}
	if d.Vtep == 0 {
		return fmt.Sprintf("the task behind link %d", d.Port)
	}
	if vtep, found := t.vteps6[d.Vtep]; found {
		return "VTEP " + vtep.addr().String()
	}
	return "VTEP " + net.IP(binary.NativeEndian.AppendUint32(nil, d.Vtep)).String()
}

// read adds the entries of a map.
func (t table[K, V]) read(m *ebpf.Map) error {
	if err := bpffs.ReadAll(m, func(key K, value V) { t[key] = value }); err != nil {
		return fmt.Errorf("read %s: %w", m, err)
	}
	return nil
}

// missing returns the entries that have lacks, or has differently.
func (t table[K, V]) missing(have table[K, V]) table[K, V] {
	out := table[K, V]{}
	for key, value := range t {
		if before, there := have[key]; !there || before != value {
			out[key] = value
		}
	}
	return out
}

// extra returns the keys of have that are not in t.
func (t table[K, V]) extra(have table[K, V]) (out []K) {
	for key := range have {
		if _, stays := t[key]; !stays {
			out = append(out, key)
		}
	}
	return out
}

// describe says how many entries of have differ, if any. what has a verb for the number.
func (t table[K, V]) describe(what string, have table[K, V]) []string {
	if n := len(t.missing(have)) + len(t.extra(have)); n > 0 {
		return []string{"fast path: correct " + fmt.Sprintf(what, n)}
	}
	return nil
}

// replace puts some entries in the place of others.
func (t table[K, V]) replace(old, now table[K, V]) {
	for key := range old {
		delete(t, key)
	}
	for key, value := range now {
		t[key] = value
	}
}

// put writes the entries that have lacks to the map.
func (t table[K, V]) put(m *ebpf.Map, have table[K, V]) error {
	var keys []K
	var values []V
	for key, value := range t.missing(have) {
		keys, values = append(keys, key), append(values, value)
	}
	if len(keys) == 0 {
		return nil
	}
	if _, err := m.BatchUpdate(keys, values, nil); err != nil {
		return fmt.Errorf("write %d entries to %s: %w", len(keys), m, err)
	}
	return nil
}

// drop deletes the keys that only have has from the map.
func (t table[K, V]) drop(m *ebpf.Map, have table[K, V]) error {
	for _, key := range t.extra(have) {
		if err := m.Delete(key); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return fmt.Errorf("delete %v from %s: %w", key, m, err)
		}
	}
	return nil
}

// Traffic is what the programs have carried between clients of one published port and one task.
type Traffic struct {
	Protocol uint8
	// Entry is the published port, and Server where it leads.
	Entry  uint16
	Server netip.AddrPort
	// VRID is that of the port's Frontend.
	VRID uint8
	// In is towards the task, Out from it. Bytes include the IP headers.
	PacketsIn, PacketsOut, BytesIn, BytesOut uint64
}

// Traffic returns what the programs have carried past the balancer of published ports. Where there are thousands of
// servers, the counts of those that had no packet for the longest time begin at 0 again.
func (k *Kernel) Traffic() (out []Traffic, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.maps == nil {
		return nil, nil
	}
	var key programServer
	var processors []programTraffic
	entries := k.maps.Carried.Iterate()
	for entries.Next(&key, &processors) {
		t := Traffic{Protocol: key.Proto, Entry: toPort(key.Entry), VRID: key.Vrid,
			Server: netip.AddrPortFrom(key.Address.addr(), toPort(key.Port))}
		for _, p := range processors {
			t.PacketsIn, t.PacketsOut = t.PacketsIn+p.Packets[0], t.PacketsOut+p.Packets[1]
			t.BytesIn, t.BytesOut = t.BytesIn+p.Bytes[0], t.BytesOut+p.Bytes[1]
		}
		out = append(out, t)
	}
	if err := entries.Err(); err != nil {
		return nil, fmt.Errorf("read the traffic counters of published ports: %w", err)
	}
	return out, nil
}
