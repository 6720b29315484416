package gossip

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"maps"
	"math/bits"
	"slices"
	"strings"

	"shoal/internal/fanout"
	"shoal/overlay/endpoint"
)

// In a large cluster no node speaks with all others. The members fall into about √n groups by their ids, and in each
// group one member is the relay of an owner: the owner asks its relays, these ask their groups, and a member that lacks
// the owner's records asks its relay. Each owner has other relays, so every node keeps streams to about 2√n others.

const (
	// directMax is the largest number of members that speak with each other directly.
	directMax = 32
	// groupMax bounds the members that a relay is asked about. Groups of the largest cluster have half as many.
	groupMax = 256
	// relayTag marks the members that know kindRelay.
	relayTag = "relay"
)

func hashOf(text string) uint64 {
	h := fnv.New64a()
	_, _ = io.WriteString(h, text) // a hash takes everything
	return h.Sum64() * 0x9e3779b97f4a7c15
}

// groupOf returns the group of a member in a cluster of so many. Their number is a power of two, so that they stay the
// same while the cluster grows a little.
func groupOf(id string, members int) uint64 { return hashOf(id) >> (64 - bits.Len(uint(members))/2) }

// relayAmong returns the owner's relay among the members of one group, "" if none can be. The caller holds mu.
func (g *Gossip) relayAmong(group []string, owner string) (relay string) {
	var best uint64
	for _, id := range group {
		if rank := hashOf(id + owner); id != owner && (g.relays[id] || id == g.cfg.NodeID) && rank >= best {
			relay, best = id, rank
		}
	}
	return relay
}

// sourceOf returns whom this node asks for an owner's records: its relay, or the owner.
func (g *Gossip) sourceOf(owner string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.group) == 0 {
		return owner
	}
	if relay := g.relayAmong(g.group, owner); relay != g.cfg.NodeID {
		return relay
	}
	return owner
}

// neighbors returns the live members that this node speaks with anyway: its group, or in a small cluster all.
func (g *Gossip) neighbors() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.group) < 2 {
		return slices.Collect(maps.Keys(g.alive))
	}
	return slices.Clone(g.group[:len(g.group)-1])
}

// ownGroup returns the live members of this node's group, with itself last, and nil in a small cluster.
func ownGroup(self string, alive map[string]string) (group []string) {
	members := len(alive) + 1
	if members <= directMax {
		return nil
	}
	own := groupOf(self, members)
	for id := range alive {
		if groupOf(id, members) == own {
			group = append(group, id)
		}
	}
	return append(group, self)
}

// askRelays asks the relays whether their groups have applied r, and returns the members of those that have. ids are
// those of all members, sorted.
func (g *Gossip) askRelays(ctx context.Context, ids []string, r endpoint.Record) (done []string) {
	groups := map[uint64][]string{}
	for _, id := range ids {
		if id != g.cfg.NodeID {
			groups[groupOf(id, len(ids))] = append(groups[groupOf(id, len(ids))], id)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, g.net.streamTimeout()/2)
	defer cancel()
	answers := make(chan []string, len(groups))
	for _, group := range groups {
		go func() {
			ask := func(ctx context.Context, at endpoint.Position) (appliedPosition, error) {
				return g.askGroup(ctx, group, r.Owner, at)
			}
			if g.watch(appliedKey{strings.Join(group, " "), r.Owner}).wait(ctx, r.At(), networksOf(r), ask) != nil {
				group = nil
			}
			answers <- group
		}()
	}
	for range groups {
		done = append(done, <-answers...)
	}
	return done
}

// askGroup is askReached for the member of a group that is furthest behind.
func (g *Gossip) askGroup(ctx context.Context, group []string, owner string, at endpoint.Position) (
	appliedPosition, error) {
	g.mu.Lock()
	relay := g.relayAmong(group, owner)
	g.mu.Unlock()
	if relay == "" || owner != g.cfg.NodeID || len(group) > groupMax {
		return appliedPosition{}, errNotApplied
	}
	// A relay answers only about the node that asks, so the place of the owner is free for the members.
	return g.requestApplied(ctx, relay, kindRelay, strings.Join(group, " "), at)
}

// answerRelay answers how far all members of a group have applied the peer's writes. This node applies them first,
// because the others may ask it for them. The answer is empty if a member does not answer.
func (g *Gossip) answerRelay(w io.Writer, peer string, body []byte) error {
	req, err := decodeAppliedRequest(body)
	group := strings.Fields(req.Owner)
	if err != nil || len(group) > groupMax {
		return fmt.Errorf("decode a relay request: %w", errors.Join(errFrame, err))
	}
	req.Owner = peer
	own := g.awaitAsked(req, true)
	group = slices.DeleteFunc(group, func(id string) bool { return id == g.cfg.NodeID })
	responses, failures := fanout.Query(g.ctx, group, fanout.Limits{Timeout: g.net.streamTimeout() / 2},
		func(ctx context.Context, id string) (appliedPosition, error) {
			return g.askReached(ctx, id, peer, req.At)
		})
	if len(failures) > 0 {
		return writeFrame(w, kindReached, nil)
	}
	reached := []appliedPosition{own}
	for _, r := range responses {
		reached = append(reached, r.Value)
	}
	return writeFrame(w, kindReached, lowest(reached).encode())
}

// lowest returns the position that all have reached.
func lowest(all []appliedPosition) appliedPosition {
	low := appliedPosition{at: all[0].at, laggingNetworks: map[string]endpoint.Position{}}
	for _, p := range all {
		if p.at.Before(low.at) {
			low.at = p.at
		}
		for network, at := range p.laggingNetworks {
			if before, lags := low.laggingNetworks[network]; !lags || at.Before(before) {
				low.laggingNetworks[network] = at
			}
		}
	}
	return low
}
