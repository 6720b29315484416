package netsync

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"sync"

	"shoal/internal/durable"
)

// GatewayAddr returns a task's address on the gateway bridge, the zero value if it has none there.
func (s *Syncer) GatewayAddr(taskID string) netip.Prefix {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.locals[taskID]; l != nil {
		return l.Gateway
	}
	return netip.Prefix{}
}

// selectGateway lets the daemon select the gateway subnet again, unless a task has an address in it.
func (s *Syncer) selectGateway() error {
	a := s.addresses
	a.mu.Lock()
	defer a.mu.Unlock()
	if s.cfg.SelectGateway == nil || len(a.Taken) > 0 {
		return nil
	}
	subnet, err := s.cfg.SelectGateway()
	if err != nil || subnet == a.bridge.Masked() {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cfg.Self.GatewaySubnet = subnet
	a.bridge = s.cfg.Self.Gateway()
	return nil
}

// addresses assigns the tasks' IPv4 addresses on the gateway bridge. They mean something on this node only. A file
// keeps them, so that running tasks keep their addresses over a restart of the daemon. A freed address is reused only
// after all others.
type addresses struct {
	path string

	mu sync.Mutex
	// bridge is the address of the gateway bridge.
	bridge netip.Prefix
	Next   netip.Addr
	Taken  map[string]netip.Addr // by task id
}

// loadAddresses reads the addresses of an earlier run. With an error it returns an empty list, and every task gets a
// new address. That is safe after a power cut, because no task with an old address runs any more.
func loadAddresses(path string, bridge netip.Prefix) (*addresses, error) {
	a := &addresses{path: path, bridge: bridge}
	err := durable.ReadJSON(path, a, a.check)
	if errors.Is(err, fs.ErrNotExist) {
		return noAddresses(path, bridge), nil
	}
	if err != nil {
		return noAddresses(path, bridge), fmt.Errorf("read the gateway bridge addresses: %w", err)
	}
	return a, nil
}

func noAddresses(path string, bridge netip.Prefix) *addresses {
	return &addresses{path: path, bridge: bridge, Taken: map[string]netip.Addr{}}
}

// check returns an error if save cannot have written these addresses.
func (a *addresses) check() error {
	if a.Taken == nil {
		return errors.New("the file has no list of task addresses")
	}
	owners := make(map[netip.Addr]string, len(a.Taken))
	for id, addr := range a.Taken {
		if !a.usable(addr) {
			return fmt.Errorf("address %s of task %s is outside the gateway subnet %s", addr, id, a.bridge.Masked())
		}
		if other, twice := owners[addr]; twice {
			return fmt.Errorf("tasks %s and %s both have the address %s", id, other, addr)
		}
		owners[addr] = id
	}
	return nil
}

// usable reports whether a task may have the address. The bridge's own, the network and the broadcast address are not
// usable.
func (a *addresses) usable(addr netip.Addr) bool {
	return addr.IsValid() && a.bridge.Contains(addr) && a.bridge.Contains(addr.Next()) && a.bridge.Addr().Less(addr)
}

// take returns the task's address, and assigns one if it has none. The task keeps it until free.
func (a *addresses) take(taskID string) (netip.Prefix, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	bits := a.bridge.Bits()
	if addr, ok := a.Taken[taskID]; ok {
		return netip.PrefixFrom(addr, bits), nil
	}
	used := make(map[netip.Addr]bool, len(a.Taken))
	for _, addr := range a.Taken {
		used[addr] = true
	}
	addr, err := a.nextFree(used)
	if err != nil {
		return netip.Prefix{}, err
	}
	a.Taken[taskID], a.Next = addr, addr.Next()
	return netip.PrefixFrom(addr, bits), a.save()
}

func (a *addresses) nextFree(used map[netip.Addr]bool) (netip.Addr, error) {
	first := a.bridge.Addr().Next()
	addr := a.Next
	for range 1 << (32 - a.bridge.Bits()) {
		if !a.usable(addr) {
			addr = first
		}
		if !used[addr] {
			return addr, nil
		}
		addr = addr.Next()
	}
	return netip.Addr{}, fmt.Errorf("no address left on the gateway bridge (%s)", a.bridge.Masked())
}

func (a *addresses) free(taskID string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, ok := a.Taken[taskID]; !ok {
		return nil
	}
	delete(a.Taken, taskID)
	return a.save()
}

func (a *addresses) save() error {
	raw, err := json.Marshal(a)
	if err != nil {
		return fmt.Errorf("encode the gateway bridge addresses: %w", err)
	}
	if err := durable.WriteCache(a.path, raw); err != nil {
		return fmt.Errorf("save the gateway bridge addresses: %w", err)
	}
	return nil
}
