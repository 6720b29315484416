package bridges

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// TestDefaultAddr: the default bridge keeps its address until another one is configured.
func TestDefaultAddr(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
		InUse: func() (InUse, error) { return InUse{}, nil }}
	for _, step := range []struct {
		configured, want string
		outdated         bool
	}{
		{"", "172.17.0.1", false},
		{"10.9.0.254/24", "10.9.0.254", true},
		{"10.9.0.254/24", "10.9.0.254", false},
		{"", "10.9.0.254", false},
	} {
		cfg.DefaultAddr, _ = netip.ParsePrefix(step.configured)
		s, err := Open(cfg)
		if err != nil {
			t.Fatal(err)
		}
		if outdated := s.OutdatedDefault() != nil; outdated != step.outdated {
			t.Fatalf("%+v: outdated is %v", step, outdated)
		}
		if step.outdated {
			if err := s.Remove(DefaultID); err != nil {
				t.Fatal(err)
			}
		}
		if n, err := s.Find("bridge"); err != nil || n.IPAMOptions.Configs[0].Gateway.String() != step.want {
			t.Fatalf("%+v: %+v, %v", step, n, err)
		}
	}
}

func TestNetworksOfOneParent(t *testing.T) {
	driver := func(name, parent, layer string) swarm.Driver {
		return swarm.Driver{Name: name, Options: map[string]string{"parent": parent, "ipvlan_mode": layer}}
	}
	for _, c := range []struct {
		a, b swarm.Driver
		want bool
	}{
		{driver("ipvlan", "eth0", ""), driver("ipvlan", "eth0", "l2"), false},
		{driver("ipvlan", "eth0", ""), driver("ipvlan", "eth0", "l3"), true},
		{driver("ipvlan", "eth0", ""), driver("macvlan", "eth0", ""), true},
		{driver("ipvlan", "eth0", ""), driver("macvlan", "eth1", ""), false},
		{driver("macvlan", "eth0", ""), driver("bridge", "", ""), false},
	} {
		if excludes(c.a, c.b) != c.want || excludes(c.b, c.a) != c.want {
			t.Errorf("%v and %v: want %v", c.a, c.b, c.want)
		}
	}
}

func TestNoBridgeCutsAHostOff(t *testing.T) {
	used := InUse{Gateway: netip.MustParsePrefix("172.19.0.0/16"), Hosts: map[netip.Addr]string{
		netip.MustParseAddr("192.168.1.5"): "eth0", netip.MustParseAddr("192.168.1.200"): "node h2",
		netip.MustParseAddr("2001:db8::5"): "eth1"}}
	for _, c := range []struct{ driver, subnet, want string }{
		{"bridge", "192.168.1.0/24", "contains the address 192.168.1.5 of eth0"},
		{"bridge", "192.168.1.128/25", "contains the address 192.168.1.200 of node h2"},
		{"bridge", "2001:db8::/64", "contains the address 2001:db8::5 of eth1"},
		{"bridge", "192.168.2.0/24", ""},
		{"macvlan", "192.168.1.0/24", ""},
		{"macvlan", "172.18.0.0/16", ""},
		{"macvlan", "172.19.4.0/24", "this node's gateway subnet 172.19.0.0/16"},
		{"bridge", "172.19.4.0/24", "this node's gateway subnet 172.19.0.0/16"},
	} {
		s, err := Open(Config{Dir: t.TempDir(), InUse: func() (InUse, error) { return used, nil }})
		if err != nil {
			t.Fatal(err)
		}
		n, subnet := &api.Network{}, netip.MustParsePrefix(c.subnet)
		n.ID, n.Spec.Name, n.Spec.IPv6Enabled = api.NewID(), "lan", subnet.Addr().Is6()
		n.Spec.DriverConfiguration = &swarm.Driver{Name: c.driver}
		n.Spec.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: subnet}}}
		if err := s.Create(n); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s with %s: %v, want %q", c.driver, c.subnet, err, c.want)
		}
	}
}
