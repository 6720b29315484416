package socklb

import (
	"slices"
	"sync"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/overlay/bpffs"
	"shoal/overlay/netns"
)

// namespaceState is the state of a namespace after the last Apply.
type namespaceState struct {
	*serviceTable            // open. Its entries are set only if it was just read
	id            netns.ID   // detects another namespace at the same path
	applied       lb.Desired // the content of the service table
	intact        bool       // every entry is in the form that this version writes
	nft           nftState
}

// nftState is the state of a namespace's nftables table, which handles the packets that bypass the socket hooks.
type nftState struct {
	done       bool           // the table has been applied
	applied    lb.Desired     // the state that was written last
	tracking   conntrackNeeds // at that time
	generation uint32         // the nftables generation at which the table needed no change, or 0
}

// justRead reports whether the state comes from the kernel instead of the cache.
func (state *namespaceState) justRead() bool { return state.entries != nil || state.bpfMap == nil }

// isCurrent reports whether the nftables table is known to need no change.
func (n nftState) isCurrent(desired lb.Desired) bool {
	if n.generation == 0 || n.tracking != conntrackNeedsOf(desired) {
		return false
	}
	generation, err := netfilter.Generation(desired.Namespace)
	return err == nil && generation == n.generation
}

// hasLayout reports whether the nftables table already has the chains and sets that the desired state requires.
func (n nftState) hasLayout(desired lb.Desired) bool {
	return n.done && n.tracking == conntrackNeedsOf(desired) &&
		(len(n.applied.Services) > 0) == (len(desired.Services) > 0)
}

// maxCachedNamespaces limits the cache. The driver clears the cache when it is full.
const maxCachedNamespaces = 4096

// cacheState caches the state with its open table, so that the next call need not read the table.
func (d *Driver) cacheState(state namespaceState) {
	if state.bpfMap == nil { // there is nothing to read
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.states) >= maxCachedNamespaces {
		for _, old := range d.states {
			old.close()
		}
		clear(d.states)
	}
	state.entries = nil
	d.states[state.namespace] = state
}

// Forget implements lb.Forgetter. It closes the namespace's table and removes it from the kernel.
func (d *Driver) Forget(namespace string) {
	defer d.locks.Lock(namespace)()
	d.mu.Lock()
	defer d.mu.Unlock()
	state, cached := d.states[namespace]
	if !cached {
		return
	}
	delete(d.states, namespace)
	state.close()
	// The kernel waits for an RCU grace period before it removes a map from another map.
	d.background.Go(func() {
		d.removing.Lock()
		defer d.removing.Unlock()
		// After an error, the table is removed when the next namespace is registered.
		_, _ = state.hooks.namespaces().remove(state.cookie)
	})
}

// takeState removes the state of a namespace from the cache and returns it. It reads the state from the kernel if it is
// not cached, or if verify is set and the kernel differs from the cache. attached is the number of hooks that had to be
// attached again. The caller must close the state or pass it to cacheState.
func (d *Driver) takeState(h *hooks, namespace string, verify bool) (state namespaceState, attached int, err error) {
	d.mu.Lock()
	state, cached := d.states[namespace]
	delete(d.states, namespace)
	d.mu.Unlock()
	id, exists := netns.Identify(namespace)
	if cached && exists && id == state.id && (!verify || h.isAttached() && state.isUnmodified()) {
		return state, 0, nil
	}
	if cached {
		state.close()
	}
	if attached, err = h.attach(); err != nil {
		return namespaceState{}, attached, err
	}
	state = namespaceState{id: id}
	if state.serviceTable, err = h.openTable(namespace); err != nil {
		return namespaceState{}, attached, err
	}
	state.applied, state.intact = state.decode()
	return state, attached, nil
}

// change is the difference between two desired states. update computes the map operations on first use.
type change struct {
	lb.Change
	update func() update
}

func compare(before, after lb.Desired) (change, error) {
	c, err := lb.Compare(before, after)
	return change{c, sync.OnceValue(func() update { return newUpdate(c) })}, err
}

// changeCache caches the most recent change, because many namespaces have the same service lists. It is safe for
// concurrent use.
type changeCache struct {
	mu            sync.Mutex
	before, after lb.Desired
	change        change
}

func (cache *changeCache) between(before, after lb.Desired) (c change, err error) {
	same := func(a, b lb.Desired) bool {
		return lb.SameList(a.Services, b.Services) && slices.Equal(a.MasqueradeFrom, b.MasqueradeFrom)
	}
	cache.mu.Lock()
	defer cache.mu.Unlock()
	if cache.change.update != nil && same(before, cache.before) && same(after, cache.after) {
		return cache.change, nil
	}
	if c, err = compare(before, after); err == nil {
		cache.before, cache.after, cache.change = before, after, c
	}
	return c, err
}

// isAttached reports whether all hooks run this process's programs, and no older layout is still in use.
func (h *hooks) isAttached() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for name := range hookTypes {
		if ok, err := h.attached(name); err != nil || !ok {
			return false
		}
	}
	return len(h.old) == 0
}

// isUnmodified reports whether the eBPF programs use this table, and it still contains the entries that were written.
func (t *serviceTable) isUnmodified() bool {
	info, err := t.bpfMap.Info()
	if err != nil {
		return false
	}
	var activeID uint32
	if err := t.hooks.objects.Tables.Lookup(t.cookie, &activeID); err != nil {
		return false
	}
	size, sum := 0, uint64(0)
	err = bpffs.ReadAll(t.bpfMap, func(k bpfServiceKey, v bpfServiceEntry) {
		size++
		sum += checksum(&k, &v)
	})
	id, ok := info.ID()
	return ok && uint32(id) == activeID && err == nil && size == t.size && sum == t.sum
}

// checksum hashes an entry without the field that eBPF writes. The sum over a table reveals external changes.
func checksum(k *bpfServiceKey, v *bpfServiceEntry) uint64 {
	const prime = 0x100000001b3 // of FNV-1a, here over words
	h := uint64(0xcbf29ce484222325)
	for _, word := range [...]uint64{
		uint64(k.Ip[0])<<32 | uint64(k.Ip[1]), uint64(k.Ip[2])<<32 | uint64(k.Ip[3]),
		uint64(k.Port)<<48 | uint64(k.Protocol)<<40 | uint64(k.Kind)<<32 | uint64(k.Id),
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
