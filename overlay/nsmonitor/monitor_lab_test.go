//go:build lab

package nsmonitor_test

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/overlay/netns"
	"shoal/overlay/nsmonitor"
	"shoal/test/framework/need"
)

func newNamespace(t *testing.T) string {
	t.Helper()
	need.Root(t)
	path := filepath.Join(t.TempDir(), "ns")
	if err := netns.Create(path); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := netns.Delete(path); err != nil {
			t.Error(err)
		}
	})
	return path
}

func run(t *testing.T, namespace, script string) string {
	t.Helper()
	out, err := exec.Command("nsenter", "--net="+namespace, "sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

func changed(t *testing.T, m *nsmonitor.Monitor, watched map[string][]string) []string {
	t.Helper()
	paths, err := m.Changed(watched)
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

// setup creates objects of every kind that Shoal configures. The links are down or have no link-local address, so the
// kernel changes nothing on its own afterwards.
const setup = `
ip link add br0 type bridge
ip link add vx0 type vxlan id 1 dstport 4789
ip link add eth0 type veth peer name port0
ip link set port0 master br0
ip link set lo up
ip addr add 10.1.0.1/24 dev lo
ip route add 10.2.0.0/24 dev lo
ip -6 route add fd00:2::/64 dev lo
ip rule add fwmark 1 table 9
ip -6 rule add fwmark 1 table 9
ip neigh add 10.1.0.2 lladdr 02:00:00:00:00:02 dev eth0
ip neigh add 10.1.0.3 lladdr 02:00:00:00:00:03 dev eth0
bridge fdb add 02:00:00:00:00:02 dev vx0 dst 10.9.0.2 self
bridge fdb add 02:00:00:00:00:04 dev port0 master permanent
tc qdisc add dev eth0 clsact
nft 'add table inet t; add set inet t s { type ipv4_addr; elements = { 10.1.0.2 }; }'
`

func TestLabReportsEveryKindOfChange(t *testing.T) {
	path, other := newNamespace(t), newNamespace(t)
	run(t, path, setup)
	var m nsmonitor.Monitor
	defer m.Close()
	watched := map[string][]string{path: {"net/ipv4/conf/lo/route_localnet", "net/no/such/sysctl"}, other: nil}
	if got := changed(t, &m, watched); len(got) != 2 {
		t.Errorf("the first call reported %q, want both namespaces", got)
	}
	for _, script := range []string{
		"ip link set eth0 mtu 1400; ip link set eth0 up",
		"bridge link set dev port0 learning off",
		"ip addr del 10.1.0.1/24 dev lo",
		"ip addr add fd00:1::1/64 dev lo nodad",
		"ip route del 10.2.0.0/24",
		"ip -6 route del fd00:2::/64",
		"ip rule del fwmark 1",
		"ip -6 rule del fwmark 1",
		"ip neigh del 10.1.0.2 dev eth0",
		"ip neigh replace 10.1.0.3 lladdr 02:00:00:00:00:09 dev eth0 nud stale",
		"bridge fdb replace 02:00:00:00:00:02 dev vx0 dst 10.9.0.3 self static",
		"bridge fdb del 02:00:00:00:00:02 dev vx0 self",
		"bridge fdb del 02:00:00:00:00:04 dev port0 master",
		"tc qdisc del dev eth0 clsact",
		"nft delete element inet t s '{ 10.1.0.2 }'",
		"nft flush ruleset",
		"echo 1 >/proc/sys/net/ipv4/conf/lo/route_localnet",
		"ip link del vx0",
		// More notifications than a socket can hold.
		"seq 2000 | sed 's/.*/rule add fwmark & table 9/' | ip -batch -",
	} {
		awaitQuiet(t, &m, watched)
		run(t, path, script)
		if got := changed(t, &m, watched); !slices.Equal(got, []string{path}) {
			t.Errorf("%s: reported %q", script, got)
		}
	}
	awaitQuiet(t, &m, watched)
}

// awaitQuiet waits for the notifications that the kernel sends late, such as those about a link's carrier.
func awaitQuiet(t *testing.T, m *nsmonitor.Monitor, watched map[string][]string) {
	t.Helper()
	for deadline := time.Now().Add(10 * time.Second); len(changed(t, m, watched)) > 0; {
		if time.Now().After(deadline) {
			t.Fatal("an unchanged namespace is still reported")
		}
	}
}

func TestLabIgnoresLearnedNeighbors(t *testing.T) {
	client, server := newNamespace(t), newNamespace(t)
	run(t, client, `echo 1 >/proc/sys/net/ipv6/conf/default/disable_ipv6
		ip link add eth0 type veth peer name eth0 netns `+server+`
		ip addr add 10.1.0.1/24 dev eth0; ip link set eth0 up`)
	run(t, server, "ip addr add 10.1.0.2/24 dev eth0; ip link set eth0 up")
	until := func(script, text string) {
		t.Helper()
		for deadline := time.Now().Add(10 * time.Second); !strings.Contains(run(t, client, script), text); {
			if time.Now().After(deadline) {
				t.Fatalf("%s does not print %s", script, text)
			}
		}
	}
	until("ip link show eth0", "state UP")
	var m nsmonitor.Monitor
	defer m.Close()
	watched := map[string][]string{client: nil}
	awaitQuiet(t, &m, watched)

	conn, err := netns.Dial(t.Context(), client, "udp", net.JoinHostPort("10.1.0.2", "9"))
	if err != nil {
		t.Fatal(err)
	}
	_, err = conn.Write([]byte("x"))
	if err := errors.Join(err, conn.Close()); err != nil {
		t.Fatal(err)
	}
	until("ip neigh", "REACHABLE")
	if got := changed(t, &m, watched); len(got) > 0 {
		t.Errorf("ARP counts as a change in %q", got)
	}
}

func TestLabFollowsTheLifeOfANamespace(t *testing.T) {
	path := newNamespace(t)
	var m nsmonitor.Monitor
	watched := map[string][]string{path: {"net/ipv4/ip_forward"}}
	descriptors := func() int {
		files, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			t.Fatal(err)
		}
		return len(files)
	}
	before := descriptors()
	awaitQuiet(t, &m, watched)

	if err := netns.Delete(path); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if got, err := m.Changed(watched); len(got) != 1 || !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a deleted namespace: %q, %v", got, err)
		}
	}
	if err := netns.Create(path); err != nil {
		t.Fatal(err)
	}
	awaitQuiet(t, &m, watched)
	run(t, path, "ip link set lo up")
	if got := changed(t, &m, watched); len(got) != 1 {
		t.Errorf("a change in the re-created namespace: %q", got)
	}

	for name, stop := range map[string]func(){
		"Forget":        func() { m.Forget(path) },
		"an empty list": func() { changed(t, &m, nil) },
	} {
		awaitQuiet(t, &m, watched)
		stop()
		if open := descriptors() - before; open != 1 {
			t.Errorf("%s leaves %d descriptors open, want only the epoll instance", name, open)
		}
	}
	awaitQuiet(t, &m, watched)
	m.Close()
	if open := descriptors() - before; open != 0 {
		t.Errorf("Close leaves %d descriptors open", open)
	}
}

func TestLabIgnoresFloatingAddressRenewals(t *testing.T) {
	const renew = `ip addr replace 10.1.0.80/32 dev eth0 valid_lft 3 preferred_lft 0
		ip addr replace fd00:1::80/128 dev eth0 valid_lft 3 preferred_lft 0 nodad noprefixroute`
	ns := newNamespace(t)
	run(t, ns, "ip link add eth0 type veth peer name port0\n"+renew)
	// The kernel adds and announces the local route of a new IPv6 address in the background.
	run(t, ns, "timeout 60 sh -ec 'until ip -6 route show table all | grep -q fd00:1::80; do "+renew+"; done'")
	var m nsmonitor.Monitor
	defer m.Close()
	watched := map[string][]string{ns: nil}
	awaitQuiet(t, &m, watched)
	run(t, ns, renew)
	if got := changed(t, &m, watched); len(got) > 0 {
		t.Errorf("a renewal counts as a change in %q", got)
	}
	run(t, ns, "ip addr replace 10.1.0.80/32 dev eth0 valid_lft 600 preferred_lft 600")
	if got := changed(t, &m, watched); len(got) == 0 {
		t.Error("an address with the lifetime of a DHCP lease is ignored")
	}
}

func TestLabReportsUrgentChangesBetweenReadsOfSysctls(t *testing.T) {
	host, router := newNamespace(t), newNamespace(t)
	run(t, host, `ip link add eth0 type veth peer name eth0 netns `+router+`
		ip addr add 10.1.0.1/24 dev eth0; ip addr add fd00:1::1/64 dev eth0 nodad
		ip link set eth0 addrgenmode none; ip link set eth0 up`)
	run(t, router, `echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
		echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_dad
		ip addr add 10.1.0.2/24 dev eth0; ip addr add fd00:1::2/64 dev eth0 nodad; ip link set eth0 up
		ip link add narrow mtu 1300 type veth peer name end; ip link set narrow up; ip link set end up
		ip route add 10.2.0.0/24 dev narrow; ip route add fd00:2::/64 dev narrow`)
	run(t, host, "ip route add default via 10.1.0.2; ip route add fd00:2::/64 via fd00:1::2")
	send := func(to string) {
		t.Helper()
		conn, err := netns.Dial(t.Context(), host, "udp", to)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := conn.Write(make([]byte, 1400)); err != nil {
			t.Fatal(err)
		}
	}
	m := nsmonitor.Monitor{SysctlInterval: time.Hour, Underlays: []string{host}}
	defer m.Close()
	watched := map[string][]string{host: {"net/ipv4/ip_default_ttl"}}
	for name, change := range map[string]func(){
		"forwarding":    func() { run(t, host, "echo 1 >/proc/sys/net/ipv4/conf/lo/forwarding") },
		"IPsec policy":  func() { run(t, host, "ip xfrm policy add dst 10.9.0.0/24 dir out action block") },
		"IPv4 path MTU": func() { send("10.2.0.1:9") },
		"IPv6 path MTU": func() { send("[fd00:2::1]:9") },
	} {
		awaitQuiet(t, &m, watched)
		change()
		for deadline := time.Now().Add(10 * time.Second); len(changed(t, &m, watched)) == 0; {
			if time.Now().After(deadline) {
				t.Fatalf("%s: not reported", name)
			}
			time.Sleep(time.Millisecond)
		}
	}
}

func TestLabReadsSysctlsOnlyOncePerInterval(t *testing.T) {
	path := newNamespace(t)
	m := nsmonitor.Monitor{SysctlInterval: time.Hour}
	defer m.Close()
	watched := map[string][]string{path: {"net/ipv4/ip_default_ttl"}}
	awaitQuiet(t, &m, watched)
	run(t, path, "echo 7 >/proc/sys/net/ipv4/ip_default_ttl")
	if got := changed(t, &m, watched); len(got) > 0 {
		t.Errorf("reported %q before the interval has passed", got)
	}
	m.SysctlInterval = 0
	if got := changed(t, &m, watched); len(got) != 1 {
		t.Errorf("reported %q after the interval", got)
	}
}
