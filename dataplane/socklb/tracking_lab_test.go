//go:build lab

package socklb

import (
	"errors"
	"net/netip"
	"os/exec"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/dataplane/netpolicy"
	"shoal/overlay/netns"
)

// TestLabTrackUDP checks that a network policy sees UDP flows, and that its rules do not make the kernel track TCP.
func TestLabTrackUDP(t *testing.T) {
	ns, d := newNamespace(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(netns.Do(ns, func() error {
		return exec.Command("sh", "-ec", `ip link add eth0 type veth peer name other; ip link set other up
			ip addr add 10.8.0.1/24 dev eth0; ip link set eth0 up`).Run()
	}))
	_, err := netpolicy.Driver{}.ApplyInbound(t.Context(),
		netpolicy.Task{Namespace: ns, Inbound: []netpolicy.Filter{{Interface: "eth0"}}}, nil)
	must(err)
	peer, desired := netip.MustParseAddr("10.8.0.2"), many(ns, 1)
	for i, c := range []struct{ untracked, trackUDP bool }{{}, {false, true}, {true, true}, {}} {
		desired.Untracked, desired.TrackUDP = c.untracked, c.trackUDP
		_, err := d.Apply(t.Context(), desired, lb.Incremental)
		must(err)
		to := netip.AddrPortFrom(peer, uint16(1000+i))
		at := &unix.SockaddrInet4{Addr: peer.As4(), Port: int(to.Port())}
		must(unix.Sendto(open(t, ns, unix.AF_INET, unix.SOCK_DGRAM), nil, 0, at))
		err = unix.Connect(open(t, ns, unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK), at)
		if !errors.Is(err, unix.EINPROGRESS) {
			t.Fatalf("connect to %s: %v", to, err)
		}
		flows, err := netfilter.Flows(ns)
		must(err)
		tracks := func(protocol byte) bool {
			return slices.ContainsFunc(flows,
				func(f netfilter.Tracked) bool { return f.Dest == to && f.Protocol == protocol })
		}
		if tcp, udp := tracks(unix.IPPROTO_TCP), tracks(unix.IPPROTO_UDP); tcp || udp != c.trackUDP {
			t.Errorf("%+v: tracks TCP = %t, tracks UDP = %t", c, tcp, udp)
		}
	}
}
