//go:build lab

package hostfirewall_test

import (
	"errors"
	"net/netip"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/test/framework/need"
)

// TestLabFloatingAddresses applies the rules first, and then assigns the addresses, as in a failover.
//
//	outer 10.7.0.9 --- 10.7.0.1 node 172.30.0.1 --- 172.30.0.2 task
func TestLabFloatingAddresses(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(t.Context()))
	outer, node, task := newNamespace(t, "outer"), newNamespace(t, "node"), newNamespace(t, "task")
	run(t, node, "ip link add up0 type veth peer name up0 netns "+filepath.Base(outer),
		"ip addr add 10.7.0.1/24 dev up0", "ip addr add fd07::1/64 dev up0 nodad", "ip link set up0 up",
		"ip link add t0 type veth peer name eth0 netns "+filepath.Base(task),
		"ip addr add 172.30.0.1/24 dev t0", "ip addr add fd30::1/64 dev t0 nodad", "ip link set t0 up")
	run(t, outer, "ip addr add 10.7.0.9/24 dev up0", "ip addr add fd07::9/64 dev up0 nodad", "ip link set up0 up",
		"ip addr add 10.7.0.80/32 dev up0")
	run(t, task, "ip addr add 172.30.0.2/24 dev eth0", "ip addr add fd30::2/64 dev eth0 nodad", "ip link set eth0 up",
		"ip route add default via 172.30.0.1", "ip route add default via fd30::1")
	echo(t, task, "[::]:80")
	echo(t, node, "[::]:22")
	echo(t, node, "[::]:23")
	four, six := netip.MustParseAddr("10.7.0.80"), netip.MustParseAddr("fd07::80")
	desired := hostfirewall.Firewall{Namespace: node, PortMappings: []hostfirewall.PortMapping{
		{Protocol: lb.TCP, Port: 8080, ListenAddr: four, To: netip.MustParseAddrPort("172.30.0.2:80")},
		{Protocol: lb.TCP, Port: 8080, To: netip.MustParseAddrPort("[fd30::2]:80")},
	}}
	d := hostfirewall.New()
	translate(t, d, desired)
	desired.FloatingAddrs = []netip.Addr{four, six}
	desired.RelayedPorts = []hostfirewall.RelayedPort{{Protocol: lb.TCP, At: netip.AddrPortFrom(six, 23)}}
	translate(t, d, desired)
	check := func(from, protocol, to string, want error) {
		t.Helper()
		_, err := ask(from, protocol, to)
		for i := 0; i < 5 && errors.Is(err, syscall.EHOSTUNREACH); i++ { // neighbor discovery is not complete
			_, err = ask(from, protocol, to)
		}
		if !errors.Is(err, want) {
			t.Errorf("%s/%s from %s: got %v, want %v", to, protocol, filepath.Base(from), err, want)
		}
	}
	check(node, "tcp", "10.7.0.80:8080", syscall.ECONNREFUSED) // by outer, which holds the address

	run(t, outer, "ip addr del 10.7.0.80/32 dev up0")
	run(t, node, "ip addr add 10.7.0.80/32 dev up0", "ip addr add fd07::80/128 dev up0 nodad preferred_lft 0")
	for _, from := range []string{outer, node} {
		for _, to := range []string{"10.7.0.80:8080", "[fd07::80]:8080", "[fd07::80]:23", "10.7.0.1:22"} {
			check(from, "tcp", to, nil)
		}
		for _, to := range []string{"10.7.0.80:22", "[fd07::80]:22", "10.7.0.80:23"} {
			check(from, "tcp", to, syscall.ECONNREFUSED)
			check(from, "udp", to, syscall.ECONNREFUSED)
		}
	}
	desired.Masquerade = []hostfirewall.Egress{
		{Source: netip.MustParsePrefix("172.30.0.0/24"), Bridge: "t0", Open: true},
		{Source: netip.MustParsePrefix("fd30::/64"), Bridge: "t0", Open: true}}
	desired.FloatingSNAT = []hostfirewall.FloatingSNAT{{Floating: four, Source: netip.MustParseAddr("10.7.0.1")},
		{Floating: six, Source: netip.MustParseAddr("fd07::1")}}
	translate(t, d, desired)
	// Administrators save and restore the ruleset, which fails if nft cannot parse one of its own lines.
	reload := `for c in floating floating_sources; do
		saved=$(nft list chain inet shoal_nat $c); echo "flush chain inet shoal_nat $c; $saved" | nft -f -
	done`
	if out, err := exec.Command("nsenter", "--net="+node, "sh", "-ec", reload).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, c := range [][3]string{
		{task, "10.7.0.80:8080", "10.7.0.1"}, {task, "[fd07::80]:8080", "fd07::1"},
		{task, "[fd07::1]:8080", "fd30::1"}, {outer, "10.7.0.80:8080", "10.7.0.9"},
	} {
		if got, err := ask(c[0], "tcp", c[1]); got != c[2] {
			t.Errorf("a client of %s has the source %q, want %s: %v", c[1], got, c[2], err)
		}
	}
	desired.FloatingAddrs, desired.RelayedPorts, desired.FloatingSNAT = nil, nil, nil
	translate(t, d, desired)
	check(outer, "tcp", "10.7.0.80:22", nil)
}
