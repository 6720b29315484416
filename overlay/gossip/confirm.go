package gossip

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"shoal/internal/fanout"
	"shoal/overlay/endpoint"
)

// confirmsMax bounds the concurrent requests of one Confirm.
const confirmsMax = 32

var errNotApplied = errors.New("not yet applied")

// Confirm waits until every live member and the own node have applied the write that made r, or a later one of its
// owner, to their kernels (see SetApplied). Only r's networks count, or all networks if r is a tombstone. Confirm
// stops waiting for members that fail or leave, and waits for new members too. If ctx ends first, missing holds the
// sorted ids of the nodes that have not confirmed, and err wraps ctx's error.
func (g *Gossip) Confirm(ctx context.Context, r endpoint.Record) (missing []string, err error) {
	confirmed := map[string]bool{}
	if all := g.unconfirmed(confirmed); len(all) > directMax { // what relays leave open is asked directly
		for _, id := range g.askRelays(ctx, all, r) {
			confirmed[id] = true
		}
	}
	for {
		missing = g.unconfirmed(confirmed)
		if len(missing) == 0 {
			return nil, nil
		}
		for _, id := range g.askApplied(ctx, missing, r) {
			confirmed[id] = true
		}
		missing = g.unconfirmed(confirmed)
		if len(missing) == 0 {
			return nil, nil
		}
		select {
		case <-ctx.Done():
			return missing, fmt.Errorf("confirm record %s of node %s on %d nodes: %w", r.Key, r.Owner, len(missing),
				context.Cause(ctx))
		case <-g.ctx.Done():
			return missing, fmt.Errorf("confirm record %s of node %s: gossip is shut down", r.Key, r.Owner)
		case <-g.after(jitter(g.pace.GossipInterval)):
		}
	}
}

func (g *Gossip) unconfirmed(confirmed map[string]bool) []string {
	ids := append(slices.Collect(maps.Keys(g.others())), g.cfg.NodeID)
	ids = slices.DeleteFunc(ids, func(id string) bool { return confirmed[id] })
	slices.Sort(ids)
	return ids
}

// askApplied asks the nodes concurrently and returns those that have applied r.
func (g *Gossip) askApplied(ctx context.Context, ids []string, r endpoint.Record) (done []string) {
	responses, _ := fanout.Query(ctx, ids, fanout.Limits{Concurrent: confirmsMax}, // Confirm repeats failed requests
		func(ctx context.Context, id string) (struct{}, error) { return struct{}{}, g.askAppliedOne(ctx, id, r) })
	for _, response := range responses {
		done = append(done, response.Node)
	}
	return done
}

// askAppliedOne waits up to half a StreamTimeout for one node to apply r.
func (g *Gossip) askAppliedOne(ctx context.Context, id string, r endpoint.Record) error {
	ctx, cancel := context.WithTimeout(ctx, g.net.streamTimeout()/2)
	defer cancel()
	networks := networksOf(r)
	if id == g.cfg.NodeID {
		if !g.waitApplied(ctx, r.Owner, r.At(), networks).covers(r.At(), networks) {
			return errNotApplied
		}
		return nil
	}
	return g.watch(appliedKey{id, r.Owner}).
		wait(ctx, r.At(), networks, func(ctx context.Context, at endpoint.Position) (appliedPosition, error) {
			return g.askReached(ctx, id, r.Owner, at)
		})
}

// askReached asks a node how far it has applied an owner's writes. The node answers when it has applied the write at
// the given position, except on lagging networks, or after a quarter of a StreamTimeout.
func (g *Gossip) askReached(ctx context.Context, id, owner string, at endpoint.Position) (appliedPosition, error) {
	return g.requestApplied(ctx, id, kindApplied, owner, at)
}

func (g *Gossip) requestApplied(ctx context.Context, id string, kind byte, about string, at endpoint.Position) (
	appliedPosition, error) {
	req := appliedRequest{Owner: about, At: at, Wait: g.pace.StreamTimeout / 4}
	kind, body, err := g.call(ctx, id, kind, req.encode())
	if err != nil {
		return appliedPosition{}, err
	}
	got, err := decodeAppliedPosition(body)
	if err != nil || kind != kindReached {
		return appliedPosition{}, errors.Join(errFrame, err)
	}
	return got, nil
}
