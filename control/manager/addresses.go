package manager

import (
	"net/netip"
	"sync"
	"time"

	"shoal/control/store"
	"shoal/internal/connlimit"
)

// addressesFresh is how long the counted addresses are used before they are counted again.
const addressesFresh = time.Second

// addresses counts the nodes per IP address. The control port allows an address more connections when several nodes
// share it.
type addresses struct {
	store *store.Store

	mu     sync.Mutex
	looked time.Time
	nodes  map[netip.Addr]int
}

// count returns how many nodes have reported the address as their own.
func (a *addresses) count(address netip.Addr) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	if time.Since(a.looked) > addressesFresh {
		a.nodes = map[netip.Addr]int{}
		for _, n := range a.store.View().Nodes() {
			if at, err := netip.ParseAddr(n.Status.Addr); err == nil {
				a.nodes[connlimit.SourceOf(at)]++
			}
		}
		a.looked = time.Now()
	}
	return a.nodes[address]
}
