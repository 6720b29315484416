package engineapi

import (
	"net"
	"net/netip"
	"strings"
	"testing"
)

func TestDialContainerTriesEachAddress(t *testing.T) {
	addresses := []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.IPv6Loopback(), netip.MustParseAddr("127.0.0.2")}
	for _, address := range addresses {
		l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(address, 0)))
		if err != nil && address.Is6() {
			continue // the machine has no IPv6
		}
		if err != nil {
			t.Fatal(err)
		}
		at := l.Addr().(*net.TCPAddr).AddrPort()
		conn, err := dialContainer(t.Context(), "", addresses, at.Port())
		if err != nil {
			t.Fatalf("%s: %v", at, err)
		}
		conn.Close()
		l.Close()
		_, err = dialContainer(t.Context(), "", []netip.Addr{address}, at.Port())
		if err == nil || !strings.Contains(err.Error(), "nothing listens") {
			t.Errorf("%s without a listener: %v", at, err)
		}
	}
}
