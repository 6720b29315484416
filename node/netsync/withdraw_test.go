package netsync

import (
	"net/netip"
	"reflect"
	"runtime"
	"slices"
	"testing"

	"shoal/dataplane/lb"
)

func TestReduce(t *testing.T) {
	front := lb.Frontend{Addr: netip.MustParseAddr("10.0.1.2")}
	backends := func(texts ...string) (out []lb.Backend) {
		for _, text := range texts {
			draining := text[0] == '-'
			if draining {
				text = text[1:]
			}
			out = append(out, lb.Backend{Addr: netip.MustParseAddr(text), Weight: 1, Draining: draining})
		}
		return out
	}
	const a, b, c = "10.0.1.3", "10.0.1.4", "10.0.1.5"
	for _, tt := range []struct {
		name               string
		now, desired, want []lb.Backend
		less               bool
	}{
		{"nothing changes", backends(a, b), backends(a, b), backends(a, b), false},
		{"one more", backends(a), backends(a, b), backends(a), false},
		{"one less", backends(a, b), backends(b), backends(b), true},
		{"one for another", backends(a, b), backends(b, c), backends(b), true},
		{"one drains", backends(a, b), backends("-"+a, b), backends("-"+a, b), true},
		{"one drains no more", backends("-"+a, b), backends(a, b), backends("-"+a, b), false},
		{"the last goes", backends(a), nil, nil, true},
		{"the last drains", backends(a), backends("-" + a), backends("-" + a), true},
		{"all are others", backends(a, b), backends(c), backends(a, b), false},
		{"only one that drains would stay", backends("-"+a, b), backends("-"+a, c), backends("-"+a, b), false},
	} {
		now := []*lb.Service{{Frontend: front, Backends: tt.now}}
		got, less := reduce(now, []*lb.Service{{Frontend: front, Backends: tt.desired}})
		if less != tt.less || !reflect.DeepEqual(got[0].Backends, tt.want) {
			t.Errorf("%s: %v, less %v", tt.name, got[0].Backends, less)
		}
	}
	if _, less := reduce([]*lb.Service{{Frontend: front, Backends: backends(a)}}, nil); less {
		t.Error("a service that ends is not reduced")
	}
}

// TestReduceCopiesNoList: when a backend only drains, the desired list is the result.
func TestReduceCopiesNoList(t *testing.T) {
	const services, runs = 10_000, 20
	var now []*lb.Service
	addr, backend := netip.MustParseAddr("10.1.0.0"), lb.Backend{Addr: netip.MustParseAddr("10.0.0.3")}
	for range services {
		addr = addr.Next()
		now = append(now, &lb.Service{Frontend: lb.Frontend{Addr: addr}, Backends: []lb.Backend{backend}})
	}
	desired := slices.Clone(now)
	backend.Draining = true
	desired[7] = &lb.Service{Frontend: now[7].Frontend, Backends: []lb.Backend{backend}}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range runs {
		if got, less := reduce(now, desired); !less || !lb.SameList(got, desired) {
			t.Fatalf("the result is not the desired list (less: %v)", less)
		}
	}
	runtime.ReadMemStats(&after)
	if got := (after.TotalAlloc - before.TotalAlloc) / runs; got > services {
		t.Errorf("reduce allocates %d bytes for %d services", got, services)
	}
}

// TestReduceReassignedFrontend covers a published port that passes to another service between two steps.
func TestReduceReassignedFrontend(t *testing.T) {
	front := lb.Frontend{Addr: netip.MustParseAddr("169.254.128.2"), Port: 8080, Protocol: lb.TCP}
	oldTask := lb.Backend{Addr: netip.MustParseAddr("10.0.0.3"), Port: 80}
	newTask := lb.Backend{Addr: netip.MustParseAddr("10.0.0.4"), Port: 80}
	draining := lb.Backend{Addr: newTask.Addr, Port: 80, Draining: true}
	removed := &lb.Service{Frontend: front, Name: "old", Backends: []lb.Backend{oldTask}}
	empty := &lb.Service{Frontend: front, Name: "new"}
	for _, tt := range []struct {
		name     string
		backends []lb.Backend // of the new service
		want     *lb.Service
	}{
		{"no task yet", nil, empty},
		{"only a draining task", []lb.Backend{draining}, empty},
		{"a ready task", []lb.Backend{newTask}, removed},
	} {
		desired := []*lb.Service{{Frontend: front, Name: "new", Backends: tt.backends}}
		if got, _ := reduce([]*lb.Service{removed}, desired); !reflect.DeepEqual(got[0], tt.want) {
			t.Errorf("%s: got service %s with backends %v, want service %s with backends %v",
				tt.name, got[0].Name, got[0].Backends, tt.want.Name, tt.want.Backends)
		}
	}
}
