package main

import (
	"fmt"
	"net/netip"

	"shoal/dataplane/ipvs"
	"shoal/dataplane/lb"
	"shoal/dataplane/nft"
	"shoal/dataplane/socklb"
)

// Clients on the plain overlay whose namespaces Shoal's balancer has filled, with
// one service and with many: does a new connection cost more where there are many?
const (
	fewLast, manyLast     = 12, 13
	fewHooked, manyHooked = 14, 15
	servicesPrefix        = "10.100.0.0/15"
)

// firstService is the address of the service that is asked; the others follow, and
// nobody asks them.
var firstService = netip.MustParseAddr("10.100.0.1")

// balancer is Shoal's own of that name: ipvs or nft.
func balancer(name string) lb.Driver {
	if own := ipvs.New(); own.Name() == name {
		return own
	}
	return nft.New()
}

// many fills the clients' namespaces, and two more by eBPF if that is set.
func (s *site) many(services int, by lb.Driver, ebpf bool) {
	s.fill("k1", "k2", services, by)
	if ebpf {
		s.fill("k3", "k4", services, socklb.New(hooksDir))
	}
}

func (s *site) fill(one, all string, services int, by lb.Driver) {
	for name, n := range map[string]int{one: 1, all: services} {
		s.ip(name, "route add "+servicesPrefix+" dev eth0\n")
		s.client(name, path(name))
		if s.err == nil {
			s.err = fillServices(s, path(name), n, by)
		}
	}
}

// hooksDir is where the driver ebpf keeps its programs.
const hooksDir = "/run/shoal-bench-hooks"

// fillServices makes services of every port, as virtual IPs are.
func fillServices(s *site, namespace string, services int, by lb.Driver) error {
	desired, addr := lb.Desired{Namespace: namespace, FromSockets: true}, firstService
	for i := range services {
		desired.Services = append(
			desired.Services,
			&lb.Service{Frontend: lb.Frontend{Addr: addr}, Name: fmt.Sprintf("service%d", i),
				Backends: []lb.Backend{{Addr: plainNet.addr(21), Task: fmt.Sprintf("service%d.1", i)}}},
		)
		addr = addr.Next()
	}
	if _, err := by.Apply(s.ctx, desired); err != nil {
		return fmt.Errorf("load %d services: %w", services, err)
	}
	return nil
}

// servicesScenario compares them.
func (r *rig) servicesScenario(services int) scenario {
	one := "Shoal's balancer in the client's namespace, one service"
	all := fmt.Sprintf("Shoal's balancer in the client's namespace, %d services", services)
	s := scenario{
		Name: "services",
		What: "task to virtual IP with many services loaded, server on the same host",
		contenders: []contender{
			r.way(nameDirect, "a plain overlay, the server's own address", "c1", "s1", plainNet.addr(21), portServer),
			r.way(nameRaw, rawWords()+" in a namespace between client and server, one service", "c1", "s1",
				netip.MustParseAddr(rawVIPNear), portServer),
			r.way(nameOne, one, "k1", "s1", firstService, portServer),
			r.way(nameMany, all, "k2", "s1", firstService, portServer),
		},
	}
	if r.ebpf != nil {
		s.contenders = append(s.contenders, r.way(withEBPF(nameOne), one, "k3", "s1", firstService, portServer),
			r.way(withEBPF(nameMany), all, "k4", "s1", firstService, portServer))
	}
	return s
}
