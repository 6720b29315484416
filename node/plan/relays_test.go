package plan

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

func TestPublishedPortsFollowTheDefaultRouteOfEachFamily(t *testing.T) {
	on := func(id, driver string, addrs ...string) (a swarm.NetworkAttachment) {
		a.Network.ID, a.Network.DriverState.Name, a.Network.IPAMOptions = id, driver, &swarm.IPAMOptions{}
		for _, addr := range addrs {
			a.Addresses = append(a.Addresses, netip.MustParsePrefix(addr))
		}
		return a
	}
	four, six := on("first", api.DriverBridge, "172.20.0.2/16"), on("first", api.DriverBridge, "fd00:1::2/64")
	dual := on("second", api.DriverBridge, "172.21.0.2/16", "fd00:2::2/64")
	internal := dual
	internal.Network.Spec.Internal = true
	for name, test := range map[string]struct {
		networks []swarm.NetworkAttachment
		want     []string
	}{
		"only the second has IPv6": {[]swarm.NetworkAttachment{dual, four}, []string{"172.20.0.2", "fd00:2::2"}},
		"only the second has IPv4": {[]swarm.NetworkAttachment{dual, six}, []string{"172.21.0.2", "fd00:1::2"}},
		"the second is internal":   {[]swarm.NetworkAttachment{internal, four}, []string{"172.20.0.2"}},
		"the second is a macvlan network": {
			[]swarm.NetworkAttachment{on("second", api.DriverMacvlan, "fd00:2::2/64"), four}, []string{"172.20.0.2"}},
	} {
		l := localTask("box")
		l.Task.NetworksAttachments, l.Task.Spec.ContainerSpec = test.networks, &swarm.ContainerSpec{}
		l.Task.Spec.NetworkAttachmentSpec = &swarm.NetworkAttachmentSpec{}
		l.Task.OnNode = &api.OnNode{GwPriorities: map[string]int{"first": 9},
			Bindings: []api.Binding{{Protocol: "tcp", Published: 8080, Target: 80}}}
		var got []string
		for _, m := range Compile(Input{Self: me, Local: []Local{l}}).Firewalls[0].PortMappings {
			got = append(got, m.To.Addr().String())
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: the port leads to %q, want %q", name, got, test.want)
		}
	}
}
