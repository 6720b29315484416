package netsync

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/network"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/porthold"
	"shoal/dataplane/relay"
	"shoal/node/plan"
)

// PortHolder keeps sockets open on published ports. porthold.Set implements it and documents the methods.
type PortHolder interface {
	Hold(ports []porthold.Port) error
	Release(keep []porthold.Port)
}

// heldPortsMax bounds the file descriptors for published ports. Further ports work, but have no socket.
const heldPortsMax = 4096

// heldPorts is the state of the sockets on published ports. Only the step uses it.
type heldPorts struct {
	// wanted was selected from mappings and relays. stale is set if it must be selected again for another reason.
	wanted   []porthold.Port
	mappings []hostfirewall.PortMapping
	relays   []relay.Port
	stale    bool
	// opened is set once the holder has received wanted.
	opened bool
	// shared contains the ports on which a process has listened at a single address since they were published. They are
	// never held, because the process could not bind its address again after a restart.
	shared  map[porthold.Port]bool
	failing bool
}

// releasePorts closes the sockets that the desired state does not include. It runs before the port mappings are
// removed, so that no client connects to such a socket.
func (s *Syncer) releasePorts(out plan.Output) {
	h, host := &s.held, out.Firewalls[0]
	if s.cfg.PortHolder == nil ||
		!h.stale && slices.Equal(h.mappings, host.PortMappings) && slices.Equal(h.relays, out.Relays) {
		return
	}
	h.mappings, h.relays, h.stale, h.opened = host.PortMappings, out.Relays, false, false
	h.wanted, h.shared = portsToHold(host, out.Relays, s.ports.handovers, h.shared)
	if len(h.wanted) > heldPortsMax {
		s.cfg.Logger.Info("too many published ports to open a socket for each, ss will not list all of them",
			"ports", len(h.wanted), "limit", heldPortsMax)
		h.wanted = h.wanted[:heldPortsMax]
	}
	s.cfg.PortHolder.Release(h.wanted)
}

// holdPorts opens the missing sockets once the kernel has the port mappings. A full step retries the ports that were in
// use. A failure does not fail the step, because a published port works without its socket.
func (s *Syncer) holdPorts(full bool) {
	h := &s.held
	if _, mapped := s.applied.firewalls[""]; s.cfg.PortHolder == nil || !mapped || h.opened && !full {
		return
	}
	err := s.cfg.PortHolder.Hold(h.wanted)
	if err != nil && !h.failing {
		s.cfg.Logger.Warn("failed to open a socket on a published port, ss will not list it", "error", err)
	}
	h.opened, h.failing = true, err != nil
}

// ReleasePorts unpublishes the host ports of a task that has exited, and waits until their sockets are closed.
func (s *Syncer) ReleasePorts(ctx context.Context, taskID string) error {
	s.SetLive(taskID, false)
	return s.Sync(ctx)
}

// portsToHold returns the sockets for the host's port mappings, and the new value of heldPorts.shared. The list takes
// one port of each service or container in turn, so that a large port range does not displace other ports at its end.
//
// It omits ports that must stay available to other sockets. During a handover, dockerd must be able to bind the port.
// A process such as sshd may use the same port as a service at a floating address.
func portsToHold(host hostfirewall.Firewall, relays []relay.Port, handovers map[api.PortKey]bool,
	sharedBefore map[porthold.Port]bool,
) (ports []porthold.Port, shared map[porthold.Port]bool) {
	skip := map[porthold.Port]bool{}
	for _, r := range relays {
		skip[onAllAddrs(r.Protocol, r.Listen.Addr(), r.Listen.Port())] = true
	}
	shared = map[porthold.Port]bool{}
	for _, m := range host.PortMappings {
		if p := onAllAddrs(m.Protocol, m.To.Addr(), m.Port); m.LeavesPort() || sharedBefore[p] {
			shared[p] = true
		}
	}
	turns, taken := map[porthold.Port]int{}, map[string]int{}
	for _, m := range host.PortMappings {
		p := onAllAddrs(m.Protocol, m.To.Addr(), m.Port)
		if m.ListenAddr.IsValid() {
			p.At = netip.AddrPortFrom(m.ListenAddr, m.Port)
		}
		_, handover := handovers[api.PortKey{Protocol: network.IPProtocol(m.Protocol), Port: uint32(m.Port)}]
		if m.Protocol == lb.SCTP || m.LeavesPort() || skip[p] || shared[p] || handover ||
			slices.Contains(host.FloatingAddrs, m.ListenAddr) {
			continue
		}
		ports, turns[p] = append(ports, p), taken[m.Name]
		taken[m.Name]++
	}
	slices.SortStableFunc(ports, func(a, b porthold.Port) int { return cmp.Compare(turns[a], turns[b]) })
	return ports, shared
}

// onAllAddrs returns the port at the unspecified address of an IP family.
func onAllAddrs(protocol lb.Protocol, family netip.Addr, port uint16) porthold.Port {
	return porthold.Port{Protocol: protocol, At: netip.AddrPortFrom(netip.PrefixFrom(family, 0).Masked().Addr(), port)}
}
