package netsync

import (
	"context"
	"fmt"
	"slices"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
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
	if !s.ports.known {
		return // a port of an earlier run must not go to a program that came later
	}
	if s.ports.wanted != nil && len(s.ports.yielded) == 0 && slices.Equal(s.ports.wanted, host.PortMappings) {
		host.PortMappings = s.ports.mapped
		return
	}
	s.ports.wanted = host.PortMappings
	isNew := func(m hostfirewall.PortMapping) bool { return !plan.IsMapped(m, s.ports.mapped) }
	if slices.ContainsFunc(host.PortMappings, isNew) {
		s.readListeners()
	}
	before := s.ports.yielded
	host.PortMappings, s.ports.yielded = plan.YieldPorts(host.PortMappings, s.ports.mapped, s.ports.listeners)
	s.ports.mapped = host.PortMappings
	if slices.Equal(before, s.ports.yielded) {
		return
	}
	var messages []string
	for _, y := range s.ports.yielded {
		text := fmt.Sprintf("port %d/%s of %s is not published here: %s has it", y.Port, y.Protocol, y.Name,
			s.cfg.Namespaces.Program(y.By.Inode))
		if !slices.Contains(messages, text) { // one for both address families
			messages = append(messages, text)
			s.cfg.Logger.Warn("a published port is not open on this node", "reason", text)
		}
	}
	s.cfg.Report("ports", messages)
}

// CheckHostPorts returns an error if a program has a port that the task publishes on this host only. Call it before the
// task starts.
func (s *Syncer) CheckHostPorts(t *api.Task) error {
	if !slices.ContainsFunc(t.Ports, api.InHostMode) {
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
