package netsync

import (
	"net/netip"
	"slices"

	"shoal/node/plan"
	"shoal/overlay/fastpath"
	"shoal/overlay/selftest"
)

// SetDirectNodes takes the VTEPs of the nodes that have shown that they can send with this node's address. The caller
// does not modify the list afterwards.
func (s *Syncer) SetDirectNodes(vteps []netip.Addr) {
	s.mu.Lock()
	changed := !slices.Equal(s.directNodes, vteps)
	s.directNodes = vteps
	s.mu.Unlock()
	if changed {
		s.loop.Trigger()
	}
}

// direct returns where the programs are to use direct return.
func (s *Syncer) direct(out plan.Output) fastpath.DirectReturn {
	s.mu.Lock()
	defer s.mu.Unlock()
	out.Direct.Nodes = s.directNodes
	return out.Direct
}

// DirectTargets returns what the self-test needs to know of direct return on this node.
func (s *Syncer) DirectTargets() selftest.Direct {
	d, self := selftest.Direct{Wanted: len(s.Desired().Direct.Ports) > 0}, s.Self()
	switch why, _ := s.FastPathLimits(); {
	case self.Tunneled: // not a problem that the user can fix
		return selftest.Direct{Unable: "the node is a tunnel node"}
	case s.cfg.FastPath == nil:
		d.Unable = "it requires the ebpf data path"
	case self.VTEP.Unmap().Is6():
		d.Unable = "it requires IPv4 between the nodes"
	case self.PrivateVTEP.IsValid():
		d.Unable = "the node is behind NAT"
	case self.NoBridgeFilter || self.RequiresSNAT:
		d.Unable = "it requires a newer kernel"
	default:
		d.Unable = why
	}
	return d
}

// Direct returns the ports at this node's VTEP whose new connections the programs open and allow direct return for, and
// the nodes that may use it.
func (s *Syncer) Direct() fastpath.DirectReturn {
	if s.DirectTargets().Unable != "" {
		return fastpath.DirectReturn{}
	}
	out, vtep := s.Desired(), s.Self().VTEP.Unmap()
	d := s.direct(out)
	if len(d.Ports) == 0 {
		return d
	}
	opened := map[fastpath.ProtocolPort]bool{}
	for _, p := range s.untouchedMesh(out.Firewalls[0]).Ports {
		if a := p.Listen.Addr(); p.AllowNew && (a == vtep || a == netip.IPv4Unspecified()) {
			opened[fastpath.ProtocolPort{Protocol: p.Protocol, Port: p.Listen.Port()}] = true
		}
	}
	d.Ports = slices.DeleteFunc(slices.Clone(d.Ports), func(p fastpath.ProtocolPort) bool { return !opened[p] })
	return d
}
