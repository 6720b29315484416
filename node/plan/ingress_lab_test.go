//go:build lab

package plan_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/nft"
	"shoal/node/plan"
	"shoal/overlay/fastpath"
	"shoal/test/framework/need"
)

// entryNode returns the addresses of a host's load balancer on the ingress network.
func entryNode(t *testing.T, number uint32) party {
	t.Helper()
	addrs := plan.BalancerAddrs(number)
	mac, err := net.ParseMAC(plan.MAC(addrs[0].Addr()))
	if err != nil {
		t.Fatal(err)
	}
	return party{fmt.Sprint("h", number), mac, addrs[0].Addr(), addrs[1].Addr()}
}

// datagram returns a UDP packet with its mark in the payload, because a router removes bytes that follow the packet.
func datagram(what string, from party, via net.HardwareAddr, to netip.Addr) sent {
	payload := "<mark " + what + ">"
	udp := append([]byte{0, 9, 0, 9, 0, byte(8 + len(payload)), 0, 0}, payload...)
	return sent{what, packetFrame(from, via, to, unix.IPPROTO_UDP, udp)}
}

// segment is datagram for TCP. Its checksum is valid, because conntrack would otherwise ignore the segment.
func segment(what string, from party, via net.HardwareAddr, to netip.Addr, flags byte) sent {
	tcp := append([]byte{0, 80, 0, 9, 0, 0, 0, 1, 0, 0, 0, 1, 5 << 4, flags, 1, 0, 0, 0, 0, 0}, "<mark "+what+">"...)
	tcp = append(tcp, make([]byte, len(tcp)%2)...)
	source := from.four
	if to.Is6() {
		source = from.six
	}
	binary.BigEndian.PutUint16(tcp[16:],
		checksum(slices.Concat(source.AsSlice(), to.AsSlice(), []byte{0, unix.IPPROTO_TCP, 0, byte(len(tcp))}, tcp)))
	return sent{what, packetFrame(from, via, to, unix.IPPROTO_TCP, tcp)}
}

func packetFrame(from party, via net.HardwareAddr, to netip.Addr, protocol byte, payload []byte) []byte {
	if to.Is6() {
		return ip6Frame(via, from.mac, from.six, to, protocol, payload)
	}
	head := slices.Concat([]byte{0x45, 0, 0, byte(20 + len(payload)), 0, 0, 0, 0, 64, protocol, 0, 0},
		from.four.AsSlice(), to.AsSlice())
	binary.BigEndian.PutUint16(head[10:], checksum(head))
	return frame(via, from.mac, unix.ETH_P_IP, append(head, payload...))
}

// useFastPath switches both hosts to the eBPF datapath.
func (f *forgery) useFastPath(t *testing.T) {
	t.Helper()
	need.Feature(t, "fast-path", fastpath.Probe(t.Context()))
	for name, h := range f.hosts {
		h.in.Self.FastPath = true
		h.make(t)
		config := fastpath.Config{Dir: filepath.Join(f.dir, name+"-bpf"), Host: h.path, Links: h.kernel}
		kernel := fastpath.New(config)
		t.Cleanup(func() {
			if err := errors.Join(kernel.Close(), fastpath.Remove(config)); err != nil {
				t.Error(err)
			}
		})
		desired := fastpath.Desired{Desired: h.out.Overlay,
			Nodes: []netip.Addr{f.hosts["h1"].in.Self.VTEP, f.hosts["h2"].in.Self.VTEP}}
		if _, err := kernel.Apply(t.Context(), desired, true); err != nil {
			t.Fatal(err)
		}
	}
}

// A task with a packet socket bypasses the rules in its own namespace. It must still reach no other task and no host
// over the ingress network, whether it addresses them directly or uses an entry node as a router.
func TestLabIngressIsolation(t *testing.T) {
	need.Feature(t, "nft", nft.Probe(t.Context()))
	need.Feature(t, "bridge", hostfirewall.ProbePorts(t.Context()))
	for _, datapath := range []string{"kernel", "ebpf"} {
		t.Run(datapath, func(t *testing.T) {
			f := newForgery(t)
			if datapath == "ebpf" {
				f.useFastPath(t)
			}
			f.talk(t)
			ears := f.ears(t)
			for name := range f.hosts {
				space := filepath.Join(f.dir, name+"-netns/net-ingress")
				ears = append(ears, ear{"the host of " + name, packetSocket(t, space, "lb0")})
			}
			heard := f.send(t, "eth0", ears, f.ingressProbes(t))
			for what, listeners := range heard {
				for _, name := range []string{"alice", "bob", "the host of h1", "the host of h2"} {
					if slices.Contains(listeners, name) {
						t.Errorf("%s reaches %s", what, name)
					}
				}
			}
			// The same frames do arrive on a network that the tasks share.
			mallory, bob := f.partyOn(t, "mallory", 1), f.partyOn(t, "bob", 1)
			heard = f.send(t, "eth1", ears,
				[]sent{datagram("4", mallory, bob.mac, bob.four), datagram("6", mallory, bob.mac, bob.six)})
			if !slices.Contains(heard["4"], "bob") || !slices.Contains(heard["6"], "bob") {
				t.Errorf("datagrams on the network app do not reach bob: %v", heard)
			}
		})
	}
}

// ingressProbes returns a datagram and TCP segments for each combination of next hop and destination.
func (f *forgery) ingressProbes(t *testing.T) (out []sent) {
	t.Helper()
	mallory, alice, bob := f.partyOn(t, "mallory", 0), f.partyOn(t, "alice", 0), f.partyOn(t, "bob", 0)
	hops := []party{alice, bob, entryNode(t, 1), entryNode(t, 2),
		{name: "broadcast", mac: everybody}, {name: "multicast", mac: allNodes}}
	destinations := []netip.Addr{alice.four, alice.six, bob.four, bob.six, netip.MustParseAddr("169.254.128.1"),
		f.hosts["h1"].in.Self.VTEP, f.hosts["h2"].in.Self.VTEP}
	for _, hop := range hops {
		for _, to := range destinations {
			out = append(out, datagram(fmt.Sprintf("UDP to %s via %s", to, hop.name), mallory, hop.mac, to))
			for name, flags := range map[string]byte{"SYN": 0x02, "SYN-ACK": 0x12, "ACK": 0x10} {
				what := fmt.Sprintf("%s to %s via %s", name, to, hop.name)
				out = append(out, segment(what, mallory, hop.mac, to, flags))
			}
		}
	}
	return out
}
