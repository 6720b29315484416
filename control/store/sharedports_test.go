package store

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

func TestPortAtFloatingAddresses(t *testing.T) {
	const mesh, host = swarm.PortConfigPublishModeIngress, swarm.PortConfigPublishModeHost
	at := func(id, addrs string, mode swarm.PortConfigPublishMode) *api.Service {
		s := service(id, id, 53)
		s.Spec.EndpointSpec.Ports[0].PublishMode = mode
		if addrs != "" {
			s.Spec.Labels = map[string]string{labels.Publish: addrs}
		}
		return s
	}
	for _, row := range []struct {
		name   string
		agreed api.ClusterVersion
		a, b   *api.Service
		shared bool
	}{
		{"different addresses", api.ClusterVersion{Managers: 4}, at("a", "@a", mesh), at("b", "@b,@c", mesh), true},
		{"an older log", api.ClusterVersion{Managers: 3}, at("a", "@a", mesh), at("b", "@b", mesh), false},
		{"a common address", api.ClusterVersion{Managers: 4}, at("a", "@a,@c", mesh), at("b", "@b,@c", mesh), false},
		{"all addresses", api.ClusterVersion{Managers: 4}, at("a", "@a", mesh), at("b", "", mesh), false},
		{"host mode", api.ClusterVersion{Managers: 4}, at("a", "@a", mesh), at("b", "@b", host), false},
	} {
		for _, order := range [][2]*api.Service{{row.a, row.b}, {row.b, row.a}} {
			f := newFixture(t)
			cluster := &api.Cluster{ClusterVersion: row.agreed}
			cluster.ID = "c"
			f.do(api.Create(cluster), api.Create(order[0].Copy()))
			if err := f.try(api.Create(order[1].Copy())); (err == nil) != row.shared {
				t.Errorf("%s, %s first: got the error %v", row.name, order[0].ID, err)
			}
		}
	}
}

func TestSharedPortStaysTaken(t *testing.T) {
	at := func(id, addrs string) *api.Service {
		s := service(id, id, 53)
		s.Spec.Labels = map[string]string{labels.Publish: addrs}
		return s
	}
	f := newFixture(t)
	cluster := &api.Cluster{ClusterVersion: api.ClusterVersion{Managers: api.AddressVersion}}
	cluster.ID = "c"
	f.do(api.Create(cluster), api.Create(at("a", "@a")), api.Create(at("b", "@b")))
	const taken = "port '53' is already in use by service 'a' (a) as an ingress port"
	f.refuses(api.Invalid, taken, api.Create(at("c", "@a")))
	f.do(api.Delete(at("b", "@b")))
	f.refuses(api.Invalid, taken, api.Create(service("c", "c", 53)))
}
