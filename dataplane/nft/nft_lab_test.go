//go:build lab

package nft_test

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"shoal/dataplane/lb"
	"shoal/dataplane/lb/lbtest"
	"shoal/dataplane/nft"
	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// slow returns the factor by which an emulated machine needs more time.
func slow() int {
	if os.Getenv("SHOAL_VM") != "" {
		return 4
	}
	return 1
}

// nftCommand runs nft(8) in a namespace.
func nftCommand(t *testing.T, ns string, args ...string) {
	t.Helper()
	err := netns.Do(ns, func() error {
		if out, err := exec.Command("nft", args...).CombinedOutput(); err != nil {
			return fmt.Errorf("nft %q: %w: %s", args, err, out)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestLabSuite(t *testing.T) {
	need.Feature(t, "nft", nft.Probe(context.Background()))
	command := func(args ...string) func(*testing.T, string) {
		return func(t *testing.T, ns string) { nftCommand(t, ns, args...) }
	}
	lbtest.Suite(t, func(*testing.T) lb.Driver { return nft.New() }, lbtest.Caps{
		Packets:       true,
		SCTP:          func(t *testing.T) { need.Feature(t, "sctp", lbtest.SCTP()) },
		StickyExpires: true,
		Algorithms:    []lb.Algorithm{lb.WeightedRoundRobin, lb.SourceHash, lb.Maglev},
		Slow:          slow(),
		Damage: map[string]func(*testing.T, string){
			"table deleted":    command("delete", "table", "inet", nft.Table),
			"rules flushed":    command("flush", "table", "inet", nft.Table),
			"dispatch flushed": command("flush", "chain", "inet", nft.Table, "fronts"),
			"fronts flushed": command(
				"flush", "map", "inet", nft.Table, "any4; flush map inet", nft.Table, "any6"),
			"strange set added":   command("add", "set", "inet", nft.Table, "svc-strange", "{ type ipv4_addr; }"),
			"strange chain added": command("add", "chain", "inet", nft.Table, "svc-strange"),
		},
	})
}

// TestLabStickyHeals damages the map of servers, without which no client would reach one. A user must still be able
// to list the table.
func TestLabStickyHeals(t *testing.T) {
	need.Feature(t, "nft", nft.Probe(context.Background()))
	ns := "/run/netns/dataplane-sticky"
	if err := netns.Create(ns); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := netns.Delete(ns); err != nil {
			t.Error(err)
		}
	})
	desired := lb.Desired{
		Namespace: ns,
		Services: []*lb.Service{{Frontend: lb.Frontend{Addr: netip.MustParseAddr("10.9.1.2")}, Sticky: time.Minute,
			Backends: []lb.Backend{{Addr: netip.MustParseAddr("10.9.1.11")}}}},
	}
	d := nft.New()
	for i, damage := range [][]string{
		{"list", "table", "inet", nft.Table}, {"flush", "map", "inet", nft.Table, "svc-10.9.1.2-server"}} {
		if i == 0 {
			if _, err := d.Apply(context.Background(), desired); err != nil {
				t.Fatal(err)
			}
		}
		nftCommand(t, ns, damage...)
		if n, err := d.Apply(context.Background(), desired); err != nil || (n > 0) != (i > 0) {
			t.Errorf("after %q: %d objects changed, %v", damage, n, err)
		}
	}
}

// TestLabLongNames applies a task's name of which the kernel keeps only the beginning. A new process sees a difference
// once, and then knows the table.
func TestLabLongNames(t *testing.T) {
	need.Feature(t, "nft", nft.Probe(context.Background()))
	ns := "/run/netns/dataplane-long"
	if err := netns.Create(ns); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := netns.Delete(ns); err != nil {
			t.Error(err)
		}
	})
	desired := lb.Desired{
		Namespace: ns,
		Services: []*lb.Service{{Frontend: lb.Frontend{Addr: netip.MustParseAddr("10.9.1.2")},
			Backends: []lb.Backend{{Addr: netip.MustParseAddr("10.9.1.11"), Task: strings.Repeat("x", 200)}}}},
	}
	for range 2 {
		d := nft.New()
		if _, err := d.Apply(context.Background(), desired); err != nil {
			t.Fatal(err)
		}
		if n, err := d.Apply(context.Background(), desired); n != 0 || err != nil {
			t.Errorf("%d objects changed, %v", n, err)
		}
	}
}
