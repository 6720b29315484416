//go:build lab

package rtnl

import (
	"fmt"
	"strings"
	"testing"

	"shoal/overlay/netns/netnstest"
)

// TestLabTunnelPortInUse checks what people read if another process has the UDP port of overlay networks, or uses a
// VNI there, as dockerd does in a swarm of its own.
func TestLabTunnelPortInUse(t *testing.T) {
	h := hosts(t, 1, 1500)[0]
	h.setDesired(1, 1, 0, 1450)
	t.Cleanup(func() {
		h.desired.Networks = nil
		h.converge()
	})
	refused := func(text string) {
		t.Helper()
		if err := h.kernel.Apply(t.Context(), h.plan()); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%v\ndoes not say %q", err, text)
		}
	}
	other, err := netnstest.ListenPacket(t.Context(), h.host, "udp4", "0.0.0.0:4789")
	if err != nil {
		t.Fatal(err)
	}
	refused("UDP port 4789 of this node is in use by another process")
	other.Close()
	h.converge()

	h.desired.Networks[0].VNI++
	run(t, in(h.host, fmt.Sprintf("ip link add vx-001004-abcde type vxlan id %d dstport 4789", vni+1)))
	refused(fmt.Sprintf("VNI %d on UDP port 4789 of this node is in use by another process", vni+1))
	run(t, in(h.host, "ip link del vx-001004-abcde"))
	h.converge()
}
