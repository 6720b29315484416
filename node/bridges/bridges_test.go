package bridges

import (
	"log/slog"
	"net/netip"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

// TestDefaultAddr: the default bridge keeps its address until another one is configured.
func TestDefaultAddr(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
		InUse: func() (overlays, routes []netip.Prefix, err error) { return nil, nil, nil }}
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
