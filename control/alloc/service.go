package alloc

import (
	"maps"
	"net/netip"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

func endpointSpec(s *api.Service) swarm.EndpointSpec {
	var spec swarm.EndpointSpec
	if s.Spec.EndpointSpec != nil {
		spec = *s.Spec.EndpointSpec
	}
	if spec.Mode == "" {
		spec.Mode = swarm.ResolutionModeVIP
	}
	return spec
}

// Services gives every service the endpoint that its spec asks for, if the service has changed or did not get
// everything before.
func (a *Allocator) Services() []api.Op {
	var ops []api.Op
	services := take[*api.Service](a)
	for _, s := range services {
		a.reserveStatic(s)
	}
	for _, s := range services {
		endpoint, err := a.endpoint(s)
		if err != nil {
			a.errors[api.KeyOf(s)] = err
			continue
		}
		for _, p := range endpoint.Ports {
			if api.IsIngressPort(p) {
				put(&a.given.ports, api.PortKeyOf(p), true)
			}
		}
		for _, v := range endpoint.VirtualIPs {
			put(&a.given.addresses, address{v.NetworkID, v.Addr.Addr()}, true)
		}
		if sameEndpoint(endpoint, s.Endpoint) {
			continue
		}
		c := *s
		c.Endpoint = endpoint
		ops = append(ops, api.Update(&c))
	}
	return ops
}

func sameEndpoint(a, b swarm.Endpoint) bool {
	return reflect.DeepEqual(a, b) || (len(a.Ports)+len(b.Ports)+len(a.VirtualIPs)+len(b.VirtualIPs) == 0 &&
		a.Spec.Mode == b.Spec.Mode && len(a.Spec.Ports)+len(b.Spec.Ports) == 0)
}

// endpoint returns the endpoint that the service's spec asks for. The service keeps what it has and still needs. What
// it gives up stays assigned until the change is committed.
func (a *Allocator) endpoint(s *api.Service) (swarm.Endpoint, error) {
	spec := endpointSpec(s)
	e := swarm.Endpoint{Spec: spec}
	var err error
	if e.Ports, err = a.ports(s, spec.Ports); err != nil {
		return e, err
	}
	balanced := spec.Mode == swarm.ResolutionModeVIP
	// The proxy needs no virtual IP.
	nets, err := a.networksOf(s, balanced && slices.ContainsFunc(e.Ports, api.IsIngressPort))
	if err != nil {
		return e, err
	}
	for _, n := range nets {
		if !managed(n) || (!balanced || api.IsLAN(&n.Network)) && !s.LendsAddrs(&n.Network) {
			continue
		}
		for _, six := range a.poolsOf(n).families {
			vip, err := a.vip(s, n, six)
			if err != nil {
				return e, err
			}
			e.VirtualIPs = append(e.VirtualIPs, swarm.EndpointVirtualIP{NetworkID: n.ID, Addr: vip})
		}
	}
	return e, nil
}

// networksOf returns the networks of a service's tasks without duplicates, the ingress network first.
func (a *Allocator) networksOf(s *api.Service, onIngress bool) ([]*api.Network, error) {
	var nets []*api.Network
	add := func(n *api.Network) error {
		if !allocated(n) {
			return api.Errorf(api.Unavailable, "network %s has no subnet yet", n.Spec.Name)
		}
		if !slices.ContainsFunc(nets, func(other *api.Network) bool { return other.ID == n.ID }) {
			nets = append(nets, n)
		}
		return nil
	}
	if onIngress {
		ingress := a.view.IngressNetwork()
		if ingress == nil {
			return nil, api.Errorf(api.Unavailable,
				"service %s needs an ingress network, but no ingress network is present",
				s.Spec.Name)
		}
		if err := add(a.network(ingress.ID)); err != nil {
			return nil, err
		}
	}
	for _, ref := range s.Spec.TaskTemplate.Networks {
		n := a.network(ref.Target)
		if n == nil {
			return nil, api.Errorf(api.NotFound, "network %s not found", ref.Target)
		}
		if err := add(n); err != nil {
			return nil, err
		}
	}
	return nets, nil
}

// vip returns the service's virtual IP of one family in the network: its static address, the one it has, or a free
// address.
func (a *Allocator) vip(s *api.Service, n *api.Network, six bool) (netip.Prefix, error) {
	for _, addr := range s.StaticAddrs(&n.Network) {
		if addr.Is6() == six {
			return a.staticVIP(s, n, addr)
		}
	}
	for _, v := range s.Endpoint.VirtualIPs {
		if v.NetworkID == n.ID && v.Addr.IsValid() && v.Addr.Addr().Is6() == six && a.poolsOf(n).has(v.Addr.Addr()) {
			return v.Addr, nil
		}
	}
	return a.freeAddress(n, six)
}

// ports returns the requested ports with their published numbers. If the spec leaves the number of a mesh port out, it
// gets the number that the service already has for the same target port, or the next free one. The store refuses a
// number that the spec names and another service has.
func (a *Allocator) ports(s *api.Service, requested []swarm.PortConfig) ([]swarm.PortConfig, error) {
	named := map[api.PortKey]bool{}
	for _, p := range requested {
		named[api.PortKeyOf(p)] = true
	}
	had := dynamicPorts(s, named)
	var taken map[api.PortKey]bool // by the nodes and by this service
	var ports []swarm.PortConfig
	for _, p := range requested {
		target := targetOf(p)
		switch own := had[target]; {
		case !api.IsIngressPort(p) || p.PublishedPort != 0:
		case len(own) > 0:
			p.PublishedPort, had[target] = own[0], own[1:]
		default:
			if taken == nil {
				taken = a.reservedPorts()
				maps.Copy(taken, named)
			}
			number, err := a.dynamicPort(s, p, taken)
			if err != nil {
				return nil, err
			}
			p.PublishedPort = number
			taken[api.PortKeyOf(p)] = true
		}
		ports = append(ports, p)
	}
	return ports, nil
}

// dynamicPorts returns the numbers that were chosen for the service's ports, by target port, without those that the
// spec names now.
func dynamicPorts(s *api.Service, named map[api.PortKey]bool) map[api.PortKey][]uint32 {
	had := map[api.PortKey][]uint32{}
	for _, old := range s.Endpoint.Ports {
		dynamic := api.IngressPorts.Contains(old.PublishedPort)
		if dynamic && api.IsIngressPort(old) && !named[api.PortKeyOf(old)] {
			target := targetOf(old)
			had[target] = append(had[target], old.PublishedPort)
		}
	}
	return had
}

// targetOf returns the port of the service's tasks to which a published port leads.
func targetOf(p swarm.PortConfig) api.PortKey {
	return api.PortKey{Protocol: api.PortKeyOf(p).Protocol, Port: p.TargetPort}
}

// dynamicPort chooses a free number for a port whose number the spec leaves out.
func (a *Allocator) dynamicPort(s *api.Service, p swarm.PortConfig, taken map[api.PortKey]bool) (uint32, error) {
	for port := range api.IngressPorts.After(a.lastPort) {
		p.PublishedPort = port
		if k := api.PortKeyOf(p); !taken[k] && !a.given.ports[k] && !a.view.PortTaken(k) {
			a.lastPort = port
			return port, nil
		}
	}
	return 0, api.Errorf(api.Unavailable, "no free port between %d and %d to publish port %d of service %s",
		api.IngressPorts.First, api.IngressPorts.Last, p.TargetPort, s.Spec.Name)
}

// PortTaken reports whether some service has or asks for the port, or the nodes use it among themselves.
func (a *Allocator) PortTaken(p api.PortKey) bool {
	return a.given.ports[p] || a.view.PortTaken(p) || a.reservedPorts()[p]
}

// reservedPorts returns the ports that no service may have, because nodes talk to each other on them.
func (a *Allocator) reservedPorts() map[api.PortKey]bool {
	reserved := map[api.PortKey]bool{}
	for _, p := range api.ReservedPorts(a.view.Cluster().Ports(), a.view.Nodes()) {
		reserved[p.Key()] = true
	}
	return reserved
}
