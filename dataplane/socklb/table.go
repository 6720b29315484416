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

// table is the table of one namespace as it was read.
type table struct {
	hooks     *hooks
	namespace string
	cookie    uint64
	kernel    *ebpf.Map // nil if the namespace has none
	entries   entries   // nil if the namespace has none, and in findTable's result
	size      int       // number of entries
	sum       uint64    // checksum of all entries
}

// cookieOf returns the number by which the programs know the namespace. The kernel never uses one again.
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
func (h *hooks) openTable(namespace string) (*table, error) {
	cookie, err := cookieOf(namespace)
	if err != nil {
		return nil, err
	}
	t, err := h.findTable(namespace, cookie)
	if err != nil || t.kernel == nil {
		return t, err
	}
	if t.entries, err = readEntries(t.kernel); err != nil {
		t.close()
		return nil, fmt.Errorf("read the eBPF service map of network namespace %q: %w", namespace, err)
	}
	t.size, t.sum = len(t.entries), t.entries.checksum()
	return t, nil
}

// findTable opens the table of the namespace without reading it. The caller closes it.
func (h *hooks) findTable(namespace string, cookie uint64) (*table, error) {
	t := &table{hooks: h, namespace: namespace, cookie: cookie}
	err := h.programs.Tables.Lookup(cookie, &t.kernel)
	if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return nil, fmt.Errorf("find the eBPF service map of network namespace %q: %w", namespace, err)
	}
	return t, nil
}

func readEntries(m *ebpf.Map) (entries, error) {
	out := entries{}
	return out, bpffs.ReadAll(m, func(k programKey, v programEntry) { out[k] = v })
}

func (t *table) close() {
	if t.kernel != nil {
		t.kernel.Close()
	}
}

func (t *table) decode() (d lb.Desired, intact bool) { return t.entries.decode(t.namespace) }

// entriesMin is the smallest size of a table. A table has a quarter more than it needs when it is made, rounded up to a
// power of two as the kernel does. A larger one would take longer to read.
const entriesMin = 64

// replace puts a new table in place of the present one, in one step, or removes it if nothing is to be balanced.
func (t *table) replace(desired lb.Desired) error {
	desired, err := desired.Normalize()
	if err != nil {
		return err
	}
	want := encode(desired)
	if len(want) == 0 {
		t.close()
		t.kernel, t.size, t.sum = nil, 0, 0
		_, err := t.hooks.namespaces().forget(t.cookie)
		return err
	}
	spec := t.hooks.tableSpec.Copy()
	spec.MaxEntries = uint32(max(entriesMin, 1<<bits.Len(uint(len(want)+len(want)/4))))
	m, err := ebpf.NewMap(spec)
	if err != nil {
		return fmt.Errorf("create an eBPF service map for %d entries: %w", spec.MaxEntries, err)
	}
	keys, values := make([]programKey, 0, len(want)), make([]programEntry, 0, len(want))
	for k, v := range want {
		v.State = t.state(k)
		keys, values = append(keys, k), append(values, v)
	}
	if _, err := m.BatchUpdate(keys, values, nil); err != nil {
		m.Close()
		return fmt.Errorf("fill the eBPF service map: %w", err)
	}
	if err := t.exchange(m); err != nil {
		m.Close()
		return err
	}
	t.size, t.sum = len(want), want.checksum()
	return nil
}

// exchange makes the hooks use another map for the namespace.
func (t *table) exchange(m *ebpf.Map) error {
	if t.kernel == nil {
		if err := t.hooks.namespaces().remember(t.cookie, t.namespace); err != nil {
			return err
		}
	}
	if err := t.hooks.programs.Tables.Put(t.cookie, m); err != nil {
		return fmt.Errorf("replace the eBPF service map: %w", err)
	}
	t.close()
	t.kernel = m
	return nil
}

// state returns what the programs have written into an entry. A new frontend begins to count at a number of its own:
// otherwise every new client of a service would begin with the same server.
func (t *table) state(k programKey) uint64 {
	v, ok := t.entries[k]
	if t.entries == nil && t.kernel != nil {
		ok = t.kernel.Lookup(&k, &v) == nil
	}
	if ok || k.Kind != kindFrontend {
		return v.State
	}
	return uint64(k.Ip[3]^uint32(k.Port)) + t.cookie
}

// errFull means that a table must be replaced by a larger one.
var errFull = errors.New("the eBPF service map is full")

// update turns a table into another one.
type update struct {
	keys      []programKey // entries to write before the frontends
	values    []programEntry
	frontends entries
	gone      []programKey // frontends first
	room      int          // number of entries that must fit in before others go
	growth    int          // number of entries that the table has more afterwards
	sum       uint64       // what this adds to the table's checksum
}

// newUpdate returns what a change means for a table.
func newUpdate(c lb.Change) update {
	old, want := encode(c.Before), encode(c.After)
	u := update{frontends: entries{}, room: len(want), growth: len(want) - len(old),
		sum: want.checksum() - old.checksum()}
	for k, v := range want {
		before, ok := old[k]
		switch {
		case ok && sameEntry(before, v):
		case k.Kind == kindFrontend:
			u.frontends[k] = v
		default:
			u.keys, u.values = append(u.keys, k), append(u.values, v)
		}
	}
	for k := range old {
		if _, stays := want[k]; !stays {
			u.gone = append(u.gone, k)
		}
	}
	slices.SortFunc(u.gone, func(a, b programKey) int { return cmp.Compare(a.Kind, b.Kind) })
	return u
}

// write applies the update. It returns errFull, and changes nothing, if there is no room. Every frontend leads to a
// backend at each moment: slots are filled before a frontend counts them, and emptied after that.
func (t *table) write(u update) error {
	size := t.size + u.growth
	if t.kernel == nil || size == 0 || t.size+u.room > int(t.kernel.MaxEntries()) {
		return errFull
	}
	if len(u.keys) > 0 {
		if _, err := t.kernel.BatchUpdate(u.keys, u.values, nil); err != nil {
			return fmt.Errorf("write %d entries to the eBPF service map: %w", len(u.keys), err)
		}
	}
	for k, v := range u.frontends {
		v.State = t.state(k)
		if err := t.kernel.Put(&k, &v); err != nil {
			return fmt.Errorf("write the eBPF map entry of %s: %w", frontendOf(k), err)
		}
	}
	for _, k := range u.gone {
		if err := t.kernel.Delete(&k); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return fmt.Errorf("delete an eBPF map entry of %s: %w", frontendOf(k), err)
		}
	}
	t.size, t.sum = size, t.sum+u.sum
	return nil
}
