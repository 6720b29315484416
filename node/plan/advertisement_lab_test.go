//go:build lab

package plan_test

import (
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/nft"
	"shoal/overlay/netns/netnstest"
	"shoal/test/framework/need"
)

// A task may advertise its address from its link-local address (RFC 4861, section 4.4). The receiver's kernel verifies
// the checksum, so the packet arrives only if the anti-spoofing table has restored its source address.
func TestLabAdvertisementFromLinkLocalAddress(t *testing.T) {
	need.Feature(t, "nft", nft.Probe(t.Context()))
	need.Feature(t, "bridge", hostfirewall.ProbePorts(t.Context()))
	const neighborAdvertisement = 136
	f := newForgery(t)
	sender, receiver := f.partyOn(t, "mallory", 1), f.partyOn(t, "alice", 1)
	conn, err := netnstest.ListenPacket(t.Context(), f.space(receiver.name), "ip6:ipv6-icmp", receiver.six.String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.SetReadDeadline(time.Now().Add(30 * time.Second)); err != nil {
		t.Fatal(err)
	}

	linkLocal := netip.MustParseAddr("fe80::42:aff:fe00:10b") // derived from the sender's MAC address
	packet := ndFrame(receiver.mac, sender.mac, neighborAdvertisement, linkLocal, receiver.six, sender.six, sender.mac)
	if _, err := unix.Write(packetSocket(t, f.space(sender.name), "eth1"), packet); err != nil {
		t.Fatal(err)
	}
	message := make([]byte, 1500)
	for message[0] != neighborAdvertisement || [16]byte(message[8:24]) != sender.six.As16() {
		if _, _, err := conn.ReadFrom(message); err != nil {
			t.Fatalf("the advertisement did not arrive: %v", err)
		}
	}
}
