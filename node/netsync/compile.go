package netsync

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/dataplane/lb"
	"shoal/node/plan"
	"shoal/overlay/endpoint"
)

// planned is what the last desired state was compiled from. Only the step uses it.
type planned struct {
	plan.Planner
	view     *endpoint.View // nil before the first
	locals   []plan.Local
	services []*api.Service
	findings []api.Condition // of substitute
	// substitutes are the services that substitute made last. It uses them again, so that they are the same pointers.
	substitutes map[substituted]*lb.Service
}

// substituted is a service whose algorithm a driver does not support.
type substituted struct {
	*lb.Service
	driver string
}

// input collects the input of the plan, without the endpoint records.
func (s *Syncer) input(v *endpoint.View) plan.Input {
	networks, services, nodes := s.cfg.Source.AssignedObjects()
	bridges := s.cfg.Bridges()
	var http api.HTTPSettings
	if s.cfg.HTTP != nil {
		http = s.cfg.HTTP.HTTPSettings()
	}
	var floating []*api.Address
	if s.cfg.Floating != nil {
		floating = s.cfg.Floating.Addresses()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	in := plan.Input{
		Self: s.cfg.Self, Networks: networks, Services: services, Nodes: nodes, FailedNodes: failedNodes(v),
		Encryption: s.cfg.Encryption(), Bridges: bridges, HTTP: http, Floating: floating,
	}
	in.Encryption.Live = s.livePeers
	for _, id := range slices.Sorted(maps.Keys(s.locals)) {
		l := s.locals[id].Local
		l.SelfManaged, l.LANBlocked = s.selfManaged[l.Namespace], s.lan.blocked[id]
		in.Local = append(in.Local, l)
	}
	return in
}

// compile computes the desired state from the current input. If only services and endpoint records have changed, it
// compiles only those services.
func (s *Syncer) compile(view *endpoint.View) plan.Output {
	in, p := s.input(view), &s.planned
	in.RemovedServices = s.lastServices.update(in)
	if in.Unresponsive = s.unresponsiveGateways(time.Now(), view); len(in.Floating) > 0 {
		in.Holders = s.gateways.holdersOf(time.Now(), view)
	}
	var out plan.Output
	updated := p.view != nil
	if updated {
		changes := view.Changes(p.view)
		if len(s.Desired().Policies) > 0 {
			s.denials.noteDeparted(changes)
		}
		out, updated = p.Update(in, changes)
	}
	p.view = view
	if !updated {
		in.Records = view.Records()
		out = p.Compile(in)
	}
	// Only labels and local tasks decide about algorithms.
	if !updated || len(p.findings) > 0 || !slices.Equal(p.locals, in.Local) ||
		!slices.Equal(p.services, in.Services) {
		s.substitute(&out)
		if s.ports.noteHandovers(in) {
			s.held.stale = true
		}
	}
	p.locals, p.services = in.Local, in.Services
	out.Firewalls = slices.Clone(out.Firewalls) // yieldPorts changes one
	s.yieldPorts(&out.Firewalls[0])             // the host's
	if !slices.Equal(out.Displaced, s.Desired().Displaced) {
		s.cfg.Report("ports of containers", out.Displaced)
	}
	s.current.Lock()
	s.current.out = out
	s.current.Unlock()
	return out
}

// substitute replaces algorithms that this node's balancer does not support, and reports a message for each service.
// Managers refuse such a service, but a node may join after the service was created, and its other services must
// still work.
func (s *Syncer) substitute(out *plan.Output) {
	p := &s.planned
	out.Balancers = slices.Clone(out.Balancers)
	before := p.substitutes
	p.substitutes, p.findings = map[substituted]*lb.Service{}, nil
	var last []*lb.Service // the services of the balancer before: many tasks share one list
	for i, d := range out.Balancers {
		if i > 0 && lb.SameList(last, d.Services) {
			out.Balancers[i].Services = out.Balancers[i-1].Services
			continue
		}
		last = d.Services
		driver := lb.DriverFor(s.cfg.Balancer, d)
		for j, service := range d.Services {
			why := driver.Supports(service.Algorithm)
			if why == nil {
				continue
			}
			if lb.SameList(out.Balancers[i].Services, d.Services) {
				out.Balancers[i].Services = slices.Clone(d.Services)
			}
			key := substituted{service, driver.Name()}
			other := before[key]
			if other == nil {
				other = supported(driver, service)
			}
			out.Balancers[i].Services[j], p.substitutes[key] = other, other
			p.findings = append(p.findings, api.Condition{Code: problem.BalancerFallback,
				Message: fmt.Sprintf("service %s is balanced by %s: %v", service.Name, other.Algorithm, why)})
		}
	}
	slices.SortFunc(p.findings, problem.Compare)
	p.findings = slices.Compact(p.findings)
	s.cfg.Report("balancer", p.findings)
}

// supported returns a copy of the service with an algorithm that the driver supports.
func supported(driver lb.Driver, s *lb.Service) *lb.Service {
	other := *s
	other.Algorithm = lb.RoundRobin
	if s.Algorithm == lb.WeightedLeastConn && driver.Supports(lb.WeightedRoundRobin) == nil {
		other.Algorithm = lb.WeightedRoundRobin
	}
	return &other
}
