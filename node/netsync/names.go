package netsync

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"

	"shoal/dataplane/lb"
	"shoal/dns/zone"
	"shoal/node/plan"
	"shoal/node/resolver"
)

// Names controls the tasks' name server.
type Names interface {
	// Serve opens the name server in a task's namespace and returns its port on 127.0.0.11. The port stays the same
	// as long as the namespace exists. Repeating the call is cheap.
	Serve(ctx context.Context, t resolver.Task) (port uint16, err error)
	// Drop closes the name server of a task. A task without one is no error.
	Drop(ctx context.Context, taskID string) error
	// SetNames replaces all names that tasks can look up.
	SetNames(ctx context.Context, m zone.Model) error
	// Lookups returns the names that resolved to the addresses for a restricted task, and its newly denied names.
	Lookups(ctx context.Context, taskID string, addrs []netip.Addr) (resolver.Lookups, error)
}

// openNameServers opens the name servers of the wired tasks, and reports whether any port has changed. The caller has
// applied the overlay, so the loopback links of these tasks are up. Tasks that were added since are not in wired,
// because their links may be down.
func (s *Syncer) openNameServers(ctx context.Context, wired []plan.Local, full bool) (opened bool, err error) {
	out := s.Desired()
	s.mu.Lock()
	defer s.mu.Unlock()
	var errs []error
	for _, known := range wired {
		l := s.locals[known.Task.ID]
		if l == nil {
			continue // the task was detached meanwhile
		}
		desired := s.nameServer(l)
		desired.Policy = s.namePolicy(out, l.Task)
		routeDNS(&desired, out.OutboundOf(l.Task.ID))
		verify := full && s.suspects.has(l.Namespace)
		if !verify && l.DNSPort != 0 && reflect.DeepEqual(l.dnsConfig, desired) {
			continue
		}
		port, err := s.cfg.Names.Serve(ctx, desired)
		if err != nil {
			l.dnsConfig = resolver.Task{} // the next step tries again
			errs = append(errs, newNamespaceError(
				fmt.Errorf("configure DNS for task %s: %w", l.Task.ID, err), l.Namespace))
			continue
		}
		opened = opened || port != l.DNSPort
		l.dnsConfig, l.DNSPort = desired, port
	}
	return opened, errors.Join(errs...)
}

// nameServer returns the configuration of a task's name server. A task without a way out
// must not reach the outside through it.
func (s *Syncer) nameServer(l *local) resolver.Task {
	desired := resolver.Task{ID: l.Task.ID, Namespace: l.Namespace}
	if s.cfg.DNSSettings != nil {
		desired.Task = s.cfg.DNSSettings(l.Task)
	}
	desired.Service = l.Task.ServiceName
	desired.NoMachineServers = desired.NoMachineServers ||
		!l.Gateway.IsValid() && l.Task.DefaultRoute() == nil
	if own := l.Task.OnNode; own != nil && len(own.Links) > 0 {
		desired.Networks = []string{plan.LinksNetwork(l.Task.ID)}
	}
	for _, a := range l.Task.NetworksAttachments {
		desired.Networks = append(desired.Networks, a.Network.ID)
	}
	return desired
}

// sameNames reports whether two networks have the same names. It looks only at the services that are not shared.
func sameNames(a, b zone.Network) bool {
	return a.ID == b.ID && a.Name == b.Name && (lb.SameList(a.Services, b.Services) ||
		slices.EqualFunc(a.Services, b.Services, func(x, y *zone.Service) bool {
			return x == y || reflect.DeepEqual(x, y)
		}))
}

func (s *Syncer) applyNames(ctx context.Context, m zone.Model, full bool) error {
	same := s.applied.zone != nil && slices.EqualFunc(m.Networks, s.applied.zone.Networks, sameNames)
	if !full && same {
		s.applied.zone = &m
		return nil
	}
	s.changed = s.changed || !same
	s.applied.zone = nil
	if err := s.cfg.Names.SetNames(ctx, m); err != nil {
		return fmt.Errorf("update the DNS records: %w", err)
	}
	s.applied.zone = &m
	return nil
}
