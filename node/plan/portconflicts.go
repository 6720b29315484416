package plan

import (
	"net/netip"
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
)

// Listener is a socket in the host's namespace that takes connections or datagrams.
type Listener struct {
	Protocol lb.Protocol
	At       netip.AddrPort
	Inode    uint32
}

// getsAll reports whether the socket gets everything that a port mapping would take. getsSome reports whether it gets
// what is sent to one of several addresses.
func (l Listener) getsAll(m hostfirewall.PortMapping) bool {
	return l.samePort(m) && (l.At.Addr().IsUnspecified() || l.At.Addr() == m.ListenAddr)
}

func (l Listener) getsSome(m hostfirewall.PortMapping) bool {
	return l.samePort(m) && !l.At.Addr().IsUnspecified() && !m.ListenAddr.IsValid() &&
		l.At.Addr().Is4() == m.To.Addr().Is4()
}

func (l Listener) samePort(m hostfirewall.PortMapping) bool {
	return l.Protocol == m.Protocol && l.At.Port() == m.Port
}

// Yielded is a port mapping that the host leaves out because another program has the port.
type Yielded struct {
	hostfirewall.PortMapping
	By Listener
}

// YieldPorts returns the host's port mappings without those that would take a port from a program, and lists these. A
// program that listens at single addresses only keeps these: the port is mapped at the others.
//
// had are the mappings that the kernel has. They stay although a program listens on every address now, since it came
// later. No program keeps a port at a floating address, because the firewall rejects its packets there.
func YieldPorts(wanted, had []hostfirewall.PortMapping, listeners []Listener, floating []netip.Addr) (
	out []hostfirewall.PortMapping, yielded []Yielded) {
	mapped := mappedPorts(had)
	listeners = slices.DeleteFunc(slices.Clone(listeners),
		func(l Listener) bool { return slices.Contains(floating, l.At.Addr()) })
	for _, m := range wanted {
		i := slices.IndexFunc(listeners, func(l Listener) bool { return l.getsAll(m) })
		if i >= 0 && !mapped[m.Key()] && !slices.Contains(floating, m.ListenAddr) {
			yielded = append(yielded, Yielded{m, listeners[i]})
			continue
		}
		out = append(out, m)
	}
	var kept []hostfirewall.PortMapping
	for _, m := range out {
		for _, l := range listeners {
			keep := hostfirewall.PortMapping{Protocol: m.Protocol, Port: m.Port, ListenAddr: l.At.Addr(), To: l.At}
			if l.getsSome(m) && !slices.ContainsFunc(out, keep.SamePort) && !slices.ContainsFunc(kept, keep.SamePort) {
				kept = append(kept, keep)
			}
		}
	}
	return append(kept, out...), yielded
}

// mappedPorts returns the ports that the mappings forward.
func mappedPorts(mappings []hostfirewall.PortMapping) map[hostfirewall.PortKey]bool {
	out := make(map[hostfirewall.PortKey]bool, len(mappings))
	for _, m := range mappings {
		if !m.LeavesPort() {
			out[m.Key()] = true
		}
	}
	return out
}

// AllMapped reports whether the mappings that the kernel has already take the packets of every wanted mapping.
func AllMapped(wanted, had []hostfirewall.PortMapping) bool {
	mapped := mappedPorts(had)
	return !slices.ContainsFunc(wanted, func(m hostfirewall.PortMapping) bool { return !mapped[m.Key()] })
}

// HostPortTaken returns the first port that the task publishes on this host only although one of the listeners has it.
func (s Self) HostPortTaken(t *api.Task, listeners []Listener) (taken Yielded, found bool) {
	c := &compiler{in: Input{Self: s}}
	settings, _ := labels.Parse(t.ServiceLabels) // the managers refuse invalid labels
	for _, p := range t.Ports {
		if !api.InHostMode(p) || p.PublishedPort == 0 {
			continue
		}
		for _, anywhere := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
			_, yielded := YieldPorts(c.forwardPerAddr(settings, p, hostfirewall.PortMapping{
				Protocol: lb.Protocol(p.Protocol), Port: uint16(p.PublishedPort),
				To: netip.AddrPortFrom(anywhere, uint16(p.TargetPort)), Name: TaskName(t),
			}), nil, listeners, nil)
			if len(yielded) > 0 {
				return yielded[0], true
			}
		}
	}
	return taken, false
}

// HasHostPorts reports whether ports of the task's own host lead to it.
func HasHostPorts(t *api.Task) bool {
	return len(t.Bindings()) > 0 || slices.ContainsFunc(t.Ports, api.InHostMode)
}
