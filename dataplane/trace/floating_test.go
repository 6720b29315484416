package trace

import (
	"net/netip"
	"strings"
	"testing"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
)

func TestHostServicesAreClosedAtAFloatingAddress(t *testing.T) {
	w := World{Namespaces: []Namespace{{
		Node: "n1", Interfaces: []Interface{
			{Name: "eth0", Addrs: []netip.Prefix{prefix("192.168.1.1/24"), prefix("192.168.1.80/32")}}},
		Listens: []Listen{{Protocol: lb.TCP, Port: 22}, {Protocol: lb.TCP, Port: 25}},
		Firewall: hostfirewall.Firewall{
			FloatingAddrs: []netip.Addr{addr("192.168.1.80")},
			RelayedPorts:  []hostfirewall.RelayedPort{{Protocol: lb.TCP, At: port("192.168.1.80:25")}},
		},
	}}}
	for _, c := range []struct {
		to       string
		protocol lb.Protocol
		want     Verdict
	}{
		{"192.168.1.80:22", lb.TCP, Refused}, {"192.168.1.1:22", lb.TCP, Delivered},
		{"192.168.1.80:25", lb.TCP, Delivered}, {"192.168.1.80:0", Ping, Delivered},
	} {
		paths := Trace(w, Packet{Node: "n1", FromOutside: true, Dst: port(c.to), Protocol: c.protocol})
		if len(paths) != 1 || paths[0].Verdict != c.want ||
			c.want == Refused && !strings.Contains(paths[0].Reason, "floating address") {
			t.Errorf("the paths to %s are %+v, want %s", c.to, paths, c.want)
		}
	}
}
