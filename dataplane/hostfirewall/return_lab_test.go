//go:build lab

package hostfirewall_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/netfilter"
	"shoal/overlay/netns"
	"shoal/overlay/netns/netnstest"
	"shoal/test/framework/need"
)

// TestLabReturnPath checks that a return path is made, that applying it again changes nothing, that a
// damaged one is repaired, and that nothing is left when it is removed.
func TestLabReturnPath(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(context.Background()))
	need.Feature(t, "nft-egress", hostfirewall.ProbeReturn(context.Background()))
	ns := newNamespace(t, "return")
	run(t, ns, "ip link add eth0 type veth peer name eth1")
	d := hostfirewall.New()
	desired := &hostfirewall.ReturnPath{Interface: "eth0", NeighborPrefix: [4]byte{2, 0x42, 0xa9, 0xfe},
		UDPSources: []netip.Addr{netip.MustParseAddr("172.18.0.2"), netip.MustParseAddr("fd53:686f:616c:1::ac12:2")},
		DirectSources: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24"), netip.MustParsePrefix("169.254.64.0/18"),
			netip.MustParsePrefix("fd11:2233:4455::/64"), netip.MustParsePrefix("fd53:686f:616c:2::/64")}}
	steps := []struct {
		name    string
		trample string
		want    *hostfirewall.ReturnPath
		changes bool
	}{
		{"nothing", "", nil, false},
		{"made", "", desired, true},
		{"again", "", desired, false},
		{"no inet table", "nft delete table inet shoal_return", desired, true},
		{"no netdev table", "nft delete table netdev shoal_return", desired, true},
		{"no zones", "flush the zone", desired, true},
		{"no marks", "nft flush chain inet shoal_return reply", desired, true},
		{"no addressing", "nft flush chain netdev shoal_return address", desired, true},
		{"one chain more", "nft add chain inet shoal_return more", desired, true},
		{
			"IPv4 alone has a way out",
			"",
			&hostfirewall.ReturnPath{
				Interface:      "eth0",
				NeighborPrefix: desired.NeighborPrefix,
				UDPSources:     desired.UDPSources[:1],
				DirectSources:  desired.DirectSources,
			},
			true,
		},
		{"no jump", "nft flush chain inet shoal_return enter", desired, true},
		{"another link", "", &hostfirewall.ReturnPath{Interface: "eth1", NeighborPrefix: desired.NeighborPrefix}, true},
		{"gone", "", nil, true},
		{"still gone", "", nil, false},
	}
	for _, s := range steps {
		switch s.trample {
		case "":
		case "flush the zone":
			run(t, ns, "nft flush chain inet shoal_return "+zoneChain(t, ns))
		default:
			run(t, ns, s.trample)
		}
		if n := translate(t, d, hostfirewall.Firewall{Namespace: ns, ReturnPath: s.want}); n > 0 != s.changes {
			t.Errorf("%s: %d objects changed", s.name, n)
		}
	}
}

// zoneChain returns the name of the chain that sets the namespace's conntrack zones.
func zoneChain(t *testing.T, ns string) string {
	t.Helper()
	c, err := netfilter.Open(ns)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	chains, err := c.ListChains()
	if err != nil {
		t.Fatal(err)
	}
	for _, ch := range chains {
		if strings.HasPrefix(ch.Name, "zone_") {
			return ch.Name
		}
	}
	t.Fatal("no chain sets zones")
	return ""
}

// TestLabReplaceKeepsFlows replaces each table of a task again and again, as the first start of another version does,
// while a client behind a neighbour sends. If a packet met a table that is not whole, it would begin a second flow,
// whose replies get another source port: the client's connection would be reset.
func TestLabReplaceKeepsFlows(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(t.Context()))
	need.Feature(t, "nft-egress", hostfirewall.ProbeReturn(t.Context()))
	task, neighbor := newNamespace(t, "replaced"), newNamespace(t, "neighbor")
	run(t, task, "ip link add eth0 type veth peer name eth0 netns "+filepath.Base(neighbor),
		"ip addr add 10.0.0.3/24 dev eth0", "ip link set eth0 up", "ip route add default via 10.0.0.2")
	run(t, neighbor, "ip link set eth0 address 02:42:a9:fe:00:07 up", "ip addr add 10.0.0.2/24 dev eth0",
		"ip addr add 192.0.2.9/32 dev lo")
	desired := hostfirewall.Firewall{Namespace: task, ReplyOnlyLink: "eth0", ReturnPath: &hostfirewall.ReturnPath{
		Interface: "eth0", NeighborPrefix: [4]byte{2, 0x42, 0xa9, 0xfe},
		DirectSources: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")}}}
	d := hostfirewall.New()
	translate(t, d, desired)
	echo(t, task, "[::]:80")
	var client net.Conn
	if err := netns.Do(neighbor, func() (err error) {
		client, err = net.DialUDP("udp", &net.UDPAddr{IP: net.IPv4(192, 0, 2, 9), Port: 9000},
			&net.UDPAddr{IP: net.IPv4(10, 0, 0, 3), Port: 80})
		return err
	}); err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	var over atomic.Bool
	var sender sync.WaitGroup
	sender.Go(func() {
		for !over.Load() {
			if _, err := client.Write([]byte("?")); err != nil {
				t.Errorf("send: %v", err)
				return
			}
		}
	})
	for range 10 {
		for _, table := range []string{"inet shoal_return", "netdev shoal_return", "inet shoal_nat"} {
			run(t, task, "nft add chain "+table+" of_another_version")
		}
		if n, err := d.Apply(t.Context(), desired); n != 3 || err != nil {
			t.Fatalf("%d tables were replaced, want 3: %v", n, err)
		}
	}
	over.Store(true)
	sender.Wait()
	flows := 0
	if _, err := netfilter.DeleteFlows(task, func(f netfilter.Flow) bool {
		if f.Source == netip.MustParseAddrPort("192.0.2.9:9000") {
			flows++
		}
		return false
	}); err != nil {
		t.Fatal(err)
	}
	if flows != 1 {
		t.Errorf("the client's datagrams belong to %d flows, want 1", flows)
	}
}

// With accept_local, only the return path keeps a spoofed datagram from making a UDP server reply to itself.
func TestLabReturnPathDropsOwnSources(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(t.Context()))
	need.Feature(t, "nft-egress", hostfirewall.ProbeReturn(t.Context()))
	task, neighbor := newNamespace(t, "spoofed"), newNamespace(t, "spoofer")
	const own, client = "172.18.0.2", "192.0.2.9"
	run(t, task, "ip link add eth0 address 02:42:0a:00:00:03 type veth peer name eth0 netns "+filepath.Base(neighbor),
		"ip addr add 10.0.0.3/24 dev eth0", "ip addr add "+own+" dev lo", "ip link set eth0 up",
		"sysctl -qw net.ipv4.conf.eth0.accept_local=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth0.rp_filter=0")
	run(t, neighbor, "ip link set eth0 address 02:42:a9:fe:00:07 up", "ip addr add 10.0.0.2/24 dev eth0",
		"ip addr add "+own+" dev lo", "ip addr add "+client+" dev lo",
		"ip neigh add 10.0.0.3 lladdr 02:42:0a:00:00:03 dev eth0")
	translate(t, hostfirewall.New(), hostfirewall.Firewall{Namespace: task, ReplyOnlyLink: "eth0",
		ReturnPath: &hostfirewall.ReturnPath{Interface: "eth0", NeighborPrefix: [4]byte{2, 0x42, 0xa9, 0xfe}}})
	server, err := netnstest.ListenPacket(t.Context(), task, "udp4", ":80")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	for _, source := range []string{own, own, client} { // NAT chains see a second packet only if the first was dropped
		conn, err := netnstest.ListenPacket(t.Context(), neighbor, "udp4", source+":9000")
		if err != nil {
			t.Fatal(err)
		}
		_, err = conn.WriteTo([]byte("?"), &net.UDPAddr{IP: net.IPv4(10, 0, 0, 3), Port: 80})
		if err := errors.Join(err, conn.Close(), server.SetDeadline(time.Now().Add(time.Minute))); err != nil {
			t.Fatal(err)
		}
	}
	if _, from, err := server.ReadFrom(make([]byte, 1)); err != nil || from.String() != client+":9000" {
		t.Errorf("the first datagram came from %v, want %s: %v", from, client, err)
	}
}

func TestReturnPathRefused(t *testing.T) {
	for name, r := range map[string]hostfirewall.ReturnPath{
		"no link":   {},
		"no prefix": {Interface: "eth0", DirectSources: []netip.Prefix{{}}},
		"two sockets": {Interface: "eth0",
			UDPSources: []netip.Addr{netip.MustParseAddr("fd00::1"), netip.MustParseAddr("fd00::2")}},
	} {
		if _, err := hostfirewall.New().Apply(
			context.Background(), hostfirewall.Firewall{Namespace: "/nonexistent", ReturnPath: &r}); err == nil {
			t.Errorf("%s: taken", name)
		}
	}
}
