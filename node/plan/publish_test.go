package plan

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

// TestPublishedPlaces: a port is published on the addresses that its service names, if the node has them.
func TestPublishedPlaces(t *testing.T) {
	for name, row := range map[string]struct {
		labels map[string]string
		mode   swarm.PortConfigPublishMode
		want   []string
	}{
		"everywhere": {nil, "ingress", []string{"forward 8080/tcp (web) to 169.254.128.2:8080"}},
		"an address": {map[string]string{labels.Publish: "192.0.2.1"}, "ingress",
			[]string{"forward 8080/tcp at 192.0.2.1 (web) to 169.254.128.2:8080"}},
		"of another node": {map[string]string{labels.Publish: "192.0.2.2"}, "ingress", nil},
		"an interface": {
			map[string]string{labels.Publish: "eth1"}, "ingress",
			[]string{"forward 8080/tcp at 198.51.100.1 (web) to 169.254.128.2:8080",
				"forward 8080/tcp at 198.51.100.2 (web) to 169.254.128.2:8080"}},
		"no such interface":   {map[string]string{labels.Publish: "eth7"}, "ingress", nil},
		"of the other family": {map[string]string{labels.Publish: "2001:db8::1"}, "ingress", nil},
		"here and there": {
			map[string]string{labels.Publish: "localhost, 192.0.2.1, 192.0.2.2"}, "ingress",
			[]string{"forward 8080/tcp at 127.0.0.1 (web) to 169.254.128.2:8080",
				"forward 8080/tcp at 192.0.2.1 (web) to 169.254.128.2:8080"}},
		"one port of several": {map[string]string{labels.Publish: "eth1", labels.Publish + ".8080": "192.0.2.1"},
			"ingress", []string{"forward 8080/tcp at 192.0.2.1 (web) to 169.254.128.2:8080"}},
		"a port of the host": {map[string]string{labels.Publish: "192.0.2.1"}, "host",
			[]string{"forward 8080/tcp at 192.0.2.1 (cli.1) to 172.18.0.5:80"}},
		"a port of every host": {nil, "host", []string{"forward 8080/tcp (cli.1) to 172.18.0.5:80"}},
	} {
		t.Run(name, func(t *testing.T) {
			in := world(rec("n1", "cli", "web", 1, "ingress", "10.0.0.9", "net", "10.0.1.9"))
			in.Self.Addrs = map[string][]netip.Addr{}
			for link, addrs := range map[string][]string{"lo": {"127.0.0.1", "::1"},
				"eth0": {"192.0.2.1", "2001:db8::1"}, "eth1": {"198.51.100.2", "198.51.100.1"}} {
				for _, a := range addrs {
					in.Self.Addrs[link] = append(in.Self.Addrs[link], netip.MustParseAddr(a))
				}
			}
			in.Networks = append(in.Networks, ingressNetwork())
			in.Local[0].Gateway = netip.MustParsePrefix("172.18.0.5/16")
			publish(in.Services[0], 80, 8080, row.mode)
			in.Services[0].Spec.Labels, in.Local[0].Task.ServiceLabels = row.labels, row.labels
			if row.mode == "host" {
				in.Local[0].Task.Ports = in.Services[0].Endpoint.Ports
			}
			var got []string
			for _, f := range Compile(in).Firewalls[0].PortMappings {
				if f.To.Addr().Is4() {
					got = append(got, fmt.Sprint(f))
				}
			}
			if !slices.Equal(got, row.want) {
				t.Errorf("forwards %q, want %q", got, row.want)
			}
		})
	}
}

// TestHostAddressCompilesNoService: another address of the host changes where a port is published, and no service is
// compiled for it.
func TestHostAddressCompilesNoService(t *testing.T) {
	in := world(rec("n1", "cli", "web", 1, "ingress", "10.0.0.9", "net", "10.0.1.9"))
	in.Networks = append(in.Networks, ingressNetwork())
	publish(in.Services[0], 80, 8080, swarm.PortConfigPublishModeIngress)
	in.Services[0].Spec.Labels = map[string]string{labels.Publish: "eth1"}
	var p Planner
	p.Compile(in)
	addr := netip.MustParseAddr("198.51.100.7")
	in.Self.Addrs = map[string][]netip.Addr{"eth1": {addr}}
	out, ok := p.Update(in, nil)
	if !ok || p.Compiled != 0 {
		t.Fatalf("%d services were compiled, %v", p.Compiled, ok)
	}
	if m := out.Firewalls[0].PortMappings; len(m) != 1 || m[0].ListenAddr != addr {
		t.Errorf("forwards %v, want one at %s", m, addr)
	}
}

// TestPortOfMeshAndHost: a port that both the mesh and a task of this host have leads into the mesh. Two targets would
// make the host's whole firewall invalid.
func TestPortOfMeshAndHost(t *testing.T) {
	in := world(rec("n1", "cli", "web", 1, "ingress", "10.0.0.9", "net", "10.0.1.9"))
	in.Networks = append(in.Networks, ingressNetwork())
	in.Local[0].Gateway = netip.MustParsePrefix("172.18.0.5/16")
	publish(in.Services[0], 80, 40000, swarm.PortConfigPublishModeIngress)
	other := publish(aService("other", ""), 80, 40000, swarm.PortConfigPublishModeHost)
	in.Local[0].Task.Ports = other.Endpoint.Ports
	mappings := Compile(in).Firewalls[0].PortMappings
	if got := fmt.Sprint(mappings[0]); got != "forward 40000/tcp (web) to 169.254.128.2:40000" {
		t.Errorf("forwards %s", got)
	}
	for _, m := range mappings[1:] {
		if m.SamePort(mappings[0]) {
			t.Errorf("and %s", m)
		}
	}
}
