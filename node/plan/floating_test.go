package plan

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/overlay/fastpath"
)

// withFloating adds the dual-stack floating address web and the IPv4 address mail.
func withFloating(in Input) Input {
	addr := netip.MustParseAddr
	in.Floating = []*api.Address{
		{ID: "1", Spec: api.AddressSpec{Name: "web", VRID: 80,
			Addrs: []netip.Addr{addr("10.92.0.80"), addr("fd92::80")}}},
		{ID: "2", Spec: api.AddressSpec{Name: "mail", VRID: 255, Addrs: []netip.Addr{addr("10.92.0.25")}}},
	}
	in.Self.Addrs = map[string][]netip.Addr{"eth0": {addr("10.92.0.1")}}
	return in
}

func serviceAt(name string, port uint32, addrs string) *api.Service {
	s := publish(aService(name, ""), 80, port, swarm.PortConfigPublishModeIngress)
	s.Spec.Labels = map[string]string{labels.Publish: addrs}
	return s
}

func floatingCluster(services ...*api.Service) Input {
	in := withFloating(Input{Self: me, Networks: []*api.Network{ingressNetwork()}, Services: services})
	addIngressSubnet(in, "fd00:1::/64")
	return in
}

func describeMappings(mappings []hostfirewall.PortMapping) (out []string) {
	for _, m := range mappings {
		out = append(out, m.String())
	}
	return out
}

func TestPortsAtFloatingAddresses(t *testing.T) {
	for addrs, want := range map[string][]string{
		"@web": {"forward 53/tcp at 10.92.0.80 (dns) to 169.254.129.80:53",
			"forward 53/tcp at fd92::80 (dns) to [fd53:686f:616c:3::150]:53"},
		"@mail": {"forward 53/tcp at 10.92.0.25 (dns) to 169.254.129.255:53"},
		"@mail,eth0": {"forward 53/tcp at 10.92.0.1 (dns) to 169.254.128.2:53",
			"forward 53/tcp at 10.92.0.25 (dns) to 169.254.128.2:53"},
		"10.92.0.25": {"forward 53/tcp at 10.92.0.25 (dns) to 169.254.128.2:53"},
		"@removed":   nil,
	} {
		out := Compile(floatingCluster(serviceAt("dns", 53, addrs)))
		expectEqual(t, addrs, describeMappings(out.Firewalls[0].PortMappings), want)
		expectEqual(t, addrs+" is reported as unpublished", len(out.Displaced) > 0, want == nil)
		balancer := out.Overlay.Networks[0].Balancer
		for _, m := range out.Firewalls[0].PortMappings {
			contains := func(p netip.Prefix) bool { return p.Contains(m.To.Addr()) }
			if !slices.ContainsFunc(out.Balancers[0].Services,
				func(s *lb.Service) bool { return netip.AddrPortFrom(s.Addr, s.Port) == m.To }) {
				t.Errorf("%s: the load balancer has no frontend", m)
			}
			if !slices.ContainsFunc(slices.Concat(balancer.PeerAddrs, balancer.RoutedAddrs), contains) {
				t.Errorf("%s: the ingress namespace lacks the address", m)
			}
			if !slices.ContainsFunc(out.Firewalls[0].ProtectedPrefixes,
				func(p hostfirewall.ProtectedPrefix) bool { return contains(p.Prefix) }) {
				t.Errorf("%s: neighbors can connect to the frontend directly", m)
			}
		}
	}
}

// A service that shares a port must not change the frontends of the other service, or its connections would be cut.
func TestSharedPortKeepsFrontends(t *testing.T) {
	var p Planner
	a, b := serviceAt("a", 53, "@web"), serviceAt("b", 53, "@mail")
	in := floatingCluster(a)
	alone := p.Compile(in).Balancers[0].Services
	in.Services = []*api.Service{a, b}
	both, _ := p.Update(in, nil)
	expectEqual(t, "frontends", len(both.Balancers[0].Services), len(alone)+1)
	for _, s := range alone {
		if !slices.Contains(both.Balancers[0].Services, s) {
			t.Errorf("the frontend %v has changed", s.Frontend)
		}
	}
	rules := HostRules{ClientLinks: []string{"eth0"}}
	expectEqual(t, "ports of the eBPF datapath", rules.Untouched(both.Firewalls[0]).Ports[:2], []fastpath.Port{
		{Protocol: 6, Listen: netip.MustParseAddrPort("10.92.0.80:53"), AllowNew: true, Floating: true},
		{Protocol: 6, Listen: netip.MustParseAddrPort("10.92.0.25:53"), AllowNew: true, Floating: true},
	})
	in.Services = []*api.Service{a}
	again, _ := p.Update(in, nil)
	expectEqual(t, "frontends after the removal", again.Balancers[0].Services, alone)
}

func TestProxySharesPortWithService(t *testing.T) {
	const service = "forward 443/tcp at 10.92.0.25 (imap) to 169.254.129.255:443"
	for addrs, want := range map[string][]string{
		"@web":  {service, "forward 443/tcp at 10.92.0.80 (the HTTP proxy) to 169.254.128.2:443"},
		"@mail": {service},
	} {
		in := withFloating(webCluster())
		in.Services, in.HTTP.Addrs = append(in.Services, serviceAt("imap", 443, "@mail")), addrs
		mappings := slices.DeleteFunc(Compile(in).Firewalls[0].PortMappings,
			func(m hostfirewall.PortMapping) bool { return m.Port != 443 })
		expectEqual(t, addrs, describeMappings(mappings), want)
	}
}

func TestFloatingAddressYieldsNoPort(t *testing.T) {
	floating := []netip.Addr{netip.MustParseAddr("10.92.0.80")}
	wanted := []hostfirewall.PortMapping{
		mapping(lb.TCP, 22, "10.92.0.80", "169.254.129.80:22"), mapping(lb.TCP, 80, "", "169.254.128.2:80"),
		mapping(lb.TCP, 22, "10.92.0.1", "169.254.128.2:22"),
	}
	listeners := []Listener{listener(lb.TCP, "0.0.0.0:22"), listener(lb.TCP, "10.92.0.80:80")}
	out, _ := YieldPorts(wanted, nil, listeners, floating)
	expectEqual(t, "mappings", out, wanted[:2])
}

func TestFloatingAddressesAreNodeAddresses(t *testing.T) {
	in := withFloating(world())
	in.Services[0].Spec.Labels = map[string]string{labels.AllowTo: "example.test"}
	in.Local[0].Task.ServiceID, in.Local[0].Gateway = "web", netip.MustParsePrefix("172.18.0.5/16")
	out := Compile(in)
	expectEqual(t, "firewall", texts(out.Firewalls[0].FloatingAddrs), []string{"10.92.0.80", "fd92::80", "10.92.0.25"})
	if !slices.Contains(out.NodePrefixes, netip.MustParsePrefix("10.92.0.25/32")) {
		t.Errorf("a DNS response can allow the floating address: %v", out.NodePrefixes)
	}
}

func TestOwnAddressIsNeverTreatedAsFloating(t *testing.T) {
	own := netip.MustParseAddr("10.92.0.25")
	for _, addrs := range []string{"@mail", "@mail,eth0"} {
		var p Planner
		in := floatingCluster(serviceAt("git", 22, addrs))
		p.Compile(in)
		in.Self.Addrs = map[string][]netip.Addr{"eth0": in.Self.Addrs["eth0"], "eth1": {own}}
		later, updated := p.Update(in, nil)
		if !updated {
			later = p.Compile(in)
		}
		for _, out := range []Output{Compile(in), later} {
			host := out.Firewalls[0]
			expectEqual(t, "floating addresses", texts(host.FloatingAddrs), []string{"10.92.0.80", "fd92::80"})
			for _, m := range host.PortMappings {
				if m.ListenAddr == own {
					t.Errorf("%s: the host's port is redirected: %s", addrs, m)
				}
			}
		}
	}
}

func TestLocalClientsOfFloatingAddressUseTheNodeAddress(t *testing.T) {
	addr, in := netip.MustParseAddr, floatingCluster()
	in.Self.Addrs = map[string][]netip.Addr{
		"lo": {addr("127.0.0.1"), addr("::1")}, "eth0": {addr("10.0.0.1")}, "eth1": {addr("10.92.0.200")}}
	expectEqual(t, "SNAT", Compile(in).Firewalls[0].FloatingSNAT, []hostfirewall.FloatingSNAT{
		{Floating: addr("10.92.0.80"), Source: addr("10.92.0.200")},
		{Floating: addr("10.92.0.25"), Source: addr("10.92.0.200")}})
}
