package netsync

import (
	"errors"
	"net/netip"
	"testing"

	"shoal/control/api"
)

type fakeFloating struct {
	assigned, applied []*api.Address
	meshErr           error
	calls             int
}

func (f *fakeFloating) Addresses() []*api.Address { return f.assigned }

func (f *fakeFloating) Apply(addresses []*api.Address, meshErr error) error {
	f.applied, f.meshErr, f.calls = addresses, meshErr, f.calls+1
	return nil
}

func (f *fakeFloating) assign(addr string) {
	ip := netip.MustParseAddr(addr)
	spec := api.AddressSpec{Name: addr, VRID: ip.As4()[3], Addrs: []netip.Addr{ip}}
	f.assigned = append(f.assigned, &api.Address{ID: addr, Spec: spec})
}

func TestElectionsWaitForTheFirewall(t *testing.T) {
	b, f := newBed(t), &fakeFloating{}
	b.cfg.Floating = f
	step := func(fails bool) {
		t.Helper()
		clear(b.kernel.refuse)
		if fails {
			b.kernel.refuse["translate ."] = errors.New("failed on purpose")
		}
		if err := b.step(t.Context()); (err != nil) != fails {
			t.Fatalf("the step returned %v", err)
		}
	}
	f.assign("192.0.2.80")
	delete(b.Syncer.applied.firewalls, "")
	b.Syncer.applied.floatingKnown = false
	step(true)
	if f.calls > 0 {
		t.Fatal("a new daemon changed the elections before it had a firewall")
	}
	step(false)
	f.assign("192.0.2.81")
	for i := range reportAfter + 1 {
		step(true)
		if len(f.applied) != 1 || (f.meshErr != nil) != (i == reportAfter) {
			t.Fatalf("failed step %d: %d elections, degraded by %v", i, len(f.applied), f.meshErr)
		}
	}
	step(false)
	step(false)
	if len(f.applied) != 2 || f.meshErr != nil {
		t.Errorf("after the recovery: %d elections, degraded by %v", len(f.applied), f.meshErr)
	}
	f.assigned = f.assigned[1:]
	step(true) // the release must not depend on the firewall change that follows it
	if len(f.applied) != 1 || f.applied[0] != f.assigned[0] {
		t.Errorf("after a removal: the elections are %v", f.applied)
	}
}
