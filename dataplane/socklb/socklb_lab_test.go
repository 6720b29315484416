//go:build lab

package socklb

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"shoal/dataplane/lb"
	"shoal/dataplane/lb/lbtest"
	"shoal/dataplane/nft"
	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// newDriver returns a driver that the test removes.
func newDriver(t testing.TB) *Driver {
	t.Helper()
	d := New(filepath.Join(t.TempDir(), "bpf"))
	t.Cleanup(func() {
		if err := d.Close(); err != nil {
			t.Error(err)
		}
		if err := Remove(d.dir); err != nil {
			t.Error(err)
		}
	})
	return d
}

// slow returns the factor by which an emulated machine needs more time.
func slow() int {
	if os.Getenv("SHOAL_VM") != "" {
		return 4
	}
	return 1
}

func TestLabSuite(t *testing.T) {
	need.Feature(t, "socket-hooks", Probe(t.Context()))
	var last *Driver
	damage := map[string]func(*testing.T, string){}
	for name, f := range damages {
		damage[name] = func(t *testing.T, ns string) { f(t, last, ns) }
	}
	withFallback := func(t *testing.T) lb.Driver {
		last = newDriver(t)
		return lb.NewSelector(last, nft.New())
	}
	lbtest.Suite(t, withFallback, lbtest.Caps{
		Packets:       true,
		FromSockets:   true,
		SCTP:          func(t *testing.T) { need.Feature(t, "sctp", lbtest.SCTP()) },
		StickyExpires: true,
		Algorithms:    []lb.Algorithm{lb.WeightedRoundRobin, lb.SourceHash, lb.Maglev},
		Slow:          slow(),
		Damage:        damage,
	})
}

// openTable opens the namespace's table until the end of the test.
func openTable(t *testing.T, d *Driver, ns string) *serviceTable {
	t.Helper()
	h, err := d.open()
	if err != nil {
		t.Fatal(err)
	}
	at, err := h.openTable(ns)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(at.close)
	return at
}

// damages are what others may do to a namespace that the driver balances.
var damages = map[string]func(t *testing.T, d *Driver, ns string){
	"table gone": func(t *testing.T, d *Driver, ns string) {
		at := openTable(t, d, ns)
		if err := at.hooks.objects.Tables.Delete(at.cookie); err != nil {
			t.Fatal(err)
		}
	},
	"one entry gone": func(t *testing.T, d *Driver, ns string) {
		at := openTable(t, d, ns)
		for k := range at.entries {
			if k.Kind == entryKindSlot {
				if err := at.bpfMap.Delete(k); err != nil {
					t.Fatal(err)
				}
				return
			}
		}
	},
	"strange entry": func(t *testing.T, d *Driver, ns string) {
		if err := openTable(t, d, ns).bpfMap.Put(bpfServiceKey{Id: 7}, bpfServiceEntry{}); err != nil {
			t.Fatal(err)
		}
	},
	"program detached": func(t *testing.T, d *Driver, _ string) {
		if err := os.Remove(filepath.Join(d.hooks.dir, "link_connect4")); err != nil {
			t.Fatal(err)
		}
	},
	"other packets' table deleted": func(t *testing.T, _ *Driver, ns string) {
		if err := netns.Do(ns, func() error { return deleteTable() }); err != nil {
			t.Fatal(err)
		}
	},
}

func deleteTable() error { return exec.Command("nft", "delete", "table", "inet", Table).Run() }

// asApplied reports whether the service table and the nftables table are unchanged since the last Apply.
func asApplied(d *Driver, desired lb.Desired) (bpf, nft bool) {
	a, known := d.states[desired.Namespace]
	return known && d.hooks.isAttached() && a.isUnmodified(), a.nft.isCurrent(desired)
}

// An unchanged namespace is not read in detail, but every external change is still detected.
func TestLabCacheDetectsDrift(t *testing.T) {
	ns, d := newNamespace(t)
	desired := lb.Desired{Namespace: ns, FromSockets: true, Services: many(ns, 3).Services}
	for name, damage := range damages {
		for range 2 { // the second time nothing has to be changed
			if _, err := d.Apply(t.Context(), desired); err != nil {
				t.Fatal(err)
			}
		}
		if bpf, nft := asApplied(d, desired); !bpf || !nft {
			t.Errorf("before %q: the namespace is not taken for what was applied", name)
		}
		damage(t, d, ns)
		if n, err := d.Apply(t.Context(), desired); n == 0 || err != nil {
			t.Errorf("%s: %d changes, %v", name, n, err)
		}
	}
}
