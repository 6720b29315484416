//go:build lab

package hostfirewall_test

import (
	"context"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/nftables"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// TestLabPortsComeAndGo publishes ports and removes them. Every client of a port that stays must get through, and no
// rule may be written again.
func TestLabPortsComeAndGo(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(context.Background()))
	host := newNamespace(t, "ports")
	run(t, host, "ip link add far type veth peer name near", "ip addr add 192.0.2.1/24 dev far", "ip link set far up",
		"ip link set near up")
	echo(t, host, "192.0.2.1:7000")
	to := netip.MustParseAddrPort("192.0.2.1:7000")
	stays := hostfirewall.PortMapping{Protocol: lb.TCP, Port: 80, To: to, Name: "stays"}
	comes := hostfirewall.PortMapping{Protocol: lb.TCP, Port: 81, To: to, Name: "comes"}
	d := hostfirewall.New()
	with := func(forwards ...hostfirewall.PortMapping) hostfirewall.Firewall {
		return hostfirewall.Firewall{Namespace: host, PortMappings: forwards}
	}
	translate(t, d, with(stays))
	before := firstHandle(t, host)

	var over atomic.Bool
	var client sync.WaitGroup
	client.Go(func() {
		for made := 0; !over.Load(); made++ {
			if _, err := ask(host, "tcp", "192.0.2.1:80"); err != nil {
				t.Errorf("after %d connections: %v", made, err)
				return
			}
		}
	})
	for range 50 {
		translate(t, d, with(stays, comes))
		translate(t, d, with(stays))
	}
	over.Store(true)
	client.Wait()
	if after := firstHandle(t, host); after != before {
		t.Errorf("%d is the handle of the first rule, it was %d", after, before)
	}
	translate(t, d, with(comes))
	if _, err := ask(host, "tcp", "192.0.2.1:81"); err != nil {
		t.Errorf("the port that came: %v", err)
	}
	if _, err := ask(host, "tcp", "192.0.2.1:80"); err == nil {
		t.Error("the port that went still leads somewhere")
	}
}

// firstHandle returns the kernel's handle of the first rule that translates ports.
func firstHandle(t *testing.T, ns string) (handle uint64) {
	t.Helper()
	err := netns.Do(ns, func() error {
		c, err := nftables.New()
		if err != nil {
			return err
		}
		table := &nftables.Table{Name: hostfirewall.NATTable, Family: nftables.TableFamilyINet}
		rules, err := c.GetRules(table, &nftables.Chain{Name: "output", Table: table})
		if err == nil && len(rules) > 0 {
			handle = rules[0].Handle
		}
		return err
	})
	if err != nil || handle == 0 {
		t.Fatalf("the first rule has handle %d (%v)", handle, err)
	}
	return handle
}

func TestLabRepairOfRouteLocalnetIsReported(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(t.Context()))
	host := newNamespace(t, "localnet")
	run(t, host, "ip link add far type veth peer name near", "ip addr add 192.0.2.1/24 dev far", "ip link set far up")
	d, f := hostfirewall.New(), hostfirewall.Firewall{Namespace: host, PortMappings: []hostfirewall.PortMapping{
		{Protocol: lb.TCP, Port: 80, To: netip.MustParseAddrPort("192.0.2.2:7000")}}}
	translate(t, d, f)
	for round := range 4 { // the driver remembers an unchanged firewall after the first round
		want := 0
		if round != 2 {
			run(t, host, "sysctl -qw net.ipv4.conf.far.route_localnet=0")
			want = 1
		}
		if got := translate(t, d, f); got != want {
			t.Errorf("round %d: %d changes instead of %d", round, got, want)
		}
	}
}
