package socklb

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/overlay/bpffs"
	"shoal/overlay/netns"
)

// serviceTable is the inner eBPF map that contains the services of one namespace.
type serviceTable struct {
	hooks     *hooks
	namespace string
	cookie    uint64
	bpfMap    *ebpf.Map // nil if the namespace has no table
	entries   entries   // nil unless openTable has read them
	size      int       // number of entries
	sum       uint64    // checksum of all entries
}

// cookieOf returns the cookie by which the eBPF programs identify a network namespace. The kernel never reuses a
// cookie.
func cookieOf(namespace string) (cookie uint64, err error) {
	err = netns.Do(namespace, func() error {
		fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		cookie, err = unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_NETNS_COOKIE)
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("find the cookie of network namespace %q: %w", namespace, err)
	}
	return cookie, nil
}

// openTable reads the table of the namespace. The caller closes it.
func (h *hooks) openTable(namespace string) (*serviceTable, error) {
	cookie, err := cookieOf(namespace)
	if err != nil {
		return nil, err
	}
	t, err := h.findTable(namespace, cookie)
	if err != nil || t.bpfMap == nil {
		return t, err
	}
	if t.entries, err = readEntries(t.bpfMap); err != nil {
		t.close()
		return nil, fmt.Errorf("read the eBPF service map of network namespace %q: %w", namespace, err)
	}
	t.size, t.sum = len(t.entries), t.entries.checksum()
	return t, nil
}

// findTable opens the table of the namespace without reading it. The caller closes it.
func (h *hooks) findTable(namespace string, cookie uint64) (*serviceTable, error) {
	t := &serviceTable{hooks: h, namespace: namespace, cookie: cookie}
	err := h.objects.Tables.Lookup(cookie, &t.bpfMap)
	if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return nil, fmt.Errorf("find the eBPF service map of network namespace %q: %w", namespace, err)
	}
	return t, nil
}

func readEntries(m *ebpf.Map) (entries, error) {
	out := entries{}
	return out, bpffs.ReadAll(m, func(k bpfServiceKey, v bpfServiceEntry) { out[k] = v })
}

func (t *serviceTable) close() {
	if t.bpfMap != nil {
		t.bpfMap.Close()
	}
}

func (t *serviceTable) decode() (d lb.Desired, intact bool) { return t.entries.decode(t.namespace) }

// minEntries is the minimum capacity of a table. A new table has 25% spare capacity, rounded up to a power of two as in
// the kernel. A larger table would take longer to read.
const minEntries = 64

// replace atomically replaces the table with a new map, or removes it if there are no services.
func (t *serviceTable) replace(desired lb.Desired) error {
	desired, err := desired.Normalize()
	if err != nil {
		return err
	}
	want := encode(desired)
	if len(want) == 0 {
		t.close()
		t.bpfMap, t.size, t.sum = nil, 0, 0
		_, err := t.hooks.namespaces().remove(t.cookie)
		return err
	}
	spec := t.hooks.tableSpec.Copy()
	spec.MaxEntries = uint32(max(minEntries, 1<<bits.Len(uint(len(want)+len(want)/4))))
	m, err := ebpf.NewMap(spec)
	if err != nil {
		return fmt.Errorf("create an eBPF service map for %d entries: %w", spec.MaxEntries, err)
	}
	keys, values := make([]bpfServiceKey, 0, len(want)), make([]bpfServiceEntry, 0, len(want))
	for k, v := range want {
		v.State = t.state(k)
		keys, values = append(keys, k), append(values, v)
	}
	if _, err := m.BatchUpdate(keys, values, nil); err != nil {
		m.Close()
		return fmt.Errorf("fill the eBPF service map: %w", err)
	}
	if err := t.swap(m); err != nil {
		m.Close()
		return err
	}
	t.size, t.sum = len(want), want.checksum()
	return nil
}

// swap makes the eBPF programs use another map for the namespace.
func (t *serviceTable) swap(m *ebpf.Map) error {
	if t.bpfMap == nil {
		if err := t.hooks.namespaces().register(t.cookie, t.namespace); err != nil {
			return err
		}
	}
	if err := t.hooks.objects.Tables.Put(t.cookie, m); err != nil {
		return fmt.Errorf("replace the eBPF service map: %w", err)
	}
	t.close()
	t.bpfMap = m
	return nil
}

// state returns the field of an entry that eBPF writes, so that an update preserves it. The round robin counter of a
// new frontend starts at an offset that depends on the namespace. Otherwise all new clients would start with the same
// backend.
func (t *serviceTable) state(k bpfServiceKey) uint64 {
	v, ok := t.entries[k]
	if t.entries == nil && t.bpfMap != nil {
		ok = t.bpfMap.Lookup(&k, &v) == nil
	}
	if ok || k.Kind != entryKindFrontend {
		return v.State
	}
	return uint64(k.Ip[3]^uint32(k.Port)) + t.cookie
}

// errFull means that a table must be replaced by a larger one.
var errFull = errors.New("the eBPF service map is full")

// update contains the map operations for a change.
type update struct {
	keys      []bpfServiceKey // entries to write before the frontends
	values    []bpfServiceEntry
	frontends entries
	removed   []bpfServiceKey // frontends first
	headroom  int             // the number of entries that must fit before any are removed
	sizeDelta int
	sumDelta  uint64 // of the table's checksum
}

// newUpdate computes the map operations for a change.
func newUpdate(c lb.Change) update {
	old, want := encode(c.Before), encode(c.After)
	u := update{frontends: entries{}, headroom: len(want), sizeDelta: len(want) - len(old),
		sumDelta: want.checksum() - old.checksum()}
	for k, v := range want {
		if before, ok := old[k]; ok && sameEntry(before, v) {
			continue
		}
		if k.Kind == entryKindFrontend {
			u.frontends[k] = v
		} else {
			u.keys, u.values = append(u.keys, k), append(u.values, v)
		}
	}
	for k := range old {
		if _, stays := want[k]; !stays {
			u.removed = append(u.removed, k)
		}
	}
	slices.SortFunc(u.removed, func(a, b bpfServiceKey) int { return cmp.Compare(a.Kind, b.Kind) })
	return u
}

// write applies the update in place. It returns errFull and changes nothing if the table must be replaced instead. A
// frontend never refers to a missing slot, because slots are added before the frontend is written, and deleted
// afterwards.
func (t *serviceTable) write(u update) error {
	size := t.size + u.sizeDelta
	if t.bpfMap == nil || size == 0 || t.size+u.headroom > int(t.bpfMap.MaxEntries()) {
		return errFull
	}
	if len(u.keys) > 0 {
		if _, err := t.bpfMap.BatchUpdate(u.keys, u.values, nil); err != nil {
			return fmt.Errorf("write %d entries to the eBPF service map: %w", len(u.keys), err)
		}
	}
	for k, v := range u.frontends {
		v.State = t.state(k)
		if err := t.bpfMap.Put(&k, &v); err != nil {
			return fmt.Errorf("write the eBPF map entry of %s: %w", frontendOf(k), err)
		}
	}
	for _, k := range u.removed {
		if err := t.bpfMap.Delete(&k); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return fmt.Errorf("delete an eBPF map entry of %s: %w", frontendOf(k), err)
		}
	}
	t.size, t.sum = size, t.sum+u.sumDelta
	return nil
}
