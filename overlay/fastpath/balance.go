package fastpath

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Frontend is a published port in one address family, with the backends for its new connections. Frontends are shared
// and must not be modified.
type Frontend struct {
	Protocol uint8
	// Listen contains the published port, and any address of the family.
	Listen netip.AddrPort
	// HostMode is set if the port is published in host mode instead of through the routing mesh.
	HostMode bool
	// VRID is set for the frontend of a floating address. See FloatingFrontend.
	VRID uint8
	// Slots contains each backend in proportion to its weight. If it is empty, new connections use the slow path.
	Slots []netip.AddrPort
	// SourceHash selects the slot by the client's address instead of round robin.
	SourceHash bool
	// AffinityCache is set if the port has session affinity. Only the kernel's load balancer then selects backends.
	// eBPF reuses a selection for this long, in whole milliseconds, as long as the backend is in Slots.
	AffinityCache time.Duration
}

// These limit the number of frontends and the total number of slots. Frontends beyond the limits use the slow path for
// new connections. The maps are twice as large, because entries are added before old entries are removed.
const maxFrontends, maxSlots = 1 << 13, 1 << 16

// frontendTables is the content of the maps that SetFrontends writes, without the round robin counters.
type frontendTables struct {
	frontends table[bpfPortKey, bpfFrontend]
	slots     table[bpfPortKey, bpfBackend]
}

func newFrontendTables(frontends ...*Frontend) frontendTables {
	b := frontendTables{table[bpfPortKey, bpfFrontend]{}, table[bpfPortKey, bpfBackend]{}}
	for _, f := range frontends {
		if len(f.Slots) == 0 {
			continue
		}
		key := publishedKey(f.Protocol, f.Listen)
		if f.HostMode && key.Kind == portKindPublished4 {
			key.Kind = portKindHostMode4
		} else if f.HostMode {
			key.Kind = portKindHostMode6
		}
		frontend := bpfFrontend{SlotCount: uint32(len(f.Slots)), AffinityMs: uint32(f.AffinityCache.Milliseconds())}
		if f.SourceHash {
			frontend.SourceHash = 1
		}
		frontendID := uint32(f.VRID) << portKeyVRIDShift
		key.Id = frontendID
		b.frontends[key] = frontend
		for i, to := range f.Slots {
			key.Id = frontendID | uint32(i)
			if f.AffinityCache > 0 {
				key.Id = frontendID | addrID(to.Addr())
			}
			b.slots[key] = bpfBackend{Address: toAddress(to.Addr()), Port: htons(to.Port())}
		}
	}
	return b
}

// limitFrontends returns the leading frontends that fit into the maps.
func limitFrontends(frontends []*Frontend) []*Frontend {
	slots := 0
	for i, f := range frontends {
		slots += len(f.Slots)
		if slots > maxSlots || i == maxFrontends {
			return frontends[:i]
		}
	}
	return frontends
}

// changedFrontends returns the frontends of both lists, except for those that have the same pointer at the same index.
func changedFrontends(before, after []*Frontend) (old, changed []*Frontend) {
	if len(before) != len(after) {
		return before, after
	}
	for i := range after {
		if before[i] != after[i] {
			old, changed = append(old, before[i]), append(changed, after[i])
		}
	}
	return old, changed
}

// SetFrontends sets the backends for new connections to the ports that have Port.AllowNew. After it returns, eBPF
// selects no other backend. Each frontend must have a unique combination of protocol, family, port, VRID and mode.
// SetFrontends writes only the frontends whose pointers have changed since the last call. It returns the same errors as
// Apply.
func (dp *Datapath) SetFrontends(frontends []*Frontend) error {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	before := dp.frontends
	dp.frontends = limitFrontends(frontends)
	if dp.hasNoPrograms() { // Apply writes the frontends if the node needs programs
		return nil
	}
	if err := dp.open(); err != nil {
		return dp.stopOnError(err)
	}
	if err := dp.grow(dp.maps.frontendDemands(dp.frontends)); err != nil {
		return dp.stopOnError(err)
	}
	if dp.frontendsSynced {
		old, changed := changedFrontends(before, dp.frontends)
		return dp.stopOnError(dp.maps.writeFrontends(newFrontendTables(old...), newFrontendTables(changed...)))
	}
	_, err := dp.repairFrontends()
	return dp.stopOnError(err)
}

// writeFrontends changes the maps from have to want. The order of the writes ensures that a frontend never refers to a
// missing slot.
func (m *bpfMaps) writeFrontends(have, want frontendTables) error {
	changed := want.frontends.missing(have.frontends)
	for key, frontend := range changed {
		frontend.NextSlot = rand.Uint32N(frontend.SlotCount) // so that nodes do not all start with the same backend
		changed[key] = frontend
	}
	if err := want.slots.put(m.Slots, have.slots); err != nil {
		return err
	}
	return errors.Join(changed.put(m.Frontends, nil), want.frontends.drop(m.Frontends, have.frontends),
		want.slots.drop(m.Slots, have.slots))
}

func (m *bpfMaps) readFrontends() (frontendTables, error) {
	b := newFrontendTables()
	err := errors.Join(b.frontends.read(m.Frontends), b.slots.read(m.Slots))
	for key, frontend := range b.frontends {
		frontend.NextSlot = 0
		b.frontends[key] = frontend
	}
	return b, err
}

// describe describes how have differs from b.
func (b frontendTables) describe(have frontendTables) []string {
	return slices.Concat(b.frontends.describe("the load balancing entries of %d published ports", have.frontends),
		b.slots.describe("%d backend slots of published ports", have.slots))
}

// frontendDifferences describes what repairFrontends would change.
func (dp *Datapath) frontendDifferences() ([]string, error) {
	have, err := dp.maps.readFrontends()
	return newFrontendTables(dp.frontends...).describe(have), err
}

// repairFrontends reconciles the maps with the last SetFrontends, and returns what it changed.
func (dp *Datapath) repairFrontends() (changes []string, err error) {
	have, err := dp.maps.readFrontends()
	if err != nil {
		return nil, err
	}
	want := newFrontendTables(dp.frontends...)
	err = dp.maps.writeFrontends(have, want)
	dp.frontendsSynced = err == nil
	return want.describe(have), err
}

// SetLease allows eBPF to set up and adopt connections for the duration d. 0 cancels the lease. The caller renews the
// lease as long as it monitors the host's firewall. Apply may cancel it. SetLease returns the same errors as Apply.
func (dp *Datapath) SetLease(d time.Duration) error {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	if dp.maps == nil || dp.cfg.HandOver == nil {
		return nil
	}
	return dp.stopOnError(dp.maps.setLease(d))
}

func (m *bpfMaps) setLease(d time.Duration) error {
	var now unix.Timespec
	if d > 0 {
		if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
			return fmt.Errorf("read the clock: %w", err)
		}
	}
	if err := m.Lease.Put(uint32(0), uint64(now.Nano())+uint64(d)); err != nil {
		return fmt.Errorf("write %s: %w", m.Lease, err)
	}
	return nil
}

// handOver cancels the lease, and prepares the slow path to continue all connections that eBPF has set up.
func (dp *Datapath) handOver() (err error) {
	if dp.cfg.HandOver == nil {
		return nil
	}
	if dp.maps != nil {
		err = dp.maps.setLease(0)
	}
	if err = errors.Join(err, dp.cfg.HandOver()); err != nil {
		return fmt.Errorf("hand over open connections from eBPF to conntrack: %w", err)
	}
	return nil
}
