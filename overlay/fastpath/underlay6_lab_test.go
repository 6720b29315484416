//go:build lab

package fastpath_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"
)

// echoing returns two hosts on an IPv6 underlay, and the addresses at which a task of the second host sends datagrams
// back. Without checksum offload on the wire, a VXLAN device verifies the outer checksum and a task the inner checksum.
func echoing(t *testing.T, noTCX bool, programs ...bool) (h []*host, at []netip.AddrPort) {
	t.Helper()
	h = pairOn(t, underlay6, noTCX, programs...)
	for _, one := range h {
		one.run(one.space, "sysctl -qw net.ipv6.conf.all.forwarding=1; ethtool -K wire tx off rx off")
	}
	for i, addr := range addrs(2, 2) {
		at = append(at, netip.AddrPortFrom(addr, echoPort))
		h[1].echo(h[1].task(2), at[i])
		h[0].meets(h[0].task(1), at[i])
	}
	return h, at
}

// TestLabUnderlay6 sends over an IPv6 underlay, between two hosts with eBPF programs and between such a host and a
// VXLAN device.
func TestLabUnderlay6(t *testing.T) { forEachAttachMode(t, testUnderlay6) }

func testUnderlay6(t *testing.T, noTCX bool) {
	for name, programs := range map[string][]bool{
		"programs at both": {true, true}, "programs at the client": {true, false},
		"programs at the server": {false, true},
	} {
		t.Run(name, func(t *testing.T) {
			h, at := echoing(t, noTCX, programs...)
			for i, one := range h {
				for _, to := range at {
					if tunnels := one.tunnels(h[0], to); tunnels == programs[i] {
						t.Errorf("datagrams to %s use the VXLAN device of host %d: %t", to, one.number, tunnels)
					}
				}
			}
			for _, to := range at {
				for _, size := range []int{1, 101, 3 * mtu} { // odd lengths, and fragments
					h[0].must(ask(h[0].task(1), to, size))
				}
				h[0].sendAtOnce(h[0].task(1), to)
			}
			talk(h[0], h[0].task(1), h[1], 2)
		})
	}
}

// TestLabUnderlay6Offloads leaves checksums and GSO packets to the receiving host, as virtual NICs do.
func TestLabUnderlay6Offloads(t *testing.T) {
	h, at := echoing(t, false, true, true)
	for _, one := range h {
		one.run(one.space, "ethtool -K wire tx on rx on")
	}
	for _, to := range at {
		h[0].must(ask(h[0].task(1), to, 3*mtu))
		h[0].sendAtOnce(h[0].task(1), to)
	}
	talk(h[0], h[0].task(1), h[1], 2)
}

// TestLabUnderlay6SourcePort checks that a flow has one outer source port, although the eBPF programs send its single
// packets and the VXLAN device sends its GSO packets.
func TestLabUnderlay6SourcePort(t *testing.T) {
	h, at := echoing(t, false, true, false)
	h[1].run(h[1].space, `nft 'table inet seen { set ports { type inet_service; flags dynamic; }
		chain in { type filter hook input priority 0; udp dport 4789 udp length > 1000 add @ports { udp sport }; }; }'`)
	h[0].sendBatches(h[0].task(1), at[0], 1, 20)
	ports := h[1].run(h[1].space, "nft list set inet seen ports")
	if !strings.Contains(ports, "elements") || strings.Contains(ports, ",") {
		t.Errorf("the flow does not have exactly one source port: %s", ports)
	}
}

// TestLabUnderlay6PathMTU puts a router with a smaller MTU between the hosts. After its ICMPv6 error, the VXLAN device
// must handle the frames that are too large, and report the MTU to the task.
func TestLabUnderlay6PathMTU(t *testing.T) {
	h, at := echoing(t, false, true, true)
	router := h[0].create(h[0].dir + "/router")
	for _, one := range h {
		one.run(one.space, `ip link add up0 mtu %d up type veth peer name h%d mtu %[1]d netns %[3]s
			ip addr add fd00:%[2]d::1/64 dev up0 nodad`, underlay6.mtu, one.number, router)
		one.run(router, `ip link set h%d up; ip addr add fd00:%[1]d::9/64 dev h%[1]d nodad
			ip route add %[2]s via fd00:%[1]d::1 mtu lock 1400`, one.number, underlay6.vtep(one.number))
	}
	h[0].run(router, "sysctl -qw net.ipv6.conf.all.forwarding=1")
	h[0].run(h[0].space, "ip route add %s via fd00:1::9", underlay6.vtep(2))
	for _, to := range at {
		deadline := time.Now().Add(20 * time.Second) // eBPF caches a next hop for a second
		for !strings.Contains(h[0].run(h[0].task(1), "ip route get %s", to.Addr()), "mtu 1330") {
			if err := ask(h[0].task(1), to, 1400); time.Now().After(deadline) {
				t.Fatalf("the task has not learned the path MTU to %s: %v", to, err)
			}
		}
		h[0].must(ask(h[0].task(1), to, 1400))
	}
}
