package lb

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"
)

// WeightMax is the largest weight a backend may have.
const WeightMax = 65535

// String returns the frontend for display: "10.0.1.2" for every port, else "10.0.1.2:80/tcp".
func (f Frontend) String() string {
	if f.Protocol == Any {
		return f.Addr.String()
	}
	return netip.AddrPortFrom(f.Addr, f.Port).String() + "/" + string(f.Protocol)
}

// String returns the backend for display: address, port, and its weight or draining if set.
func (b Backend) String() string {
	s := b.Addr.String()
	if b.Port != 0 {
		s = netip.AddrPortFrom(b.Addr, b.Port).String()
	}
	if b.Draining {
		return s + " draining"
	}
	if b.Weight > 1 {
		s += fmt.Sprintf(" weight %d", b.Weight)
	}
	return s
}

// Normalize returns d in canonical form, in which equal desired states are equal values: with defaults filled in, and
// services and backends sorted. It returns an error for what no kernel could balance: a duplicate frontend or
// backend, mixed address families, or a port without a protocol.
func (d Desired) Normalize() (Desired, error) {
	out := Desired{Namespace: d.Namespace, FromSockets: d.FromSockets, Untracked: d.Untracked,
		TrackedLink: d.TrackedLink, TrackedUDPLink: d.TrackedUDPLink, TrackUDP: d.TrackUDP}
	var err error
	if out.MasqueradeFrom, err = normalizeSources(d.MasqueradeFrom); err != nil {
		return Desired{}, err
	}
	for _, s := range d.Services {
		c, err := s.normalize()
		if err != nil {
			return Desired{}, err
		}
		out.Services = append(out.Services, &c)
	}
	slices.SortFunc(out.Services, func(a, b *Service) int { return a.Frontend.Compare(b.Frontend) })
	for i := 1; i < len(out.Services); i++ {
		if out.Services[i].Frontend == out.Services[i-1].Frontend {
			return Desired{}, fmt.Errorf("load balance %s: the address is used by both service %q and service %q",
				out.Services[i].Frontend, out.Services[i-1].Name, out.Services[i].Name)
		}
	}
	return out, nil
}

// normalizeSources masks and sorts prefixes and drops duplicates. It returns nil if there are none.
func normalizeSources(from []netip.Prefix) ([]netip.Prefix, error) {
	var out []netip.Prefix
	for _, p := range from {
		if !p.IsValid() {
			return nil, fmt.Errorf("masquerade from %s: invalid prefix", p)
		}
		out = append(out, p.Masked())
	}
	slices.SortFunc(out, netip.Prefix.Compare)
	return slices.Compact(out), nil
}

// Masquerades reports whether any balanced flow may get the namespace's own source address.
func (d Desired) Masquerades() bool {
	return len(d.MasqueradeFrom) > 0 || slices.ContainsFunc(d.Services, func(s *Service) bool { return s.Masquerade })
}

func (s Service) normalize() (Service, error) {
	s.Addr = s.Addr.Unmap()
	if err := s.check(); err != nil {
		return Service{}, err
	}
	if s.Algorithm == "" {
		s.Algorithm = RoundRobin
	}
	backends := make([]Backend, 0, len(s.Backends))
	for _, b := range s.Backends {
		b.Addr = b.Addr.Unmap()
		if err := s.checkBackend(b); err != nil {
			return Service{}, err
		}
		backends = append(backends, b.normalize())
	}
	slices.SortFunc(backends, compareBackends)
	for i := 1; i < len(backends); i++ {
		if compareBackends(backends[i], backends[i-1]) == 0 {
			return Service{}, fmt.Errorf("load balance %s: backend %s is listed twice", s.Frontend, backends[i])
		}
	}
	s.Backends = backends
	if len(backends) == 0 {
		s.Backends = nil
	}
	return s, nil
}

// normalize fills the default weight. A draining backend gets no new flow
// whatever its weight, so its weight is not kept.
func (b Backend) normalize() Backend {
	if b.Weight == 0 || b.Draining {
		b.Weight = 1
	}
	return b
}

func (s Service) check() error {
	switch {
	case !IsHost(s.Addr):
		return fmt.Errorf("load balance %s: clients cannot connect to this address", s.Frontend)
	case !slices.Contains([]Protocol{Any, TCP, UDP, SCTP}, s.Protocol):
		return fmt.Errorf("load balance %s: unknown protocol %q", s.Frontend, s.Protocol)
	case (s.Protocol == Any) != (s.Port == 0):
		return fmt.Errorf("load balance %s port %d, protocol %q: set both the port and the protocol, or neither",
			s.Addr, s.Port, s.Protocol)
	case s.Protocol == Any && s.Masquerade:
		return fmt.Errorf("load balance %s: masquerading requires a frontend with a single port", s.Frontend)
	case s.Sticky < 0 || s.Sticky > StickyMax || s.Sticky%time.Second != 0:
		return fmt.Errorf("load balance %s: invalid session affinity timeout %s: use whole seconds, up to %s",
			s.Frontend, s.Sticky,
			StickyMax)
	case s.Algorithm != "" && !slices.Contains(Algorithms, s.Algorithm):
		return fmt.Errorf("load balance %s: unknown algorithm %q", s.Frontend, s.Algorithm)
	}
	return nil
}

func (s Service) checkBackend(b Backend) error {
	switch {
	case !IsHost(b.Addr) || b.Addr.Is4() != s.Addr.Is4():
		return fmt.Errorf("load balance %s: backend %s is not a host address in the frontend's IP family", s.Frontend,
			b)
	case (s.Protocol == Any) != (b.Port == 0):
		return fmt.Errorf("load balance %s: backend %s must have a port if, and only if, the frontend has a port",
			s.Frontend, b)
	case b.Weight > WeightMax:
		return fmt.Errorf("load balance %s: backend %s has a weight above %d", s.Frontend, b, WeightMax)
	}
	return nil
}

// IsHost reports whether an address can be that of one host on a network. A client that is sent to the unspecified
// address connects to itself.
func IsHost(a netip.Addr) bool {
	return a.IsValid() && !a.IsUnspecified() && !a.IsMulticast() && a.Zone() == ""
}

// SameSettings reports whether both services balance in the same way. It ignores backends and names.
func (s *Service) SameSettings(o *Service) bool {
	return s.Frontend == o.Frontend && s.Algorithm == o.Algorithm && s.Masquerade == o.Masquerade &&
		s.Sticky == o.Sticky
}

// Compare orders frontends by address, protocol and port.
func (f Frontend) Compare(o Frontend) int {
	return cmp.Or(f.Addr.Compare(o.Addr), cmp.Compare(f.Protocol, o.Protocol), cmp.Compare(f.Port, o.Port))
}

// compareBackends orders by address and port, which identify a backend within its service.
func compareBackends(a, b Backend) int {
	return cmp.Or(a.Addr.Compare(b.Addr), cmp.Compare(a.Port, b.Port))
}
