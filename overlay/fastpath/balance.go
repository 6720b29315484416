package fastpath

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"shoal/overlay/bpffs"
)

// Frontend is a published port in one address family, with the tasks that get its new connections. It is
// shared: whoever has it does not modify it.
type Frontend struct {
	Protocol uint8
	// At has the published port, and any address of the family.
	At netip.AddrPort
	// HostMode is set if the port is not one of the routing mesh.
	HostMode bool
	// VRID is set for the frontend of a floating address. See FloatingFrontend.
	VRID uint8
	// Slots has the ports of the tasks, each as often as its share is. The programs leave new connections to the kernel
	// if there are none.
	Slots []netip.AddrPort
	// Hashed is set if the client's address chooses the slot. Otherwise the slots take turns.
	Hashed bool
	// Repeat is set if only the balancer may choose, because it remembers clients: the programs then give a client the
	// same task for so long after it has, in whole milliseconds, as long as that is in Slots.
	Repeat time.Duration
}

// These bound the frontends, and the slots of all of them together. The kernel decides for those that are left. The
// maps are twice as large, because entries are added before others are removed.
const frontendsMax, slotsMax = 1 << 13, 1 << 16

// balancer is the content of the maps that Balance writes, without the turns that the programs count.
type balancer struct {
	frontends table[programPublished, programFrontend]
	slots     table[programPublished, programBackend]
}

func newBalancer(frontends ...*Frontend) balancer {
	b := balancer{table[programPublished, programFrontend]{}, table[programPublished, programBackend]{}}
	for _, f := range frontends {
		if len(f.Slots) == 0 {
			continue
		}
		key, front := publishedAt(f.Protocol, f.At), programFrontend{Slots: uint32(len(f.Slots))}
		if f.HostMode {
			key.Kind += inHostMode4
		}
		if front.Sticky = uint32(f.Repeat.Milliseconds()); f.Hashed {
			front.Hashed = 1
		}
		first := uint32(f.VRID) << vridShift
		key.Number = first
		b.frontends[key] = front
		for i, to := range f.Slots {
			if key.Number = first | uint32(i); f.Repeat > 0 {
				key.Number = first | numberOf(to.Addr())
			}
			b.slots[key] = programBackend{Address: toAddress(to.Addr()), Port: toPort(to.Port())}
		}
	}
	return b
}

// fitting returns the first frontends that fit into the maps.
func fitting(frontends []*Frontend) []*Frontend {
	slots := 0
	for i, f := range frontends {
		if slots += len(f.Slots); slots > slotsMax || i == frontendsMax {
			return frontends[:i]
		}
	}
	return frontends
}

// changedFrontends returns the frontends of two lists without those that are the same pointer at the same place.
func changedFrontends(before, now []*Frontend) (old, changed []*Frontend) {
	if len(before) != len(now) {
		return before, now
	}
	for i := range now {
		if before[i] != now[i] {
			old, changed = append(old, before[i]), append(changed, now[i])
		}
	}
	return old, changed
}

// Balance tells the programs which tasks get new connections to the ports that Mesh lets them decide about. No two
// frontends may have the same protocol, family, port, VRID and mode. When it returns, no other task gets one. It writes
// only the frontends that are other pointers than in the last call, and returns the same errors as Apply.
func (k *Kernel) Balance(frontends []*Frontend) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	before := k.frontends
	if k.frontends = fitting(frontends); k.balanced {
		old, changed := changedFrontends(before, k.frontends)
		return k.stopAfter(k.maps.balance(newBalancer(old...), newBalancer(changed...)))
	}
	if k.maps == nil && !bpffs.Mounted(k.cfg.Dir) { // Apply writes them, if the node needs programs
		return nil
	}
	err := k.open()
	if err == nil {
		_, err = k.repairFrontends()
	}
	return k.stopAfter(err)
}

// balance changes the maps from have to want. A frontend counts only slots that are there.
func (m *programMaps) balance(have, want balancer) error {
	changed := want.frontends.missing(have.frontends)
	for key, front := range changed {
		front.Turn = rand.Uint32N(front.Slots) // or else all nodes would begin with the same task
		changed[key] = front
	}
	if err := want.slots.put(m.Slots, have.slots); err != nil {
		return err
	}
	return errors.Join(changed.put(m.Frontends, nil), want.frontends.drop(m.Frontends, have.frontends),
		want.slots.drop(m.Slots, have.slots))
}

func (m *programMaps) readBalancer() (balancer, error) {
	b := newBalancer()
	err := errors.Join(b.frontends.read(m.Frontends), b.slots.read(m.Slots))
	for key, front := range b.frontends {
		front.Turn = 0
		b.frontends[key] = front
	}
	return b, err
}

// describe says what differs in have.
func (b balancer) describe(have balancer) []string {
	return slices.Concat(b.frontends.describe("the load balancing entries of %d published ports", have.frontends),
		b.slots.describe("%d backend slots of published ports", have.slots))
}

// frontendDifferences describes what repairFrontends would change.
func (k *Kernel) frontendDifferences() ([]string, error) {
	have, err := k.maps.readBalancer()
	return newBalancer(k.frontends...).describe(have), err
}

// repairFrontends compares the maps with the frontends that Balance was given last, and returns what it changed.
func (k *Kernel) repairFrontends() (changes []string, err error) {
	have, err := k.maps.readBalancer()
	if err != nil {
		return nil, err
	}
	want := newBalancer(k.frontends...)
	err = k.maps.balance(have, want)
	k.balanced = err == nil
	return want.describe(have), err
}

// Lease lets the programs take on further connections for so long from now on, 0 for not at all. The caller renews it
// for as long as it watches the host's packet filter. Apply may end it. It returns the same errors as Apply.
func (k *Kernel) Lease(d time.Duration) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.maps == nil || k.cfg.HandOver == nil {
		return nil
	}
	return k.stopAfter(k.maps.lease(d))
}

func (m *programMaps) lease(d time.Duration) error {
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

// handOver ends the lease, and makes the kernel able to go on with all connections that the programs have opened.
func (k *Kernel) handOver() (err error) {
	if k.cfg.HandOver == nil {
		return nil
	}
	if k.maps != nil {
		err = k.maps.lease(0)
	}
	if err = errors.Join(err, k.cfg.HandOver()); err != nil {
		return fmt.Errorf("hand over open connections from eBPF to conntrack: %w", err)
	}
	return nil
}
