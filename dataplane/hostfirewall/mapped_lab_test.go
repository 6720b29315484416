//go:build lab

package hostfirewall_test

import (
	"context"
	"net/netip"
	"testing"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/test/framework/need"
)

// TestLabKeptPort: a port that is forwarded at every address can be left to the program that listens at one of them.
// What the kernel has is read back.
func TestLabKeptPort(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(context.Background()))
	l := newInnerLab(t)
	echo(t, l.mesh, "[::]:80")
	desired, d := l.desired(), hostfirewall.New()
	own := []string{"127.0.0.1", "::1", "10.7.0.1"}
	for _, addr := range own {
		at := netip.AddrPortFrom(netip.MustParseAddr(addr), 8080)
		echo(t, l.node, at.String())
		for _, proto := range []lb.Protocol{lb.TCP, lb.UDP} {
			keep := hostfirewall.PortMapping{Protocol: proto, Port: at.Port(), ListenAddr: at.Addr(), To: at}
			if !keep.LeavesPort() {
				t.Errorf("%s changes something", keep)
			}
			desired.PortMappings = append(desired.PortMappings, keep)
		}
	}
	translate(t, d, desired)
	for to, want := range map[string]string{"127.0.0.1:8080": "127.0.0.1", "[::1]:8080": "::1",
		"10.7.0.1:8080": "10.7.0.1", "172.30.0.1:8080": "169.254.128.1"} {
		for _, proto := range []string{"tcp", "udp"} {
			if got, err := ask(l.node, proto, to); err != nil || got != want {
				t.Errorf("%s to %s comes from %q, want %s: %v", proto, to, got, want, err)
			}
		}
	}
	if got, err := ask(l.outer, "tcp", "10.7.0.1:8080"); err != nil {
		t.Errorf("another host does not reach the program: %q, %v", got, err)
	}
	have, err := d.PortMappings(t.Context(), l.node)
	if err != nil || len(have) != len(desired.PortMappings) {
		t.Errorf("read back %v, %v", have, err)
	}
	for _, m := range desired.PortMappings {
		found := false
		for _, h := range have {
			found = found || h.SamePort(m) && h.To == m.To
		}
		if !found {
			t.Errorf("%s is not read back", m)
		}
	}
	if none, err := d.PortMappings(t.Context(), l.mesh); err != nil || len(none) > 0 {
		t.Errorf("a namespace without a table has %v, %v", none, err)
	}
}
