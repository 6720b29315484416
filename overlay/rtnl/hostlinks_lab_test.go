//go:build lab

package rtnl

import (
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"shoal/overlay/netns"
	"shoal/overlay/vxlan"
)

// TestLabMainRoutes: routes that refuse packets, local ones and those of other tables are left out.
func TestLabMainRoutes(t *testing.T) {
	err := netns.WithTemporary(func(path string) error {
		return netns.Do(path, func() error {
			for _, args := range [][]string{
				{"link", "add", "eth0", "type", "veth", "peer", "eth1"}, {"link", "set", "eth0", "up"},
				{"link", "set", "eth1", "up"},
				{"address", "add", "192.0.2.1/24", "dev", "eth0"},
				{"address", "add", "fd00::1/64", "dev", "eth0", "nodad"},
				{"route", "add", "default", "via", "192.0.2.254", "metric", "100"},
				{"route", "add", "default", "via", "192.0.2.253", "metric", "50"},
				{"route", "add", "198.51.100.0/24", "nexthop", "via", "192.0.2.2", "nexthop", "via", "192.0.2.3"},
				{"route", "add", "unreachable", "203.0.113.0/24"},
				{"route", "add", "203.0.113.0/25", "dev", "eth0", "table", "7"},
				{"-6", "route", "add", "default", "via", "fd00::2"},
			} {
				if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
					return fmt.Errorf("ip %q: %w: %s", args, err, out)
				}
			}
			routes, err := MainRoutes()
			var got []string
			for _, r := range routes {
				if !r.Dest.Addr().IsLinkLocalUnicast() {
					got = append(got, fmt.Sprint(r.Dest, " ", r.Link, " ", r.Via))
				}
			}
			want := []string{
				"192.0.2.0/24 eth0 invalid IP", "198.51.100.0/24 eth0 192.0.2.2", "0.0.0.0/0 eth0 192.0.2.253",
				"0.0.0.0/0 eth0 192.0.2.254", "fd00::/64 eth0 invalid IP", "::/0 eth0 fd00::2",
			}
			if !slices.Equal(got, want) {
				t.Errorf("%q, want %q", got, want)
			}
			return err
		})
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestUplinks: a node may have one network for its cluster and another one for clients, and a VPN that has no Ethernet.
func TestUplinks(t *testing.T) {
	h := hosts(t, 1, 1500)[0]
	run(t, in(h.host, `sh -ec "
		ip link add inner type bridge; ip addr add 192.0.2.1/24 dev inner; ip link set inner up
		ip link add outer type bridge; ip addr add 198.51.100.2/24 dev outer; ip link set outer up
		ip route add default via 198.51.100.1
		ip tuntap add mode tun name vpn || ip link add vpn type wireguard; ip link set vpn up
		ip route add default dev vpn metric 9"`))
	links, err := h.kernel.HostLinks()
	var names []string
	for _, l := range links.Uplinks(netip.MustParseAddr("192.0.2.1")) {
		names = append(names, l.Name)
	}
	if want := []string{"inner", "outer"}; err != nil || !slices.Equal(names, want) {
		t.Errorf("%v, %v, want %v", names, err, want)
	}
	if _, err := h.kernel.IDOf(h.dir + "/missing"); err == nil {
		t.Error("a missing namespace has an id")
	}
}

// TestRoutesOfOtherTables checks that the routes of a VPN count when they are in a table of its own, as Tailscale's
// are, and that its default route there does not make it an uplink.
func TestRoutesOfOtherTables(t *testing.T) {
	h := hosts(t, 1, 1500)[0]
	run(t, in(h.host, `sh -ec "
		ip link add vpn type bridge; ip addr add 100.64.0.7/32 dev vpn; ip link set vpn up
		ip route add 172.18.0.0/16 dev vpn table 52; ip route add default dev vpn table 52"`))
	links, err := h.kernel.HostLinks()
	if err != nil {
		t.Fatal(err)
	}
	vpn := links.With(netip.MustParseAddr("100.64.0.7"))
	routes := slices.DeleteFunc(vpn.Routes, func(p netip.Prefix) bool { return p.Addr().IsLinkLocalUnicast() })
	if fmt.Sprint(routes) != "[172.18.0.0/16]" || vpn.DefaultRoute {
		t.Errorf("routes %v, default route %v", routes, vpn.DefaultRoute)
	}
}

// linksWithFloatingAddresses reads the links while lan has two floating addresses. They expire after three seconds, and
// on Linux 6.1 their routes remain. The clock of an emulated machine can jump that far, which requires another attempt.
func linksWithFloatingAddresses(t *testing.T, h *node) vxlan.HostLinks {
	for range 5 {
		run(t, in(h.host, `sh -ec "
			ip addr replace 10.92.0.80/32 dev lan valid_lft 3 preferred_lft 0
			ip addr replace fd92::80/128 dev lan valid_lft 3 preferred_lft 0 nodad"`))
		links, err := h.kernel.HostLinks()
		if err != nil {
			t.Fatal(err)
		}
		after := run(t, in(h.host, "ip addr show dev lan"))
		if strings.Contains(after, "10.92.0.80/32") && strings.Contains(after, "fd92::80/128") {
			return links
		}
	}
	t.Fatal("the floating addresses expired during each attempt")
	return nil
}

func TestFloatingAddressesAreNotTheHosts(t *testing.T) {
	h := hosts(t, 1, 1500)[0]
	run(t, in(h.host, `sh -ec "
		ip link add lan type bridge; ip link set lan up
		ip addr add 10.92.0.1/32 dev lan; ip addr add 10.92.0.2/32 dev lan valid_lft 86400 preferred_lft 0"`))
	links := linksWithFloatingAddresses(t, h)
	lan := links.With(netip.MustParseAddr("10.92.0.1"))
	if fmt.Sprint(lan.Addrs) != "[10.92.0.1 10.92.0.2]" || slices.ContainsFunc(lan.Routes, netip.Prefix.IsSingleIP) {
		t.Errorf("got the addresses %v and the routes %v", lan.Addrs, lan.Routes)
	}
}
