package socklb

import (
	"slices"
	"sync"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/overlay/bpffs"
	"shoal/overlay/netns"
)

// applied is a namespace as the last call left it.
type applied struct {
	*table              // open. It has its entries only if it has just been read
	id       netns.ID   // of the namespace
	balances lb.Desired // what the hooks balance there
	intact   bool       // the table is as this version writes it
	others   others
}

// others is the state of the packets that do not pass the hooks.
type others struct {
	done       bool       // they have been balanced like all others
	balances   lb.Desired // the state that was written last
	tracking   tracking   // at that time
	generation uint32     // that of nftables when nothing had to be changed, or else 0
}

// isRead reports whether the table has just been read.
func (a *applied) isRead() bool { return a.entries != nil || a.kernel == nil }

// isCurrent reports whether nothing has to be changed for the packets that do not pass the hooks.
func (o others) isCurrent(desired lb.Desired) bool {
	if o.generation == 0 || o.tracking != trackingOf(desired) {
		return false
	}
	now, err := netfilter.Generation(desired.Namespace)
	return err == nil && now == o.generation
}

// hasLayout reports whether the nftables table already has the chains and sets that the desired state requires.
func (o others) hasLayout(desired lb.Desired) bool {
	return o.done && o.tracking == trackingOf(desired) && (len(o.balances.Services) > 0) == (len(desired.Services) > 0)
}

// appliedMax is the number of namespaces that are remembered. The driver forgets all of them at this number.
const appliedMax = 4096

// remember keeps a namespace with its table open, so that the next call need not read it.
func (d *Driver) remember(a applied) {
	if a.kernel == nil { // there is nothing to read
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.applied) >= appliedMax {
		for _, old := range d.applied {
			old.close()
		}
		clear(d.applied)
	}
	a.entries = nil
	d.applied[a.namespace] = a
}

// Forget implements lb.Forgetter. It closes the namespace's table and removes it from the kernel.
func (d *Driver) Forget(namespace string) {
	defer d.locks.Lock(namespace)()
	d.mu.Lock()
	defer d.mu.Unlock()
	a, known := d.applied[namespace]
	if !known {
		return
	}
	delete(d.applied, namespace)
	a.close()
	// The kernel waits for an RCU grace period before it removes a map from another map.
	d.background.Go(func() {
		d.removing.Lock()
		defer d.removing.Unlock()
		_, _ = a.hooks.namespaces().forget(a.cookie) // after an error, the next new namespace sweeps the table
	})
}

// recall returns the namespace as the last call left it, and forgets it. If that is not known, or if it is to be
// compared and is not as it was, recall reads it. attached is the number of hooks that were missing. The caller closes
// the table or remembers it.
func (d *Driver) recall(h *hooks, namespace string, compare bool) (a applied, attached int, err error) {
	d.mu.Lock()
	a, known := d.applied[namespace]
	delete(d.applied, namespace)
	d.mu.Unlock()
	id, exists := netns.Identify(namespace)
	if known && exists && id == a.id && (!compare || h.isAttached() && a.isAsWritten()) {
		return a, 0, nil
	}
	if known {
		a.close()
	}
	if attached, err = h.attach(); err != nil {
		return applied{}, attached, err
	}
	a = applied{id: id}
	if a.table, err = h.openTable(namespace); err != nil {
		return applied{}, attached, err
	}
	a.balances, a.intact = a.decode()
	return a, attached, nil
}

// change leads from one desired state to another. Its update is made when it is first needed.
type change struct {
	lb.Change
	update func() update
}

func compare(before, after lb.Desired) (change, error) {
	c, err := lb.Compare(before, after)
	return change{c, sync.OnceValue(func() update { return newUpdate(c) })}, err
}

// lastChange remembers the last change between states that were applied, because many namespaces have the same lists of
// services. It is safe for concurrent use.
type lastChange struct {
	mu            sync.Mutex
	before, after lb.Desired
	change        change
}

func (l *lastChange) between(before, after lb.Desired) (c change, err error) {
	same := func(a, b lb.Desired) bool {
		return lb.SameList(a.Services, b.Services) && slices.Equal(a.MasqueradeFrom, b.MasqueradeFrom)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.change.update != nil && same(before, l.before) && same(after, l.after) {
		return l.change, nil
	}
	if c, err = compare(before, after); err == nil {
		l.before, l.after, l.change = before, after, c
	}
	return c, err
}

// isAttached reports whether all hooks run this process's programs, and no others do anything.
func (h *hooks) isAttached() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for name := range hookTypes {
		if is, err := h.attached(name); err != nil || !is {
			return false
		}
	}
	return len(h.old) == 0
}

// isAsWritten reports whether the hooks use this table, and it has the entries that were written.
func (t *table) isAsWritten() bool {
	own, err := t.kernel.Info()
	if err != nil {
		return false
	}
	var used uint32
	if err := t.hooks.programs.Tables.Lookup(t.cookie, &used); err != nil {
		return false
	}
	size, sum := 0, uint64(0)
	err = bpffs.ReadAll(t.kernel, func(k programKey, v programEntry) { size, sum = size+1, sum+checksum(&k, &v) })
	id, ok := own.ID()
	return ok && uint32(id) == used && err == nil && size == t.size && sum == t.sum
}

// checksum returns a hash of an entry without what the programs write. The sum of all hashes tells whether a table is
// as it was written.
func checksum(k *programKey, v *programEntry) uint64 {
	const prime = 0x100000001b3 // of FNV-1a, here over words
	h := uint64(0xcbf29ce484222325)
	for _, word := range [...]uint64{
		uint64(k.Ip[0])<<32 | uint64(k.Ip[1]), uint64(k.Ip[2])<<32 | uint64(k.Ip[3]),
		uint64(k.Port)<<48 | uint64(k.Protocol)<<40 | uint64(k.Kind)<<32 | uint64(k.Number),
		uint64(v.Backend.Ip[0])<<32 | uint64(v.Backend.Ip[1]), uint64(v.Backend.Ip[2])<<32 | uint64(v.Backend.Ip[3]),
		uint64(v.Backend.Port)<<48 | uint64(v.Algorithm)<<40 | uint64(v.Flags)<<32 | uint64(v.Count), uint64(v.Number),
	} {
		h = (h ^ word) * prime
		h ^= h >> 29
	}
	return h
}

func (e entries) checksum() (sum uint64) {
	for k, v := range e {
		sum += checksum(&k, &v)
	}
	return sum
}
