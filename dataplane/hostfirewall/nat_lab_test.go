//go:build lab

package hostfirewall_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/internal/wait"
	"shoal/overlay/netns"
	"shoal/overlay/netns/netnstest"
	"shoal/test/framework/need"
)

// newNamespace creates a namespace for the test.
func newNamespace(t testing.TB, name string) string {
	t.Helper()
	path := filepath.Join("/run/netns", fmt.Sprintf("dataplane-nat-%d-%s", os.Getpid(), name))
	if err := netns.Create(path); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { netns.Delete(path) })
	run(t, path, "ip link set lo up", "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
	return path
}

func run(t testing.TB, ns string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		args := strings.Fields(line)
		if err := netns.Do(ns, func() error {
			if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
				return fmt.Errorf("%s: %w: %s", line, err, out)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
}

// echo answers each TCP connection and datagram on a port with the client's address.
func echo(t *testing.T, ns, where string) {
	t.Helper()
	l, err := netns.Listen(context.Background(), ns, "tcp", where)
	if err != nil {
		t.Fatal(err)
	}
	p, err := netnstest.ListenPacket(context.Background(), ns, "udp", where)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close(); p.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			fmt.Fprint(c, c.RemoteAddr())
			c.Close()
		}
	}()
	go func() {
		buf := make([]byte, 64)
		for {
			_, from, err := p.ReadFrom(buf)
			if err != nil {
				return
			}
			p.WriteTo([]byte(from.String()), from)
		}
	}()
}

// ask returns the client's address as the server sees it.
func ask(ns, proto, to string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 4*time.Second)
	defer cancel()
	c, err := netns.Dial(ctx, ns, proto, to)
	if err != nil {
		return "", err
	}
	defer c.Close()
	return talkFor(c, 4*time.Second)
}

func talkFor(c net.Conn, timeout time.Duration) (string, error) {
	if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
		return "", err
	}
	if c.LocalAddr().Network() == "udp" {
		if _, err := c.Write([]byte("?")); err != nil {
			return "", err
		}
	}
	buf := make([]byte, 64)
	n, err := c.Read(buf)
	if err != nil {
		return "", err
	}
	return netip.MustParseAddrPort(string(buf[:n])).Addr().Unmap().String(), nil
}

// TestLabTranslation is a node with a task behind its bridge:
//
//	outer 10.7.0.9 --- 10.7.0.1 node br0 172.30.0.1 --- 172.30.0.2 task
func TestLabTranslation(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(context.Background()))
	outer, node, task := newNamespace(t, "outer"), newNamespace(t, "node"), newNamespace(t, "task")
	run(
		t,
		node,
		"ip link add up0 type veth peer name up0 netns "+filepath.Base(outer),
		"ip addr add 10.7.0.1/24 dev up0",
		"ip addr add fd07::1/64 dev up0 nodad",
		"ip link set up0 up",
		"ip link add br0 type bridge",
		"ip addr add 172.30.0.1/24 dev br0",
		"ip addr add fd30::1/64 dev br0 nodad",
		"ip link set br0 up",
		"ip link add p1 type veth peer name eth0 netns "+filepath.Base(task),
		"ip link set p1 master br0",
		"ip link set p1 up",
		"ip link add far0 type veth peer name eth1 netns "+filepath.Base(task),
		"ip addr add fd31::1/64 dev far0 nodad",
		"ip link set far0 up",
		// If bridged packets pass the packet filter, a task that calls its own forwarded port needs this.
		"ip link set p1 type bridge_slave hairpin on",
	)
	run(t, outer, "ip addr add 10.7.0.9/24 dev up0", "ip addr add fd07::9/64 dev up0 nodad", "ip link set up0 up")
	run(t, task, "ip addr add 172.30.0.2/24 dev eth0", "ip addr add fd30::2/64 dev eth0 nodad", "ip link set eth0 up",
		"ip addr add fd31::2/64 dev eth1 nodad", "ip link set eth1 up",
		"ip route add default via 172.30.0.1", "ip route add default via fd30::1")
	echo(t, task, "[::]:80")
	echo(t, task, "[::]:81")
	echo(t, outer, "[::]:90")
	// The kernel enables IPv6 on a new link from a work queue, which can take seconds on a busy machine.
	for _, to := range []string{"[fd07::9]:90", "[fd30::2]:80", "[fd31::2]:80"} {
		if err := wait.Retry(t.Context(), 30*time.Second, func(error) bool { return true }, func() error {
			_, err := ask(node, "tcp", to)
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	desired := hostfirewall.Firewall{Namespace: node, Masquerade: []hostfirewall.Egress{
		{
			Source: netip.MustParsePrefix("172.30.0.0/24"),
			Bridge: "br0",
		}, {Source: netip.MustParsePrefix("fd30::/64"), Bridge: "br0"}}}
	for _, p := range []lb.Protocol{lb.TCP, lb.UDP} {
		desired.PortMappings = append(
			desired.PortMappings,
			hostfirewall.PortMapping{
				Protocol: p,
				Port:     8080,
				To:       netip.MustParseAddrPort("172.30.0.2:80"),
				Name:     "web",
			},
			hostfirewall.PortMapping{Protocol: p, Port: 8080, To: netip.MustParseAddrPort("[fd30::2]:80"), Name: "web"},
			hostfirewall.PortMapping{
				Protocol: p,
				Port:     8180,
				To:       netip.MustParseAddrPort("[fd31::2]:80"),
				Name:     "mesh",
			},
		)
	}
	d := hostfirewall.New()

	// A flow that began before its port was forwarded is translated, too.
	early, err := netns.Dial(context.Background(), outer, "udp", "10.7.0.1:8080")
	if err != nil {
		t.Fatal(err)
	}
	defer early.Close()
	early.Write([]byte("?"))
	translate(t, d, desired)
	waitAnswer(t, early)

	for _, proto := range []string{"tcp", "udp"} {
		for _, row := range []struct{ from, to, seen string }{
			{outer, "10.7.0.1:8080", "10.7.0.9"}, {outer, "[fd07::1]:8080", "fd07::9"},
			{node, "127.0.0.1:8080", "172.30.0.1"}, {node, "10.7.0.1:8080", ""}, {node, "[fd07::1]:8080", ""},
			{node, "[::1]:8180", "fd31::1"},
			{task, "10.7.0.9:90", "10.7.0.1"}, {task, "[fd07::9]:90", "fd07::1"},
			{task, "10.7.0.1:8080", "172.30.0.1"}, {task, "[fd07::1]:8080", "fd30::1"},
		} {
			seen, err := ask(row.from, proto, row.to)
			if err != nil || row.seen != "" && seen != row.seen {
				t.Errorf("%s from %s to %s: seen as %q, %v; want %q", proto, filepath.Base(row.from), row.to, seen, err,
					row.seen)
			}
		}
	}
	for _, to := range []string{"10.7.0.1:8081", "[::1]:8081", "[::1]:8080"} {
		if _, err := ask(node, "tcp", to); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("%s is not forwarded: %v, want refused", to, err)
		}
	}
	// Other hosts must not reach loopback addresses of the node, although its links carry them.
	run(t, task, "ip route add 127.9.9.9/32 via 172.30.0.1 dev eth0", "sysctl -qw net.ipv4.conf.eth0.route_localnet=1")
	echo(t, node, "127.9.9.9:99")
	run(t, task, "ip route del local 127.0.0.0/8 dev lo table local")
	if seen, err := ask(task, "tcp", "127.9.9.9:99"); err == nil {
		t.Errorf("a task reaches the node's loopback, seen as %s", seen)
	}

	// The port gets another target: the established datagram flow must follow.
	desired.PortMappings[3].To = netip.MustParseAddrPort("172.30.0.2:81")
	translate(t, d, desired)
	waitAnswer(t, early)
	for _, damage := range []string{"nft flush table inet shoal_nat", "nft delete table inet shoal_nat",
		"nft flush chain inet shoal_nat postrouting", "nft flush map inet shoal_nat forward4"} {
		run(t, node, damage)
		if n := translate(t, d, desired); n == 0 {
			t.Errorf("%s: nothing was healed", damage)
		}
		if _, err := ask(outer, "tcp", "10.7.0.1:8080"); err != nil {
			t.Errorf("after %s: %v", damage, err)
		}
	}
	translate(t, d, hostfirewall.Firewall{Namespace: node})
	if _, err := ask(outer, "tcp", "10.7.0.1:8080"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("nothing is forwarded any more: %v, want refused", err)
	}
}

// translate applies the desired state and returns how many objects changed. It checks that each of them was reported as
// a difference before, and that nothing differs afterwards.
func translate(t *testing.T, d *hostfirewall.Driver, desired hostfirewall.Firewall) int {
	t.Helper()
	before, err := d.Differences(t.Context(), desired)
	if err != nil {
		t.Fatal(err)
	}
	var reported []string
	n, err := d.Apply(lb.WithDriftReport(t.Context(), func(text string) { reported = append(reported, text) }), desired)
	if err != nil {
		t.Fatal(err)
	}
	if n != len(before) || !slices.Equal(reported, before) {
		t.Errorf("%d objects changed, reported as\n%q, but the differences were\n%q", n, reported, before)
	}
	if differs, err := d.Differences(t.Context(), desired); len(differs) > 0 || err != nil {
		t.Fatalf("it still differs: %q, %v", differs, err)
	}
	if again, err := d.Apply(t.Context(), desired); again != 0 || err != nil {
		t.Fatalf("translated again: %d changed, %v", again, err)
	}
	return n
}

// waitAnswer asks over an established datagram flow until it gets an answer. Single datagrams may be lost.
func waitAnswer(t *testing.T, c net.Conn) {
	t.Helper()
	deadline := time.Now().Add(5 * time.Second)
	for time.Now().Before(deadline) {
		c.SetDeadline(time.Now().Add(300 * time.Millisecond))
		c.Write([]byte("?"))
		if n, err := c.Read(make([]byte, 64)); err == nil && n > 0 {
			return
		}
	}
	t.Error("the established datagram flow is answered by nobody")
}

// TestLabRedirect redirects a task's questions from 127.0.0.11:53 to the port on which its name server listens.
func TestLabRedirect(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(context.Background()))
	task := newNamespace(t, "resolver")
	echo(t, task, "127.0.0.11:35353")
	desired := hostfirewall.Firewall{Namespace: task}
	for _, p := range []lb.Protocol{lb.TCP, lb.UDP} {
		desired.Redirects = append(desired.Redirects, hostfirewall.Redirect{Protocol: p,
			From: netip.MustParseAddrPort("127.0.0.11:53"), To: netip.MustParseAddrPort("127.0.0.11:35353")})
	}
	d := hostfirewall.New()
	translate(t, d, desired)
	for _, proto := range []string{"tcp", "udp"} {
		if seen, err := ask(task, proto, "127.0.0.11:53"); err != nil {
			t.Errorf("%s: %q, %v", proto, seen, err)
		}
	}
	if _, err := ask(task, "tcp", "127.0.0.1:53"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("another loopback address: %v, want refused", err)
	}
	if rules := list(t, task); strings.Contains(rules, "type filter") {
		t.Errorf("every packet of the task meets a chain:\n%s", rules)
	}
	run(t, task, "ip route add 192.0.2.0/24 dev lo")
	desired.PortMappings = []hostfirewall.PortMapping{
		{Protocol: lb.TCP, Port: 80, To: netip.MustParseAddrPort("192.0.2.1:80")},
	}
	translate(t, d, desired)
	if rules := list(t, task); !strings.Contains(rules, "chain guard") {
		t.Errorf("a port leads to another link, and nothing guards the loopback's addresses:\n%s", rules)
	}
}
