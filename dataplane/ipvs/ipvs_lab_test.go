//go:build lab

package ipvs_test

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"testing"

	"shoal/dataplane/ipvs"
	"shoal/dataplane/lb"
	"shoal/dataplane/lb/lbtest"
	"shoal/dataplane/netfilter/netfiltertest"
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

// command runs programs in a namespace, one after the other.
func command(lines ...[]string) func(*testing.T, string) {
	return func(t *testing.T, ns string) {
		t.Helper()
		for _, args := range lines {
			err := netns.Do(ns, func() error {
				if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
					return fmt.Errorf("%q: %w: %s", args, err, out)
				}
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestLabSuite(t *testing.T) {
	need.Feature(t, "ipvs", ipvs.Probe(context.Background()))
	lbtest.Suite(t, func(*testing.T) lb.Driver { return ipvs.New() }, lbtest.Caps{
		Packets:    true,
		SCTP:       func(t *testing.T) { need.Feature(t, "sctp", lbtest.SCTP()) },
		Algorithms: []lb.Algorithm{lb.WeightedRoundRobin, lb.LeastConn, lb.WeightedLeastConn, lb.SourceHash, lb.Maglev},
		Slow:       slow(),
		Damage: map[string]func(*testing.T, string){
			"services cleared": command([]string{"ipvsadm", "-C"}),
			"table deleted":    command([]string{"nft", "delete", "table", "inet", ipvs.Table}),
			"rules flushed":    command([]string{"nft", "flush", "table", "inet", ipvs.Table}),
			"marks flushed": command([]string{"nft", "flush", "map", "inet", ipvs.Table, "mark4"},
				[]string{"nft", "flush", "map", "inet", ipvs.Table, "mark6"}),
			"a stray service": command([]string{"ipvsadm", "-A", "-f", "77", "-s", "rr"}),
		},
	})
}

// TestLabOtherVersion checks that a rule which another version writes differently is replaced.
func TestLabOtherVersion(t *testing.T) {
	need.Feature(t, "ipvs", ipvs.Probe(context.Background()))
	err := netns.WithTemporary(func(ns string) error {
		command([]string{"ip", "link", "set", "lo", "up"})(t, ns) // IPVS accepts no server before there is a route
		desired := lb.Desired{
			Namespace:      ns,
			MasqueradeFrom: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")},
			Services: []*lb.Service{
				{
					Frontend: lb.Frontend{Addr: netip.MustParseAddr("10.9.1.2")},
					Backends: []lb.Backend{{Addr: netip.MustParseAddr("10.9.1.11")}},
				}},
		}
		d := ipvs.New()
		apply := func() (int, error) { return d.Apply(context.Background(), desired) }
		if _, err := apply(); err != nil {
			return err
		}
		if n := netfiltertest.EachRule(t, ns, ipvs.Table, apply); n < 4 {
			t.Errorf("the table has %d rules only", n)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
