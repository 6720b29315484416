package gossip

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/overlay/endpoint"
)

// TestGroups: in clusters of any size an owner has about as many relays as a group has members, and a node can keep
// streams to both.
func TestGroups(t *testing.T) {
	for _, members := range []int{directMax + 1, 100, 1000, 16382} {
		sizes, largest := map[uint64]int{}, 0
		for i := range members {
			group := groupOf(fmt.Sprint("node", i), members)
			sizes[group]++
			largest = max(largest, sizes[group])
		}
		if both := len(sizes) + largest; both*both > 9*members || both > idleMax+idleMax/4 || largest > groupMax {
			t.Errorf("%d members: %d groups of up to %d", members, len(sizes), largest)
		}
	}
}

// TestConfirmByRelays: in a large cluster the owner asks few members, and still learns which one is behind.
func TestConfirmByRelays(t *testing.T) {
	c := newCluster(t, 0)
	for i := range directMax + 4 {
		cfg := c.config(fmt.Sprint("node", i), netip.AddrFrom4([4]byte{127, 0, 77, byte(i + 1)}), 1, 0)
		cfg.Profile.ProbeInterval, cfg.Profile.ProbeTimeout = time.Minute, time.Second // nobody fails on a busy machine
		cfg.Profile.SyncInterval = 3 * time.Second
		// An owner asks the members directly when a relay exceeds this timeout. Only node 0 may do that.
		if i > 0 {
			cfg.Profile.StreamTimeout = 2 * time.Minute
		}
		c.start(cfg)
	}
	eventually(t, time.Minute, "all know each other", func() bool {
		return !slices.ContainsFunc(c.nodes, func(n *node) bool { return len(n.others()) < len(c.nodes)-1 })
	})
	owner, late := c.nodes[1], c.nodes[2]
	r := owner.write("t", "web")
	eventually(t, time.Minute, "all have the record", func() bool { return agree(c.nodes) })
	for _, n := range c.nodes {
		n.apply(t, r)
	}
	if missing, err := owner.Confirm(t.Context(), r); err != nil {
		t.Fatal(missing, err)
	}
	if asked := len(owner.reached); asked > len(c.nodes)/2 {
		t.Errorf("the owner has asked %d of %d members", asked, len(c.nodes))
	}

	owner = c.nodes[0]
	r = owner.write("u", "web")
	eventually(t, time.Minute, "all have the next record", func() bool { return agree(c.nodes) })
	for _, n := range c.nodes {
		if n != late {
			n.apply(t, r)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	result := make(chan []string, 1)
	go func() {
		missing, _ := owner.Confirm(ctx, r)
		result <- missing
	}()
	eventually(t, time.Minute, "the owner has a reply for every other member", func() bool {
		return len(confirmedMembers(owner.Gossip, r)) >= len(c.nodes)-2
	})
	cancel()
	if missing := <-result; !slices.Equal(missing, []string{late.cfg.NodeID}) {
		t.Errorf("missing are %v", missing)
	}
}

// confirmedMembers returns the members that g knows to have applied r, from their own replies or from relays.
func confirmedMembers(g *Gossip, r endpoint.Record) map[string]bool {
	g.mu.Lock()
	replies := maps.Clone(g.reached)
	g.mu.Unlock()
	members := map[string]bool{}
	for key, reply := range replies {
		reply.mu.Lock()
		if key.owner == r.Owner && reply.got.covers(r.At(), networksOf(r)) {
			for _, id := range strings.Fields(key.node) {
				members[id] = true
			}
		}
		reply.mu.Unlock()
	}
	return members
}

// TestFewGoToANewcomer: of a thousand members few join an address that has just turned up, and all one that stays
// missing.
func TestFewGoToANewcomer(t *testing.T) {
	g := &Gossip{pace: DefaultProfile(), alive: map[string]string{}, group: []string{"self"}}
	for i := range 1000 {
		g.alive[fmt.Sprint(i)] = ""
	}
	for missedFor, want := range map[time.Duration][2]int{0: {0, 15}, time.Minute: {1000, 1000}} {
		went := 0
		for range 1000 {
			g.missedSince = map[string]time.Time{"new": time.Now().Add(-missedFor)}
			went += len(g.inTurn(map[string]bool{"new": true}))
		}
		if went < want[0] || went > want[1] {
			t.Errorf("missing for %s: %d members go there", missedFor, went)
		}
	}
}
