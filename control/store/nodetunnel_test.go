package store

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

func TestTunnelConflictsAreRejectedInEitherOrder(t *testing.T) {
	inside := netip.MustParseAddr("198.19.100.1")
	publishing := func(mode swarm.PortConfigPublishMode) api.Object {
		s := service("s", "game", api.NodeTunnelPort)
		s.Spec.EndpointSpec.Ports[0].Protocol, s.Spec.EndpointSpec.Ports[0].PublishMode = "udp", mode
		return s
	}
	wide := &api.Network{}
	wide.ID, wide.Spec.Name = "n", "wide"
	wide.Spec.IPAMOptions = &swarm.IPAMOptions{
		Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix("198.18.0.0/15")}}}
	home, ordinary := node("t", "home", 2), node("o", "office", 3)
	home.Tunneled, home.Status.Addr, ordinary.DataPathAddr = true, "198.19.0.2", inside
	for want, other := range map[string]api.Object{
		"service game": publishing("ingress"), "port 7949/udp": publishing("host"),
		"network wide": wide, "node office": ordinary,
		"address web": &api.Address{ID: "a", Spec: api.AddressSpec{Name: "web", Addrs: []netip.Addr{inside}}},
	} {
		for _, order := range [][2]api.Object{{home, other}, {other, home}} {
			f := newFixture(t)
			cluster := &api.Cluster{ClusterVersion: api.LowestVersion(nil)}
			cluster.ID = "c"
			for _, n := range []*api.Node{home, ordinary} {
				n.Description = api.WithVersion(n.Description, api.ProtocolVersion)
			}
			f.do(api.Create(cluster), api.Create(order[0]), api.Create(service("tcp", "tcp", api.NodeTunnelPort)))
			ops := []api.Op{api.Create(order[1])}
			for _, err := range []error{CheckRestore(f.View(), f.View(), ops), f.try(ops...)} {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("%s first: got the error %v, want %q", order[0].ObjectID(), err, want)
				}
			}
		}
	}
}
