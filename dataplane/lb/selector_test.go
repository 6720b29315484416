package lb_test

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"testing"

	"shoal/dataplane/lb"
	"shoal/dataplane/lb/lbfake"
)

// either returns a Selector and its two drivers. The first cannot count connections, the second owns its flows.
func either() (e *lb.Selector, first, second *lbfake.Driver) {
	first, second = lbfake.New(), lbfake.New()
	first.Unsupported = []lb.Algorithm{lb.LeastConn, lb.WeightedLeastConn}
	second.Has.OwnsFlows = true
	return lb.NewSelector(first, second), first, second
}

func asks(algorithms ...lb.Algorithm) lb.Desired {
	d := lb.Desired{Namespace: "/ns"}
	for i, a := range algorithms {
		front := lb.Frontend{Addr: netip.AddrFrom4([4]byte{10, 0, 1, byte(i + 2)})}
		d.Services = append(d.Services,
			&lb.Service{Frontend: front, Algorithm: a, Backends: []lb.Backend{{Addr: netip.MustParseAddr("10.0.1.9")}}})
	}
	return d
}

func has(t *testing.T, d lb.Driver) int {
	t.Helper()
	have, err := d.Read(t.Context(), "/ns")
	if err != nil {
		t.Fatal(err)
	}
	return len(have.Services)
}

// TestEither applies a series of desired states to one namespace and checks how many services each driver has after
// each.
func TestEither(t *testing.T) {
	type state struct{ first, second int }
	for _, tt := range []struct {
		name   string
		before []lb.Algorithm // what an earlier process left in the second driver
		states [][]lb.Algorithm
		want   []state
	}{
		{"ordinary", nil, [][]lb.Algorithm{{lb.RoundRobin}, {lb.RoundRobin, lb.Maglev}}, []state{{1, 0}, {2, 0}}},
		{"one service counts connections", nil, [][]lb.Algorithm{{lb.RoundRobin, lb.LeastConn}}, []state{{0, 2}}},
		{"it comes later, and goes", nil,
			[][]lb.Algorithm{{lb.RoundRobin}, {lb.RoundRobin, lb.LeastConn}, {lb.RoundRobin}, nil, {lb.RoundRobin}},
			[]state{{1, 0}, {0, 2}, {0, 1}, {0, 0}, {1, 0}}},
		{"from an earlier process", []lb.Algorithm{lb.RoundRobin},
			[][]lb.Algorithm{{lb.RoundRobin, lb.RoundRobin}, nil, {lb.RoundRobin}}, []state{{0, 2}, {0, 0}, {1, 0}}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			e, first, second := either()
			if tt.before != nil {
				if _, err := second.Apply(t.Context(), asks(tt.before...)); err != nil {
					t.Fatal(err)
				}
			}
			for i, desired := range tt.states {
				if _, err := e.Apply(t.Context(), asks(desired...)); err != nil {
					t.Fatal(err)
				}
				if got := (state{has(t, first), has(t, second)}); got != tt.want[i] {
					t.Errorf("after state %d the drivers have %+v, want %+v", i, got, tt.want[i])
				}
				if n := has(t, e); n != len(desired) {
					t.Errorf("after state %d it shows %d services of %d", i, n, len(desired))
				}
				if changed, err := e.Apply(t.Context(), asks(desired...)); changed != 0 || err != nil {
					t.Errorf("state %d again changes %d (%v)", i, changed, err)
				}
			}
		})
	}
}

// heard records whether the last Apply was to leave flows alone.
type heard struct {
	lb.Driver
	handsOver bool
}

func (h *heard) Apply(ctx context.Context, d lb.Desired, options ...lb.Option) (int, error) {
	h.handsOver = slices.Contains(options, lb.KeepFlows)
	return h.Driver.Apply(ctx, d, options...)
}

// TestEitherCutsNobody checks that a driver leaves flows alone if, and only if, it hands a namespace over.
func TestEitherCutsNobody(t *testing.T) {
	_, fake, second := either()
	first := &heard{Driver: fake}
	e := lb.NewSelector(first, second)
	for _, step := range []struct {
		desired lb.Desired
		over    bool
	}{{asks(lb.RoundRobin, lb.RoundRobin), false}, {asks(lb.RoundRobin), false}, {asks(lb.LeastConn), true}} {
		if _, err := e.Apply(t.Context(), step.desired); err != nil || first.handsOver != step.over {
			t.Errorf("%v hands over: %t (%v)", step.desired.Services, first.handsOver, err)
		}
	}
}

// TestEitherRefuses checks that algorithms which neither driver supports are refused, that a driver which fails to
// remove its services is asked again, and that a driver which fails to take over does not count as the balancer.
func TestEitherRefuses(t *testing.T) {
	e, first, second := either()
	second.Unsupported = []lb.Algorithm{lb.LeastConn}
	if e.Supports(lb.LeastConn) == nil || e.Supports(lb.WeightedLeastConn) != nil || e.Supports(lb.RoundRobin) != nil {
		t.Error("it supports what one of the two does")
	}
	apply := func(a lb.Algorithm) error { _, err := e.Apply(t.Context(), asks(a)); return err }
	if apply(lb.LeastConn) == nil {
		t.Error("balanced by what neither can do")
	}
	if err := apply(lb.RoundRobin); err != nil {
		t.Fatal(err)
	}
	refuse := func(lb.Op) error { return lbfake.ErrRefused }
	second.Refuse = refuse
	if err := apply(lb.WeightedLeastConn); !errors.Is(err, lbfake.ErrRefused) || has(t, e) != 1 || has(t, first) != 1 {
		t.Errorf("the second does not take over: %v, and %d services are shown", err, has(t, e))
	}
	if err := apply(lb.RoundRobin); err != nil || has(t, first) != 1 || has(t, second) != 0 {
		t.Errorf("back to what was: %v", err)
	}
	second.Refuse, first.Refuse = nil, refuse
	if err := apply(lb.WeightedLeastConn); !errors.Is(err, lbfake.ErrRefused) || has(t, second) != 1 {
		t.Errorf("the first does not let go: %v, the second has %d", err, has(t, second))
	}
	first.Refuse = nil
	if err := apply(lb.WeightedLeastConn); err != nil || has(t, first) != 0 {
		t.Errorf("the first has %d services (%v)", has(t, first), err)
	}
}

// TestSelectorOfThree checks that each namespace gets the first driver that supports all of its algorithms, although no
// driver supports everything, and that DriverFor finds the one that lacks the fewest.
func TestSelectorOfThree(t *testing.T) {
	var drivers []lb.Driver
	for _, lacking := range [][]lb.Algorithm{{lb.SourceHash, lb.LeastConn, lb.Maglev}, {lb.LeastConn}, {lb.Maglev}} {
		d := lbfake.New()
		d.Unsupported, d.Has.OwnsFlows = lacking, true
		drivers = append(drivers, d)
	}
	e := lb.NewSelector(drivers...)
	for _, tt := range []struct {
		algorithms []lb.Algorithm
		driver     int
	}{
		{[]lb.Algorithm{lb.RoundRobin}, 0},
		{[]lb.Algorithm{lb.RoundRobin, lb.SourceHash}, 1},
		{[]lb.Algorithm{lb.RoundRobin, lb.LeastConn}, 2},
		{[]lb.Algorithm{lb.RoundRobin}, 2}, // kept
		{[]lb.Algorithm{lb.Maglev}, 1},     // not kept: it cannot
		{nil, 0},
	} {
		if _, err := e.Apply(t.Context(), asks(tt.algorithms...)); err != nil {
			t.Fatal(err)
		}
		if lb.DriverIn(e, "/ns") != drivers[tt.driver] {
			t.Errorf("%v: not balanced by driver %d", tt.algorithms, tt.driver)
		}
		for i, d := range drivers {
			if n := has(t, d); i != tt.driver && n > 0 || i == tt.driver && n != len(tt.algorithms) {
				t.Errorf("%v: driver %d has %d services", tt.algorithms, i, n)
			}
		}
	}
	if lb.DriverFor(e, asks(lb.LeastConn, lb.Maglev, lb.SourceHash)) != drivers[1] {
		t.Error("another driver lacks fewer algorithms")
	}
}

// TestSelectorTraits checks that a driver of sockets gets what it can see, also from a driver that owns no flows, and
// that a replaced driver gives its namespaces up and gets none.
func TestSelectorTraits(t *testing.T) {
	sockets, packets, former := lbfake.New(), lbfake.New(), lbfake.New()
	sockets.Has.SocketsOnly, former.Has.OwnsFlows = true, true
	sockets.Unsupported, packets.Unsupported = []lb.Algorithm{lb.LeastConn}, []lb.Algorithm{lb.LeastConn}
	forwards, own, sctp := asks(lb.RoundRobin), asks(lb.RoundRobin), asks(lb.RoundRobin, lb.RoundRobin)
	own.FromSockets, sctp.FromSockets = true, true
	sctp.Services[1].Protocol, sctp.Services[1].Port, sctp.Services[1].Backends[0].Port = lb.SCTP, 80, 80
	if _, err := former.Apply(t.Context(), own); err != nil {
		t.Fatal(err)
	}
	sel := lb.NewSelector(sockets, packets)
	sel.Replace(former)
	for i, step := range []struct {
		desired lb.Desired
		want    lb.Driver
	}{{own, sockets}, {forwards, packets}, {own, sockets}, {sctp, packets}, {own, sockets}} {
		if _, err := sel.Apply(t.Context(), step.desired); err != nil {
			t.Fatal(err)
		}
		all := has(t, sockets) + has(t, packets) + has(t, former)
		if n := len(step.desired.Services); lb.DriverIn(sel, "/ns") != step.want || has(t, step.want) != n || all != n {
			t.Errorf("step %d: the wrong driver balances, or more than one", i)
		}
	}
	if sel.Supports(lb.LeastConn) == nil {
		t.Error("an algorithm of the replaced driver is offered")
	}
}
