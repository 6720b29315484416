//go:build lab

package fastpath_test

import (
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"shoal/overlay/fastpath"
	"shoal/overlay/vxlan"
)

// Maps accept more entries than their initial size. The attached programs and the next process use the larger maps.
func TestLabMapsGrow(t *testing.T) { forEachAttachMode(t, testMapsGrow) }

func testMapsGrow(t *testing.T, noTCX bool) {
	const entries = 5000
	hosts, at := answering(t, noTCX)
	peers := func(h *host, count int) []*vxlan.Peer {
		out := slices.Clone(h.desired.Networks[0].Peers)
		for i := range count {
			host, task := 10+i/250, 1+i%250
			out = append(out, &vxlan.Peer{Addrs: addrs(host, task), MAC: mac(host, task), VTEP: vtep(3 - h.number)})
		}
		return out
	}
	apply := func(h *host, peers []*vxlan.Peer, full, wantSlowPath bool) []string {
		t.Helper()
		d := h.desired
		d.Networks = slices.Clone(d.Networks)
		d.Networks[0].Peers = peers
		changes, err := h.fast.Apply(t.Context(), d, full)
		h.must(err)
		if differences, err := h.fast.Differences(t.Context(), d); err != nil || len(differences) > 0 {
			t.Fatalf("%d peers: %d differences, %v", len(peers), len(differences), err)
		}
		if slow := h.tunnels(hosts[0], at); slow != wantSlowPath {
			t.Fatalf("%d peers: slow path = %t, want %t", len(peers), slow, wantSlowPath)
		}
		return changes
	}

	h := hosts[0]
	all := peers(h, entries)
	for n := 1000; n <= entries; n += 1000 { // small enough for incremental updates
		apply(h, all[:n], false, false)
	}
	apply(h, all[1:], false, true) // only the old map still contains the server
	apply(h, all, false, false)
	h.fresh()
	if changes := apply(h, all, true, false); len(changes) > 0 {
		t.Errorf("a new process made %d changes", len(changes))
	}
	h.must(h.fast.SetFrontends([]*fastpath.Frontend{
		{Protocol: unix.IPPROTO_TCP, Listen: at, Slots: slices.Repeat([]netip.AddrPort{at}, entries)}}))
	apply(h, all, false, false)

	h = hosts[1] // its map grows while the programs of the previous process are attached
	h.fresh()
	apply(h, peers(h, entries), true, false)
}
