package trace

import (
	"slices"
	"testing"

	"shoal/dataplane/lb"
)

func TestTunnelAddsHopAndDropsWhileDown(t *testing.T) {
	for up, want := range map[bool]Verdict{true: Delivered, false: Dropped} {
		w := world()
		n1, n2 := &w.Namespaces[0], &w.Namespaces[1]
		n1.Interfaces = append(n1.Interfaces, Interface{Name: "tun", Addrs: prefixes("198.19.0.1/17")})
		n2.Interfaces = append(n2.Interfaces, Interface{Name: "tun", Addrs: prefixes("198.19.0.2/17")})
		n1.Tunnels = []Tunnel{{Peer: "n3"}, {Link: "tun", Peer: "n2", Addr: addr("198.19.0.2"), Up: up}}
		for _, p := range []Packet{from("n1", "web.1", "10.0.1.12:80", lb.TCP), from("n1", "", "198.19.0.2:0", Ping)} {
			got := Trace(w, p)[0]
			if got.Verdict != want || !slices.ContainsFunc(got.Hops, func(h Hop) bool { return h.Table == "wg tun" }) {
				t.Errorf("up is %t, to %s: %+v", up, p.Dst, got)
			}
		}
	}
}
