package netsync

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/node/plan"
)

// hostPorts is what the syncer knows of ports on the host. Only the step uses it.
type hostPorts struct {
	// mapped are the port mappings that the kernel has. known is false until they are read after a start.
	mapped []hostfirewall.PortMapping
	known  bool
	// wanted are the mappings that these were made from, nil if the listeners have changed since.
	wanted []hostfirewall.PortMapping
	// listeners are the sockets of programs, as the last full step or the last one with a new port found them.
	listeners []plan.Listener
	yielded   []plan.Yielded
	err       error // of the last look at the sockets
	// handovers has the ports of services with labels.Handover: true for one that is taken from a program that
	// listens on it, false for one that is left to it.
	handovers map[api.PortKey]bool
}

// noteHandovers reads which ports change hands, and reports whether they differ from the last call.
func (h *hostPorts) noteHandovers(in plan.Input) (changed bool) {
	now := map[api.PortKey]bool{}
	for _, service := range in.Services {
		label := labels.Value(service.Spec.Labels, labels.Handover)
		if label == "" {
			continue
		}
		for _, p := range service.Endpoint.Ports {
			if label != labels.TakeHostPorts || api.InHostMode(p) {
				now[api.PortKey{Protocol: p.Protocol, Port: p.PublishedPort}] = label != labels.TakeNoPorts
			}
		}
	}
	if maps.Equal(now, h.handovers) {
		return false
	}
	h.handovers, h.wanted = now, nil
	return true
}

// kept returns the mappings that stay although a program listens on their port.
func (h *hostPorts) kept() []hostfirewall.PortMapping {
	handover := func(m hostfirewall.PortMapping) (take, found bool) {
		take, found = h.handovers[api.PortKey{Protocol: network.IPProtocol(m.Protocol), Port: uint32(m.Port)}]
		return take, found
	}
	kept := slices.DeleteFunc(slices.Clone(h.mapped), func(m hostfirewall.PortMapping) bool {
		_, found := handover(m)
		return found
	})
	for _, m := range h.wanted {
		if take, _ := handover(m); take {
			kept = append(kept, m)
		}
	}
	return kept
}

// readHostPorts reads the port mappings of an earlier run, so that they keep their ports, and with full the sockets of
// the host.
func (s *Syncer) readHostPorts(ctx context.Context, full bool) (err error) {
	if !s.ports.known {
		if s.ports.mapped, err = s.cfg.Firewall.PortMappings(ctx, ""); err != nil {
			return newNamespaceError(fmt.Errorf("read the published ports: %w", err))
		}
		s.ports.known = true
	}
	if full && len(s.ports.mapped) > 0 {
		s.readListeners()
	}
	return s.ports.err
}

// readListeners reads the sockets of the host. After an error the last known ones remain.
func (s *Syncer) readListeners() {
	found, err := s.cfg.Namespaces.Listeners("")
	if s.ports.err = newNamespaceError(err); err == nil && !slices.Equal(found, s.ports.listeners) {
		s.ports.listeners, s.ports.wanted = found, nil
	}
}

// yieldPorts removes from the host's firewall the ports on which other programs listen, and reports them.
func (s *Syncer) yieldPorts(host *hostfirewall.Firewall) {
	host.Ahead = len(s.ports.handovers) > 0
	if !s.ports.known {
		return // a port of an earlier run must not go to a program that came later
	}
	if s.ports.wanted != nil && len(s.ports.yielded) == 0 && slices.Equal(s.ports.wanted, host.PortMappings) {
		host.PortMappings = s.ports.mapped
		return
	}
	if host.Ahead || !plan.AllMapped(host.PortMappings, s.ports.mapped) {
		s.readListeners()
	}
	s.ports.wanted = host.PortMappings // kept needs it, and readListeners may have cleared it
	before := s.ports.yielded
	host.PortMappings, s.ports.yielded = plan.YieldPorts(host.PortMappings, s.ports.kept(), s.ports.listeners,
		host.FloatingAddrs)
	s.ports.mapped = host.PortMappings
	if slices.Equal(before, s.ports.yielded) {
		return
	}
	var conditions []api.Condition
	for _, y := range s.ports.yielded {
		c := problem.Unpublished(problem.PortInUse, problem.PortObject(uint32(y.Port), string(y.Protocol), y.Name),
			s.cfg.Namespaces.Program(y.By.Inode)+" is using it")
		if !slices.Contains(conditions, c) { // one for both address families
			conditions = append(conditions, c)
			s.cfg.Logger.Warn("failed to publish a port on this node", "reason", c.Message)
		}
	}
	s.cfg.Report("ports", conditions)
}

// CheckHostPorts returns an error if a program has a port that the task publishes on this host only. Call it before the
// task starts.
func (s *Syncer) CheckHostPorts(t *api.Task) error {
	if !slices.ContainsFunc(t.Ports, api.InHostMode) {
		return nil
	}
	for _, l := range s.Locals() {
		for _, b := range l.Task.Bindings() {
			if slices.ContainsFunc(t.Ports, func(p swarm.PortConfig) bool { return api.InHostMode(p) && has(p, b) }) {
				return fmt.Errorf("host-mode port %d/%s: address already in use by container %s", b.Published,
					b.Protocol, l.Task.Name)
			}
		}
	}
	if label := labels.Value(t.ServiceLabels, labels.Handover); label != "" && label != labels.TakeNoPorts {
		return nil
	}
	listeners, err := s.cfg.Namespaces.Listeners("")
	if err != nil {
		return err
	}
	if y, taken := s.Self().HostPortTaken(t, listeners); taken {
		return fmt.Errorf("host-mode port %d/%s: address already in use by %s", y.Port, y.Protocol,
			s.cfg.Namespaces.Program(y.By.Inode))
	}
	return nil
}

func has(p swarm.PortConfig, b api.Binding) bool {
	return p.Protocol == b.Protocol && p.PublishedPort == uint32(b.Published)
}

// BindingCheck returns a function that tells why a container cannot have a port of the host now: a program, a service
// or the swarm has it, or the host lacks its address. It does not know of other containers.
func (s *Syncer) BindingCheck() (func(api.Binding) error, error) {
	listeners, err := s.cfg.Namespaces.Listeners("")
	if err != nil {
		return nil, err
	}
	links, err := s.cfg.HostLinks.HostLinks()
	if err != nil {
		return nil, err
	}
	holders := s.portHolders()
	return func(b api.Binding) error {
		if a := b.Addr; a.IsValid() && !a.IsUnspecified() && !a.IsLoopback() && links.With(a) == nil {
			return api.Errorf(api.Invalid, "Bind for %s failed: this host does not have that address: use one of the "+
				"host's addresses, or omit the address", b)
		}
		if holder := holders[api.PortKey{Protocol: b.Protocol, Port: uint32(b.Published)}]; holder != "" {
			return b.TakenError(holder)
		}
		for _, l := range listeners {
			both := l.At.Addr() == netip.IPv6Unspecified() // such a socket takes IPv4 too
			if string(l.Protocol) == string(b.Protocol) && l.At.Port() == b.Published &&
				(both || b.Covers(l.At.Addr())) && !s.relays.Listens(lb.Protocol(b.Protocol), l.At) {
				return b.TakenError(s.cfg.Namespaces.Program(l.Inode))
			}
		}
		return nil
	}, nil
}

// portHolders names who has the ports of this host that services publish, and those that the swarm uses.
func (s *Syncer) portHolders() map[api.PortKey]string {
	holders := map[api.PortKey]string{}
	_, services, nodes := s.cfg.Source.AssignedObjects()
	if len(nodes) > 0 {
		for _, p := range api.ReservedPorts(s.Self().Ports, nodes) {
			holders[p.Key()] = "the swarm, for " + p.For
		}
	}
	if proxy := s.Desired().Proxy; proxy != nil {
		for _, addr := range proxy.Listen {
			holders[api.PortKey{Protocol: network.TCP, Port: uint32(addr.Port())}] = plan.ProxyName
		}
	}
	add := func(service string, ports []swarm.PortConfig, hostMode bool) {
		for _, p := range ports {
			if api.InHostMode(p) == hostMode {
				holders[api.PortKey{Protocol: p.Protocol, Port: p.PublishedPort}] = "service " + service
			}
		}
	}
	for _, one := range services {
		add(one.Spec.Name, portsAtNodeAddrs(one), false)
	}
	for _, l := range s.Locals() {
		add(l.Task.ServiceName, l.Task.Ports, true)
	}
	return holders
}

// portsAtNodeAddrs returns the ports of a service, without those that are restricted to floating addresses.
func portsAtNodeAddrs(s *api.Service) []swarm.PortConfig {
	if len(s.Endpoint.Ports) == 0 {
		return nil
	}
	settings, _ := labels.Parse(s.Spec.Labels) // the managers reject invalid labels
	return slices.DeleteFunc(slices.Clone(s.Endpoint.Ports), func(p swarm.PortConfig) bool {
		return len(settings.OnlyFloating(p.PublishedPort, string(p.Protocol))) > 0
	})
}
