package fastpath

import (
	"errors"
	"net/netip"
	"slices"
	"strings"

	"shoal/overlay/vxlan"
)

// maxPeerChanges is the number of changed peers above which Apply plans the whole state instead.
const maxPeerChanges = 1000

// updatePeers is the incremental path of Apply, for changes that affect only endpoints on other nodes. Apart from
// pointer comparisons, its cost depends on the number of changes. If anything else has changed, it writes nothing and
// returns false.
func (dp *Datapath) updatePeers(d Desired) (done bool, err error) {
	if dp.pending || dp.written.fdb == nil || !d.SameHost(dp.last) || !d.SameLinks(dp.last.Desired) {
		return false, nil
	}
	have, want, ok := changedPeers(dp.last, d, dp.written, dp.underlay.routes)
	if !ok {
		return false, nil
	}
	err = dp.grow([]demand{{fdbMapName, &dp.maps.Ways, len(dp.written.fdb) + len(want.fdb)},
		{"neighbors", &dp.maps.Neighbors, len(dp.written.neighbors) + len(want.neighbors)}})
	if err != nil {
		return true, err
	}
	if err := errors.Join(dp.maps.remove(have, want), dp.maps.add(have, want)); err != nil {
		return true, err
	}
	dp.written.fdb.replace(have.fdb, want.fdb)
	dp.written.neighbors.replace(have.neighbors, want.neighbors)
	dp.last = d
	return true, nil
}

// changedPeers returns the written and the wanted entries of the remote endpoints that differ between two desired
// states with the same links. ok is false if there are too many, or if a MAC address moves between this node and
// another node. The FDB entries in have are copied from written, because the routes may have changed since then.
func changedPeers(before, after Desired, written tables, routes map[netip.Addr]vxlan.Underlay) (
	have, want tables, ok bool) {
	have, want = newTables(), newTables()
	interfaces := interfacesOf(after.Sandboxes)
	for i, n := range after.Networks {
		if !n.FastPath {
			continue
		}
		old := n
		old.Peers, n.Peers = vxlan.DifferentPeers(before.Networks[i].Peers, n.Peers)
		if len(old.Peers)+len(n.Peers) > maxPeerChanges {
			return have, want, false
		}
		for _, f := range append(old.Forwards(), n.Forwards()...) {
			own := func(i taskInterface) bool { return strings.EqualFold(i.MAC, f.MAC) }
			if slices.ContainsFunc(interfaces[n.ID], own) {
				return have, want, false
			}
		}
		for _, f := range old.Forwards() {
			if key, err := fdbKey(n.VNI, f.MAC); err == nil && written.fdb[key] != (bpfFdbEntry{}) {
				have.fdb[key] = written.fdb[key]
			}
		}
		for _, p := range old.Peers {
			have.addNeighbors(old, p.MAC, p.Addrs...)
		}
		want.addPeers(n, routes)
	}
	return have, want, true
}
