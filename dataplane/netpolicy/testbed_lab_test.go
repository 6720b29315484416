//go:build lab

package netpolicy

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/overlay/netns"
	"shoal/overlay/netns/netnstest"
	"shoal/test/framework/need"
)

const (
	taskMAC = "02:42:c6:33:64:02"
	// timeout ends a probe that receives neither a response nor a rejection.
	timeout = 10 * time.Second
)

var (
	taskAddrs     = addrs("198.51.100.2", "2001:db8:1::2")
	taskLinkLocal = netip.MustParseAddr("fe80::42:c6ff:fe33:6402")
	hostAddrs     = addrs("198.51.100.1", "2001:db8:1::1")
	remoteAddrs   = addrs("203.0.113.10", "203.0.113.70", "203.0.113.200",
		"2001:db8:2::10", "2001:db8:2::70", "2001:db8:2::200")
)

func addrs(texts ...string) (out []netip.Addr) {
	for _, text := range texts {
		out = append(out, netip.MustParseAddr(text))
	}
	return out
}

func prefixes(texts ...string) (out []netip.Prefix) {
	for _, text := range texts {
		out = append(out, netip.MustParsePrefix(text))
	}
	return out
}

// inFamily returns the first address in the family of like.
func inFamily(list []netip.Addr, like netip.Addr) netip.Addr {
	return list[slices.IndexFunc(list, func(a netip.Addr) bool { return a.Is4() == like.Is4() })]
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testbed has three namespaces: a task on the host's bridge, the host, and a remote machine behind the host.
type testbed struct {
	Driver
	t            *testing.T
	task, remote string
}

func newTestbed(t *testing.T) *testbed {
	t.Helper()
	need.Root(t)
	dir := t.TempDir()
	b := &testbed{Driver{Host: filepath.Join(dir, "host"), Bridge: "gw"}, t,
		filepath.Join(dir, "task"), filepath.Join(dir, "remote")}
	for _, path := range []string{b.Host, b.task, b.remote} {
		must(t, netns.Create(path))
		t.Cleanup(func() { must(t, netns.Delete(path)) })
		b.shell(path, `cd /proc/sys/net; echo 0 >ipv6/conf/default/accept_dad; echo 0 >ipv4/icmp_ratemask
			echo 0 >ipv6/icmp/ratelimit; ip link set lo up`)
	}
	b.shell(b.Host, fmt.Sprintf(`ip link add gw address 02:42:00:00:00:01 type bridge mcast_snooping 0
		ip link add port type veth peer name eth0 address %s netns %s
		ip link add uplink type veth peer name eth0 netns %s
		ip link set port master gw up; ip link set gw up; ip link set uplink up
		ip addr add 198.51.100.1/24 dev gw; ip addr add 2001:db8:1::1/64 dev gw nodad
		ip addr add fe80::1/64 dev gw nodad
		ip addr add 203.0.113.1/24 dev uplink; ip addr add 2001:db8:2::1/64 dev uplink nodad
		cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding`, taskMAC, b.task, b.remote))
	b.configure(b.task, taskAddrs, hostAddrs)
	b.configure(b.remote, remoteAddrs, addrs("203.0.113.1", "2001:db8:2::1"))
	for _, path := range []string{b.Host, b.task, b.remote} {
		for port := range uint16(5) {
			b.echo(path, 80+port)
		}
	}
	for _, addr := range remoteAddrs { // waits for the links
		b.expect(true, b.inbound(addr, lb.TCP, 80))
	}
	return b
}

func (b *testbed) configure(path string, own, routers []netip.Addr) {
	script := "ip link set eth0 up"
	for _, addr := range own {
		if addr.Is4() {
			script += fmt.Sprintf("; ip addr add %s/24 dev eth0", addr)
		} else { // even with accept_dad=0, the address would be tentative until a kernel worker has run
			script += fmt.Sprintf("; ip addr add %s/64 dev eth0 nodad", addr)
		}
	}
	for _, addr := range routers {
		script += "; ip route add default via " + addr.String()
	}
	b.shell(path, script)
}

func (b *testbed) shell(path, script string) {
	b.t.Helper()
	if out, err := exec.Command("nsenter", "--net="+path, "sh", "-ec", script).CombinedOutput(); err != nil {
		b.t.Fatalf("%s: %v: %s", script, err, out)
	}
}

func (b *testbed) needNFT() {
	b.t.Helper()
	_, err := exec.LookPath("nft")
	need.Feature(b.t, "nft-command", err)
}

// echo serves TCP on all addresses. It serves UDP on each address, so that a reply has the right source.
func (b *testbed) echo(path string, port uint16) {
	l, err := netns.Listen(b.t.Context(), path, "tcp", fmt.Sprint("[::]:", port))
	must(b.t, err)
	b.t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_, _ = io.Copy(conn, conn) // the client reports errors
			}()
		}
	}()
	for _, addr := range map[string][]netip.Addr{b.Host: hostAddrs, b.task: taskAddrs, b.remote: remoteAddrs}[path] {
		conn, err := netnstest.ListenPacket(b.t.Context(), path, "udp", netip.AddrPortFrom(addr, port).String())
		must(b.t, err)
		b.t.Cleanup(func() { conn.Close() })
		go func() {
			for buffer := make([]byte, 1<<13); ; {
				n, from, err := conn.ReadFrom(buffer)
				if err != nil {
					return
				}
				_, _ = conn.WriteTo(buffer[:n], from) // the client reports errors
			}
		}()
	}
}

// probe is one connection attempt. The protocol lb.Any is a ping.
type probe struct {
	namespace string
	from, to  netip.Addr
	protocol  lb.Protocol
	port      uint16
	bytes     int
}

func (p probe) String() string {
	return fmt.Sprintf("%d bytes of %q from %s to %s port %d", p.bytes, p.protocol, p.from, p.to, p.port)
}

func (b *testbed) inbound(client netip.Addr, protocol lb.Protocol, port uint16) probe {
	return probe{b.remote, client, inFamily(taskAddrs, client), protocol, port, 8}
}

func (b *testbed) outbound(server netip.Addr, protocol lb.Protocol, port uint16) probe {
	return probe{b.task, inFamily(taskAddrs, server), server, protocol, port, 8}
}

func (p probe) dial() (conn net.Conn, err error) {
	dialer, local := net.Dialer{Timeout: timeout}, netip.AddrPortFrom(p.from, 0)
	network, to := string(p.protocol), netip.AddrPortFrom(p.to, p.port).String()
	switch p.protocol {
	case lb.TCP:
		dialer.LocalAddr = net.TCPAddrFromAddrPort(local)
	case lb.UDP:
		dialer.LocalAddr = net.UDPAddrFromAddrPort(local)
	default:
		dialer.LocalAddr, network, to = &net.IPAddr{IP: p.from.AsSlice()}, "ip6:58", p.to.String()
		if p.to.Is4() {
			network = "ip4:1"
		}
	}
	err = netns.Do(p.namespace, func() (err error) {
		conn, err = dialer.Dial(network, to)
		return err
	})
	return conn, err
}

// exchange sends one message and waits for its echo.
func (p probe) exchange(conn net.Conn) error {
	message, echoReply := make([]byte, p.bytes), byte(0)
	switch {
	case p.protocol != lb.Any:
	case p.to.Is4():
		copy(message, []byte{8, 0, 0xf7, 0xff})
	default:
		message[0], echoReply = 128, 129
	}
	err := conn.SetDeadline(time.Now().Add(timeout))
	if err == nil {
		_, err = conn.Write(message)
	}
	if err != nil {
		return err
	}
	raw, isPing := conn.(*net.IPConn)
	if !isPing {
		_, err = io.ReadFull(conn, message)
		return err
	}
	for buffer := make([]byte, 1500); ; {
		if _, _, err := raw.ReadFrom(buffer); err != nil || buffer[0] == echoReply {
			return err
		}
	}
}

// expect fails the test unless the probe receives its echo, or else an immediate rejection.
func (b *testbed) expect(allowed bool, p probe) {
	b.t.Helper()
	conn, err := p.dial()
	if err == nil {
		defer conn.Close()
		err = p.exchange(conn)
	}
	if allowed && err != nil || !allowed && !errors.Is(err, unix.ECONNREFUSED) {
		b.t.Errorf("%s: error %v, want allowed = %t", p, err, allowed)
	}
}

// open returns a function that uses an established connection again.
func (b *testbed) open(p probe) func() error {
	b.t.Helper()
	conn, err := p.dial()
	must(b.t, err)
	b.t.Cleanup(func() { conn.Close() })
	must(b.t, p.exchange(conn))
	return func() error { return p.exchange(conn) }
}

func wasClosed(err error) bool { return err != nil && !errors.Is(err, os.ErrDeadlineExceeded) }

func filterOf(rules ...Rule) Filter {
	return Filter{Interface: "eth0", MAC: taskMAC, Addrs: prefixes("198.51.100.2/24", "2001:db8:1::2/64"), Rules: rules}
}

func (b *testbed) protected(rules ...Rule) Task {
	return Task{ID: "t1", Namespace: b.task, Inbound: []Filter{filterOf(rules...)}}
}

func (b *testbed) restricted(rules ...Rule) Task {
	return Task{ID: "t1", Namespace: b.task, Egress: new(filterOf(rules...))}
}

// apply installs both tables, and reports whether any rules changed.
func (b *testbed) apply(task Task) bool {
	b.t.Helper()
	inbound, err := b.ApplyInbound(b.t.Context(), task, nil)
	must(b.t, err)
	egress, err := b.ApplyEgress(b.t.Context(), []Task{task})
	must(b.t, err)
	return inbound || len(egress) > 0
}

func (b *testbed) differences(task Task) []string {
	b.t.Helper()
	found, err := b.Differences(b.t.Context(), []Task{task})
	must(b.t, err)
	return slices.Concat(found[b.Host], found[b.task])
}

func (b *testbed) learner() *Learner {
	l := &Learner{Host: b.Host}
	b.t.Cleanup(func() { must(b.t, l.Close()) })
	return l
}

// eachBridgeMode runs a test with and without br_netfilter, which calls the prerouting hook from the bridge.
func eachBridgeMode(t *testing.T, test func(*testing.T, *testbed)) {
	_ = exec.Command("modprobe", "br_netfilter").Run() // it may be a part of the kernel
	for _, value := range []string{"0", "1"} {
		t.Run("br_netfilter="+value, func(t *testing.T) {
			b := newTestbed(t)
			if _, err := os.Stat("/proc/sys/net/bridge"); err == nil {
				b.shell(b.Host, "cd /proc/sys/net/bridge; echo "+value+
					" | tee bridge-nf-call-iptables bridge-nf-call-ip6tables")
			} else if value == "1" {
				need.Feature(t, "br_netfilter", err)
			}
			test(t, b)
		})
	}
}
