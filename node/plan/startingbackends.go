package plan

import (
	"net/netip"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/dataplane/lb"
	"shoal/overlay/endpoint"
)

// holdingBackends returns the replacement tasks at which TCP connections wait. They drain while the service has a
// ready task. They also drain on a silent node, because only that node's daemon can resume the connections.
func (c *compiler) holdingBackends(s *api.Service, f lb.Frontend, networkID string, port uint16) (out []lb.Backend) {
	if f.Port != 0 && f.Protocol != lb.TCP {
		return nil
	}
	at := serviceOnNetwork{s.ID, networkID}
	for _, r := range c.starting[at] {
		if addr := r.addrLike(f.Addr); addr.IsValid() && r.Value.State == endpoint.Holding {
			ready := slices.ContainsFunc(c.endpoints[at], func(r endpointAt) bool { return !r.draining })
			out = append(out, lb.Backend{Addr: addr, Port: port, Weight: c.weight(c.settings(s), r.Owner),
				Task: r.Value.TaskName, Draining: ready || r.nodeDown})
		}
	}
	return out
}

// namesakes returns backends for those starting tasks of a service whose host name is also the service's name or alias
// on the network. Others that ask for such a task get the virtual IP, so this leads to it as long as no task of the
// service is ready. Otherwise a cluster whose members are healthy only once they have met would never start. When a
// task is ready, the others drain, because they may have connections.
func (c *compiler) namesakes(s *api.Service, vip netip.Addr, networkID string) (out []lb.Backend) {
	at := serviceOnNetwork{s.ID, networkID}
	if len(c.starting[at]) == 0 {
		return nil
	}
	var names []string
	if aliases, attached := c.aliases[at]; attached {
		names = append([]string{s.Spec.Name}, aliases...)
	}
	ready := slices.ContainsFunc(c.endpoints[at], func(r endpointAt) bool { return !r.draining })
	for _, r := range c.starting[at] {
		if r.Value.State == endpoint.Holding {
			continue // holdingBackends has added it
		}
		called := func(name string) bool { return strings.EqualFold(name, r.Value.Hostname) }
		if addr := r.addrLike(vip); addr.IsValid() && !r.nodeDown && slices.ContainsFunc(names, called) {
			out = append(out, lb.Backend{Addr: addr, Weight: c.weight(c.settings(s), r.Owner),
				Task: r.Value.TaskName, Draining: ready})
		}
	}
	return out
}

// withOwnBackend returns a task's virtual IPs. While the task is starting and its service has no ready task, the
// service's virtual IPs lead to the task itself, in its own namespace only. A health check that calls the service by
// name could otherwise never pass. The list is shared with other tasks, so it is copied before a change.
func (c *compiler) withOwnBackend(t *api.Task, list []*lb.Service) []*lb.Service {
	s := c.services[t.ServiceID]
	if s == nil {
		return list
	}
	for _, v := range s.Endpoint.VirtualIPs {
		starting := c.starting[serviceOnNetwork{s.ID, v.NetworkID}]
		own := slices.IndexFunc(starting, func(r endpointAt) bool { return r.Key == t.ID })
		if own < 0 {
			continue
		}
		i, found := slices.BinarySearchFunc(list, &lb.Service{Frontend: lb.Frontend{Addr: v.Addr.Addr()}},
			compareFrontends)
		addr := starting[own].addrLike(v.Addr.Addr())
		if !found || !addr.IsValid() || slices.ContainsFunc(list[i].Backends,
			func(b lb.Backend) bool { return !b.Draining || b.Addr == addr }) {
			continue
		}
		vip := *list[i]
		vip.Backends = append(slices.Clip(vip.Backends), lb.Backend{Addr: addr,
			Weight: c.weight(c.settings(s), c.in.Self.ID), Task: starting[own].Value.TaskName})
		list = slices.Clone(list)
		list[i] = &vip
	}
	return list
}
