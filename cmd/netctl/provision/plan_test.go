package provision

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// host returns a suitable server, with further lines of facts.
func host(t *testing.T, number int, lines ...string) *server {
	t.Helper()
	base := fmt.Sprintf("hostname h%[1]d\nformat deb\narch amd64\nfree 9000000\naddress eth0 10.0.0.%[1]d/24\n", number)
	f, err := parseFacts(base+strings.Join(lines, "\n"), time.Unix(1e9, 0))
	if err != nil {
		t.Fatal(err)
	}
	f.sshAddr = f.addresses[0].Addr()
	return &server{facts: f, destination: fmt.Sprint("s", number)}
}

// admit makes a server a ready member of the cluster.
func (c *cluster) admit(s *server, manager bool) {
	n := swarm.Node{ID: "id-" + s.hostname}
	n.Description.Hostname, n.Status = s.hostname, swarm.NodeStatus{State: "ready", Addr: s.sshAddr.String()}
	if manager {
		n.Spec.Role = swarm.NodeRoleManager
		n.ManagerStatus = &swarm.ManagerStatus{Reachability: "reachable", Addr: n.Status.Addr + ":2377"}
	}
	s.membership = swarm.Info{NodeID: n.ID, NodeAddr: n.Status.Addr}
	c.nodes = append(c.nodes, n)
}

func roles(plan []placement) (text string) {
	for _, p := range plan {
		text += map[bool]string{true: "M", false: "w"}[p.manager]
	}
	return text
}

func expectError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got error %v, want %q", err, text)
	}
}

func TestRolesAreTheSameAfterEveryInterruption(t *testing.T) {
	for want, managers := range map[string]int{"M": 0, "MM": 0, "Mw": 1, "MMM": 0, "MMMww": 0, "Mww": 1, "MMMMMw": 5} {
		var servers []*server
		for i := range want {
			servers = append(servers, host(t, i+1))
		}
		var c cluster
		for i, next := range servers {
			plan, err := planInstall(servers, c, InstallOptions{Managers: managers})
			if err != nil || roles(plan) != want {
				t.Fatalf("after %d joins: got %s and %v, want %s", i, roles(plan), err, want)
			}
			c.admit(next, plan[i].manager)
		}
	}
}

func TestAddedNodesAreManagersOnlyOnRequest(t *testing.T) {
	var c cluster
	c.admit(host(t, 1), true)
	added := []*server{host(t, 2), host(t, 3)}
	for managers, want := range map[int]string{0: "ww", 3: "MM"} {
		if plan, err := planInstall(added, c, InstallOptions{Managers: managers}); roles(plan) != want {
			t.Errorf("--managers %d: got %s and %v, want %s", managers, roles(plan), err, want)
		}
	}
	_, err := planInstall(added, c, InstallOptions{Managers: 5})
	expectError(t, err, "between 1 and 3")
}

func TestConflictsAreRejected(t *testing.T) {
	foreign := host(t, 2)
	new(cluster).admit(foreign, false)
	for want, second := range map[string]*server{
		"same server":          host(t, 1),
		"same host name":       host(t, 2, "hostname h1"),
		"same address":         host(t, 1, "hostname h2"),
		"7946/udp is in use":   host(t, 2, "port 22/tcp", "port 7946/udp"),
		"belongs to a cluster": foreign,
	} {
		_, err := planInstall([]*server{host(t, 1), second}, cluster{}, InstallOptions{})
		expectError(t, err, want)
	}
}

func TestUnsuitableServers(t *testing.T) {
	for fact, want := range map[string]string{"arch armhf": "64-bit", "format ": "neither apt nor dnf",
		"free 102400": "100 MiB", "missing systemd": "systemd", "clock 999992800": "2h0m", "state": "not running"} {
		expectError(t, host(t, 1, fact).checkSuitable(), want)
	}
	if err := host(t, 1, "format rpm", "arch aarch64", "clock 1000000005").checkSuitable(); err != nil {
		t.Error(err)
	}
}

func TestChooseAddress(t *testing.T) {
	for _, row := range []struct{ name, addresses, ssh, selector, want string }{
		{"1:1 NAT", "ens5 172.31.4.9/20", "172.31.4.9", "", "172.31.4.9 ens5"},
		{"public address of NAT", "ens5 172.31.4.9/20", "172.31.4.9", "203.0.113.1", "203.0.113.1 203.0.113.1"},
		{"next to dockerd", "eth0 203.0.113.1/32,docker0 172.17.0.1/16", "203.0.113.1", "", "203.0.113.1 eth0"},
		{"public and private", "eth0 203.0.113.1/32,enp7s0 10.0.0.2/32", "203.0.113.1", "", "ambiguous"},
		{"subnet", "eth0 203.0.113.1/32,enp7s0 10.0.0.2/32", "203.0.113.1", "10.0.0.0/16", "10.0.0.2 enp7s0"},
		{"second address", "eth0 203.0.113.1/20,eth0 10.19.0.5/16", "10.19.0.5", "", "10.19.0.5 10.19.0.5"},
		{"SSH over IPv6", "eth0 192.168.1.5/24,eth0 2001:db8::1/64", "2001:db8::1", "", "192.168.1.5 eth0"},
		{"only IPv6", "eth0 2001:db8::1/64", "2001:db8::1", "", "2001:db8::1 eth0"},
		{"Tailscale", "eth0 10.0.0.2/24,tailscale0 100.64.1.7/32", "100.64.1.7", "", "100.64.1.7 tailscale0"},
		{"point to point", "tun0 10.8.0.6", "127.0.0.1", "tun0", "10.8.0.6 tun0"},
		{"SSH through a tunnel", "eth0 10.0.0.2/24", "127.0.0.1", "", "ambiguous"},
		{"unknown interface", "eth0 10.0.0.2/24", "10.0.0.2", "eth9", "one of eth0 (10.0.0.2/24)"},
	} {
		f, err := parseFacts("address "+strings.ReplaceAll(row.addresses, ",", "\naddress "), time.Time{})
		if err != nil {
			t.Fatal(err)
		}
		f.sshAddr = netip.MustParseAddr(row.ssh)
		if got := fmt.Sprintln(f.chooseAddress(row.selector, cluster{})); !strings.Contains(got, row.want) {
			t.Errorf("%s: got %q, want %q", row.name, got, row.want)
		}
	}
}

func TestParseDestination(t *testing.T) {
	for text, want := range map[string]string{
		" web1\r": "-- web1", "root@2001:db8::1": "-l root -- 2001:db8::1", "[2001:db8::1]:22": "-p 22 -- 2001:db8::1",
		"ssh://root@h:2222/run/shoal/shoal.sock": "-l root -p 2222 -- h", "a@example.com@h": "-l a@example.com -- h",
	} {
		if s, err := parseDestination(text); err != nil || strings.Join(s.spec.Args(), " ") != want {
			t.Errorf("%q: got %v and %v, want %q", text, s, err, want)
		}
	}
	for _, text := range []string{"", "root@", "-oProxyCommand=x", "a,b", "a b", "h:port", "root:hunter2@h"} {
		if _, err := parseDestination(text); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got error %v", text, err)
		}
	}
}

func TestDestinationsOfNodes(t *testing.T) {
	var c cluster
	for i := range 3 {
		c.admit(host(t, i+1), false)
	}
	got, err := destinations(c, map[string]string{"id-h1": "web1", "id-h2": "old"}, []string{"H2=new"},
		"ssh://admin@web1:2222/run/shoal/shoal.sock")
	if want := []string{"web1", "new", "admin@10.0.0.3:2222"}; !slices.Equal(got, want) {
		t.Errorf("got %q and %v, want %q", got, err, want)
	}
	_, err = destinations(c, nil, []string{"h9=x"}, "")
	expectError(t, err, `"h9"`)
}

func TestOrderOfNodes(t *testing.T) {
	var c cluster
	for i, manager := range []bool{true, true, false, true} {
		c.admit(host(t, i+1), manager)
	}
	c.nodes[0].ManagerStatus.Leader, c.nodes[3].Status.State = true, swarm.NodeStateDown
	for rollback, want := range map[bool]string{false: "h4h3h2h1", true: "h4h2h1h3"} {
		slices.SortFunc(c.nodes, func(a, b swarm.Node) int { return rank(a, rollback) - rank(b, rollback) })
		got := ""
		for _, n := range c.nodes {
			got += nameOf(n)
		}
		if got != want {
			t.Errorf("rollback=%t: got %s, want %s", rollback, got, want)
		}
	}
}

func TestOnlyNewlyLostTasksStopAnUpgrade(t *testing.T) {
	service := func(running, version uint64) []swarm.Service {
		return []swarm.Service{{ID: "web", Meta: swarm.Meta{Version: swarm.Version{Index: version}},
			ServiceStatus: &swarm.ServiceStatus{RunningTasks: running, DesiredTasks: 3}}}
	}
	expectError(t, checkServices(completeVersions(service(3, 1)), service(2, 1)), "2 of 3")
	for name, before := range map[string][]swarm.Service{"failing": service(2, 2), "updated": service(3, 1)} {
		if err := checkServices(completeVersions(before), service(2, 2)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestAddressPoolAvoidsTheServersNetworks(t *testing.T) {
	for lan, want := range map[string]string{"10.0.0.5/24": "10.232.0.0/13", "10.233.0.5/24": "10.184.0.0/13"} {
		srv := &server{facts: facts{addresses: []address{{Prefix: netip.MustParsePrefix(lan)}}}}
		if got := addressPool([]*server{{}, srv}); len(got) != 1 || got[0].String() != want {
			t.Errorf("with the address %s, the pool is %v", lan, got)
		}
	}
}
