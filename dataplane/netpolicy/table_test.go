//go:build linux

package netpolicy

import (
	"slices"
	"testing"

	"shoal/dataplane/netfilter"
)

func TestInboundChangeRewritesOnlyItsOwnChain(t *testing.T) {
	table := func(f Filter) netfilter.Table {
		f.Interface = "eth0"
		return inboundTable(Task{Inbound: []Filter{f, {Interface: "eth1"}}})
	}
	for want, filter := range map[string]Filter{
		"from_eth0": {Rules: []Rule{{Entry: "web", Kind: Listed, Peer: "web"}}},
		"deny_eth0": {Watch: true},
	} {
		after := table(filter)
		differs := netfilter.Compare(table(Filter{}), after)
		var rewritten []string
		for _, c := range after.Chains {
			if differs.Refills(c.Name) {
				rewritten = append(rewritten, c.Name)
			}
		}
		if !slices.Equal(rewritten, []string{want}) {
			t.Errorf("%+v rewrites the chains %q, want only %s", filter, rewritten, want)
		}
	}
}
