//go:build lab

package hostfirewall_test

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/overlay/netns"
	"shoal/overlay/netns/netnstest"
	"shoal/test/framework/need"
)

// dialAs connects with a socket that belongs to the user. The file system user of the thread owns a new socket.
func dialAs(user int, namespace, protocol, to string) (conn net.Conn, err error) {
	err = netns.Do(namespace, func() error {
		if err := unix.Setfsuid(user); err != nil {
			return err
		}
		conn, err = net.Dial(protocol, to)
		return errors.Join(err, unix.Setfsuid(os.Geteuid()))
	})
	return conn, err
}

func TestLabUserEgress(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(t.Context()))
	const user = 65523
	namespace, d := newNamespace(t, "egress"), hostfirewall.New()
	echo(t, namespace, "[::]:80")
	echo(t, namespace, "[::]:81")
	desired := hostfirewall.Firewall{Namespace: namespace, UserEgress: &hostfirewall.UserEgress{User: user,
		Allowed: []netip.AddrPort{netip.MustParseAddrPort("127.0.0.2:80"), netip.MustParseAddrPort("[::1]:80")}}}
	translate(t, d, desired)
	var open []net.Conn
	for _, c := range []struct {
		user         int
		protocol, to string
		allowed      bool
	}{
		{user, "tcp", "127.0.0.2:80", true}, {user, "tcp", "[::1]:80", true}, {user + 1, "tcp", "127.0.0.2:81", true},
		{user, "tcp", "127.0.0.2:81", false}, {user, "tcp", "127.0.0.3:80", false}, {user, "tcp", "[::1]:81", false},
		{user, "udp", "127.0.0.2:80", false},
	} {
		conn, err := dialAs(c.user, namespace, c.protocol, c.to)
		if err == nil {
			t.Cleanup(func() { _ = conn.Close() })
			_, err = conn.Write([]byte("hello\n"))
		}
		if (err == nil) != c.allowed {
			t.Errorf("user %d, %s to %s: %v, want allowed = %t", c.user, c.protocol, c.to, err, c.allowed)
		} else if c.allowed {
			open = append(open, conn)
		}
	}
	desired.UserEgress = &hostfirewall.UserEgress{User: user, Allowed: desired.UserEgress.Allowed[1:]}
	differences, err := d.Differences(t.Context(), desired)
	if want := []string{"remove proxy upstream 127.0.0.2:80"}; err != nil || !slices.Equal(differences, want) {
		t.Errorf("the differences are %q (%v), want %q", differences, err, want)
	}
	translate(t, d, desired)
	if _, err := dialAs(user, namespace, "tcp", "127.0.0.2:80"); err == nil {
		t.Error("the user connected to a removed destination")
	}
	for _, conn := range open {
		waitAnswer(t, conn)
	}
	run(t, namespace, "nft flush chain inet "+hostfirewall.UserEgressTable+" output")
	if translate(t, d, desired) == 0 {
		t.Error("a flushed chain was not repaired")
	}
}

func TestLabLoopbackSNAT(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(t.Context()))
	host, proxy := newNamespace(t, "host"), newNamespace(t, "proxy")
	run(t, host, "ip link add p0 type veth peer name p0 netns "+filepath.Base(proxy),
		"ip addr add 10.7.0.1/30 dev p0", "ip link set p0 up")
	run(t, proxy, "ip addr add 10.7.0.2/30 dev p0", "ip link set p0 up", "ip route add default via 10.7.0.1")
	echo(t, proxy, "[::]:80")
	echo(t, proxy, "[::]:81")
	forward := func(to string) hostfirewall.PortMapping {
		target := netip.MustParseAddrPort(to)
		return hostfirewall.PortMapping{Protocol: lb.TCP, Port: target.Port(), To: target}
	}
	reserved := forward("10.7.0.2:80")
	translate(t, hostfirewall.New(), hostfirewall.Firewall{
		Namespace: host, PortMappings: []hostfirewall.PortMapping{reserved, forward("10.7.0.2:81")},
		LoopbackSNAT: []hostfirewall.LoopbackSNAT{
			{Source: netip.MustParseAddr("10.7.0.5"), To: []netip.AddrPort{reserved.To}}},
	})
	for to, want := range map[string]string{
		"127.0.0.1:80": "10.7.0.5", "127.0.0.1:81": "10.7.0.1", "10.7.0.1:80": "10.7.0.1",
	} {
		if got, err := ask(host, "tcp", to); err != nil || !strings.Contains(got, want) {
			t.Errorf("to %s: the server saw %q (%v), want %s", to, got, err, want)
		}
	}
	expectSourceDropped(t, host, proxy)
}

// expectSourceDropped sends a datagram from the reserved address, and then from an ordinary address. The second
// datagram must arrive first.
func expectSourceDropped(t *testing.T, host, sender string) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	run(t, host, "ip route add 10.7.0.5 via 10.7.0.2")
	run(t, sender, "ip addr add 10.7.0.5/32 dev lo")
	socket, err := netnstest.ListenPacket(t.Context(), host, "udp", "10.7.0.1:99")
	must(err)
	t.Cleanup(func() { must(socket.Close()) })
	for _, source := range []string{"10.7.0.5:99", "10.7.0.2:99"} {
		client, err := netnstest.ListenPacket(t.Context(), sender, "udp", source)
		must(err)
		_, err = client.WriteTo([]byte("hello"), socket.LocalAddr())
		must(errors.Join(err, client.Close()))
	}
	must(socket.SetReadDeadline(time.Now().Add(10 * time.Second)))
	if _, from, err := socket.ReadFrom(make([]byte, 16)); err != nil || from.String() != "10.7.0.2:99" {
		t.Errorf("the first datagram came from %v (%v)", from, err)
	}
}
