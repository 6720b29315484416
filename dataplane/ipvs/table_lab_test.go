//go:build lab

package ipvs

import (
	"net/netip"
	"slices"
	"testing"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// TestLabTable writes the table that marks packets for IPVS, which needs no IPVS, and reads it back.
func TestLabTable(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(t.Context()))
	front := func(a string, port uint16, p lb.Protocol) lb.Frontend {
		return lb.Frontend{Addr: netip.MustParseAddr(a), Port: port, Protocol: p}
	}
	some, more := newFrontends(), newFrontends()
	for _, f := range []frontends{some, more} {
		f.marks[netip.MustParseAddr("10.0.0.2")] = 7
		f.ports[front("10.0.0.3", 80, lb.TCP)] = false
	}
	more.marks[netip.MustParseAddr("fd00::2")] = 8
	more.ports[front("fd00::3", 53, lb.UDP)] = true
	more.idle[netip.MustParseAddr("fd00::2")] = true
	from := []netip.Prefix{netip.MustParsePrefix("10.9.0.0/16"), netip.MustParsePrefix("fd09::/64")}
	err := netns.WithTemporary(func(path string) error {
		c, err := netfilter.Open(path)
		if err != nil {
			return err
		}
		defer c.Close()
		k := &kernel{namespace: path, nf: c}
		for i, step := range []struct {
			frontends
			from []netip.Prefix
		}{{newFrontends(), nil}, {some, nil}, {more, nil}, {more, from}, {some, from}, {newFrontends(), from},
			{newFrontends(), nil}} {
			if err := k.writeTable(t.Context(), step.frontends, step.from); err != nil {
				return err
			}
			have, masqueraded, exists, sound, err := k.readTable(t.Context())
			wanted := len(step.marks)+len(step.from) > 0
			if err != nil || exists != wanted || sound != wanted || !have.equal(step.frontends) ||
				!slices.Equal(masqueraded, step.from) {
				t.Errorf("step %d: read back %+v, %v (%t, %t): %v", i, have, masqueraded, exists, sound, err)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
