package lb

import (
	"cmp"
	"net/netip"
	"slices"
)

// Flow is a tracked flow: the destination that the client sent it to, and the server that answers.
type Flow struct {
	Protocol Protocol
	Dest     netip.AddrPort
	Server   netip.AddrPort
}

// Stale returns a function that reports whether ops made a flow invalid; desired is the state after ops, with the
// services in the order of their frontends. A flow is
// stale if it goes to a changed frontend whose backends do not include the flow's server, also if it began before the
// frontend was balanced, or while nobody took it. A flow to a draining backend is not stale. changed lists the changed
// frontends. If it is empty, no flow can be stale.
func Stale(desired Desired, ops []Op) (stale func(Flow) bool, changed []Frontend) {
	suspect, taking := map[Frontend]bool{}, map[Frontend]int{} // taking counts backends that may be the first
	for _, op := range ops {
		front, mayHave := op.Service.Frontend, false
		switch op.Kind {
		case AddService, RemoveService, RemoveBackend:
			mayHave = true
		case AddBackend, SetBackend:
			if !op.Backend.Draining {
				taking[front]++
			}
			s := desired.service(front)
			mayHave = s != nil && taking[front] > 0 && taking[front] == len(s.Eligible())
		}
		if mayHave && !suspect[front] {
			suspect[front], changed = true, append(changed, front)
		}
	}
	return func(f Flow) bool {
		port, every := f.frontends()
		return (suspect[port] || suspect[every]) && desired.backendOf(f) == nil
	}, changed
}

// Drains reports whether the flow's server is a draining backend. The services must be in the order of their frontends.
func (d Desired) Drains(f Flow) bool {
	b := d.backendOf(f)
	return b != nil && b.Draining
}

// frontends returns the two frontends that can balance the flow: for its port, and for all ports of its address.
func (f Flow) frontends() (port, every Frontend) {
	return Frontend{Addr: f.Dest.Addr(), Port: f.Dest.Port(), Protocol: f.Protocol}, Frontend{Addr: f.Dest.Addr()}
}

// backendOf returns nil if the flow's server is not a backend of the flow's frontend.
func (d Desired) backendOf(f Flow) *Backend {
	port, every := f.frontends()
	s := cmp.Or(d.service(port), d.service(every))
	if s == nil {
		return nil
	}
	for i, b := range s.Backends {
		if b.Addr == f.Server.Addr() && (b.Port == 0 || b.Port == f.Server.Port()) {
			return &s.Backends[i]
		}
	}
	return nil
}

func (d Desired) service(f Frontend) *Service {
	i, found := slices.BinarySearchFunc(d.Services, f,
		func(s *Service, f Frontend) int { return s.Frontend.Compare(f) })
	if !found {
		return nil
	}
	return d.Services[i]
}
