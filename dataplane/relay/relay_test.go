package relay

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"go.uber.org/goleak"

	"shoal/dataplane/lb"
	"shoal/test/framework/need"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// relayed starts a relay from ::1 to a target on 127.0.0.1, and connects to it. Both use the same port number.
func relayed(t *testing.T, protocol lb.Protocol, target net.Addr) (*Set, net.Conn) {
	t.Helper()
	probe, err := net.ListenPacket("udp6", "[::1]:0")
	need.Feature(t, "ipv6", err)
	_ = probe.Close()
	to := netip.MustParseAddrPort(target.String())
	set, port := &Set{}, Port{protocol, netip.AddrPortFrom(netip.IPv6Loopback(), to.Port()), to}
	for range 2 { // repeating it changes nothing
		if err := set.Apply([]Port{port}); err != nil || !set.Listens(protocol, port.Listen) {
			t.Fatalf("the relay does not listen: %v", err)
		}
	}
	t.Cleanup(func() { _ = set.Apply(nil) })
	client := must(net.Dial(string(protocol), port.Listen.String()))
	t.Cleanup(func() { _ = client.Close() })
	_ = client.SetDeadline(time.Now().Add(time.Minute))
	return set, client
}

func TestTCPKeepsHalfClosedConnections(t *testing.T) {
	listener := must(net.Listen("tcp4", "127.0.0.1:0"))
	defer listener.Close()
	_, client := relayed(t, lb.TCP, listener.Addr())
	must(client.Write([]byte("request")))
	_ = client.(*net.TCPConn).CloseWrite()
	server := must(listener.Accept())
	must(server.Write(append(must(io.ReadAll(server)), " answered"...)))
	_ = server.Close()
	if got := string(must(io.ReadAll(client))); got != "request answered" {
		t.Errorf("got %q", got)
	}
}

func TestRemovalEndsConnections(t *testing.T) {
	listener := must(net.Listen("tcp4", "127.0.0.1:0"))
	defer listener.Close()
	set, client := relayed(t, lb.TCP, listener.Addr())
	defer must(listener.Accept()).Close()
	if err := set.Apply(nil); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("read: %v, want EOF", err)
	}
}

func TestUDPRepliesReachTheirClients(t *testing.T) {
	server := must(net.ListenPacket("udp4", "127.0.0.1:0"))
	defer server.Close()
	_, first := relayed(t, lb.UDP, server.LocalAddr())
	second := must(net.Dial("udp", first.RemoteAddr().String()))
	defer second.Close()
	buffer := make([]byte, 64)
	for _, client := range []net.Conn{first, second, first} {
		want := client.LocalAddr().String()
		must(client.Write([]byte(want)))
		n, from, err := server.ReadFrom(buffer)
		if err != nil {
			t.Fatal(err)
		}
		must(server.WriteTo(buffer[:n], from))
		if got := string(buffer[:must(client.Read(buffer))]); got != want {
			t.Errorf("client %s got %q", want, got)
		}
	}
}
