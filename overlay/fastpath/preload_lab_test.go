//go:build lab

package fastpath_test

import (
	"net/netip"
	"testing"
)

func TestLabPreloadAttachesNothing(t *testing.T) {
	h, at := pair(t, false, false, true), netip.AddrPortFrom(addrs(2, 1)[0], echoPort)
	h[1].echo(h[1].task(1), at)
	if h[0].fast.NeedsPreload(h[0].desired) {
		t.Error("a host without eBPF networks needs programs")
	}
	h[0].connect(true)
	h[0].relink()
	if !h[0].fast.NeedsPreload(h[0].desired) {
		t.Fatal("the first programs need no preload")
	}
	h[0].fast.Preload(h[0].desired)
	h[0].meets(h[0].task(1), at)
	if h[0].fast.NeedsPreload(h[0].desired) || !h[0].tunnels(h[0], at) {
		t.Error("after Preload, the programs must be loaded and the traffic must use the VXLAN device")
	}
	h[0].apply()
	h[0].meets(h[0].task(1), at)
	if h[0].tunnels(h[0], at) {
		t.Error("after Apply, the traffic still uses the VXLAN device")
	}
}
