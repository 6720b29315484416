package fastpath

import (
	"errors"
	"net/netip"
	"slices"
	"strings"

	"shoal/overlay/vxlan"
)

// peerChangesMax is the number of changed peers above which updatePeers leaves them to plan.
const peerChangesMax = 1000

// updatePeers follows a change that is only about where endpoints on other nodes are. Then the cost depends on the
// number of changes, apart from comparing pointers. It returns false if more has changed, and has written nothing.
func (k *Kernel) updatePeers(d Desired) (done bool, err error) {
	if k.pending || k.written.ways == nil || !d.SameHost(k.last) || !d.SameLinks(k.last.Desired) {
		return false, nil
	}
	have, want, ok := changedPeers(k.last, d, k.written, k.routes)
	if !ok {
		return false, nil
	}
	if err := errors.Join(k.maps.remove(have, want), k.maps.add(have, want)); err != nil {
		return true, err
	}
	k.written.ways.replace(have.ways, want.ways)
	k.written.neighbors.replace(have.neighbors, want.neighbors)
	k.last = d
	return true, nil
}

// changedPeers returns the entries of endpoints on other nodes that differ between two desired states with the same
// links: those that were written, and those that are wanted. ok is false if they are many, or if an address moves
// between this node and another. The routes may have changed since the ways were written.
func changedPeers(before, now Desired, written tables, routes map[netip.Addr]vxlan.Underlay) (
	have, want tables, ok bool) {
	have, want = newTables(), newTables()
	interfaces := interfacesOf(now.Sandboxes)
	for i, n := range now.Networks {
		if !n.Shortcut {
			continue
		}
		old := n
		old.Peers, n.Peers = vxlan.DifferentPeers(before.Networks[i].Peers, n.Peers)
		if len(old.Peers)+len(n.Peers) > peerChangesMax {
			return have, want, false
		}
		for _, f := range append(old.Forwards(), n.Forwards()...) {
			own := func(i taskInterface) bool { return strings.EqualFold(i.MAC, f.MAC) }
			if slices.ContainsFunc(interfaces[n.ID], own) {
				return have, want, false
			}
		}
		for _, f := range old.Forwards() {
			if key, err := endpointOf(n.VNI, f.MAC); err == nil && written.ways[key] != (programDestination{}) {
				have.ways[key] = written.ways[key]
			}
		}
		for _, p := range old.Peers {
			have.addNeighbors(old, p.MAC, p.Addrs...)
		}
		want.addPeers(n, routes)
	}
	return have, want, true
}
