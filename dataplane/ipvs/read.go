package ipvs

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/moby/ipvs"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
)

// state is the present state of IPVS and of the table in a namespace.
type state struct {
	balance lb.Desired
	// fronts are the frontends in the table. exists and intact describe the table, too.
	fronts         frontends
	exists, intact bool
	// orphans are IPVS services that belong to no frontend.
	orphans []*ipvs.Service
}

// read returns the state of the namespace. The table tells which mark belongs to which frontend. If it is damaged,
// read assumes the marks that the desired state would get.
func (k *kernel) read(ctx context.Context, desired lb.Desired) (state, error) {
	st := state{balance: lb.Desired{Namespace: k.namespace}}
	var err error
	st.fronts, st.balance.MasqueradeFrom, st.exists, st.intact, err = k.readTable(ctx)
	if err != nil {
		return st, err
	}
	known := st.fronts
	if !st.intact {
		known = desiredFrontends(desired, st.fronts)
	}
	marked := map[markKey]netip.Addr{}
	for a, m := range known.marks {
		marked[markKey{a.Is6(), m}] = a
	}
	services, err := k.vs.GetServices()
	if err != nil {
		return st, fmt.Errorf("list ipvs services: %w", err)
	}
	for _, v := range services {
		if err := ctx.Err(); err != nil {
			return st, err
		}
		s, ok := serviceOf(v, marked)
		if !ok {
			st.orphans = append(st.orphans, v)
			continue
		}
		s.Name, s.Masquerade = known.names[s.Frontend], known.ports[s.Frontend]
		destinations, err := k.vs.GetDestinations(v)
		if err != nil {
			return st, fmt.Errorf("list the ipvs backends of %s: %w", s.Frontend, err)
		}
		for _, d := range destinations {
			s.Backends = append(s.Backends, fromDestination(d))
		}
		st.balance.Services = append(st.balance.Services, &s)
	}
	st.balance, err = st.balance.Normalize()
	return st, err
}

// markKey identifies an IPVS service that has a mark.
type markKey struct {
	six  bool
	mark uint32
}

// serviceOf returns an IPVS service without its backends, and false if it belongs to no frontend.
func serviceOf(v *ipvs.Service, marked map[markKey]netip.Addr) (lb.Service, bool) {
	s := lb.Service{Algorithm: lb.Algorithm(v.SchedName)}
	if v.Flags&flagPersistent != 0 {
		s.Sticky = time.Duration(v.Timeout) * time.Second
	}
	switch s.Algorithm {
	case lb.RoundRobin, lb.WeightedRoundRobin, lb.LeastConn, lb.WeightedLeastConn, lb.SourceHash, lb.Maglev:
	default:
		return s, false
	}
	if v.FWMark != 0 {
		a, ok := marked[markKey{v.AddressFamily == unix.AF_INET6, v.FWMark}]
		s.Frontend = lb.Frontend{Addr: a}
		return s, ok
	}
	a, ok := netip.AddrFromSlice(v.Address)
	s.Frontend = lb.Frontend{Addr: a.Unmap(), Port: v.Port, Protocol: lb.ProtocolOf(byte(v.Protocol))}
	return s, ok && s.Protocol != lb.Any && s.Port != 0
}
