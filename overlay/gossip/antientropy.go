package gossip

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"shoal/overlay/endpoint"
)

// roundsMax bounds the requests of one synchronisation with one member.
const roundsMax = 64

// pushBytes is the size at which a push takes no further owners.
const pushBytes = answerBytes

// syncLoop compares digests with a random member at each SyncInterval. That rarely needs a stream, because the
// responses to probes contain the sum of the digest.
func (g *Gossip) syncLoop() {
	for round := 1; g.wait(jitter(g.pace.SyncInterval)); round++ {
		if id := g.agreeingMember(); id != "" && g.hasCompared() && round%idleSlowdown != 0 {
			g.stats.notePull(id, nil)
		} else {
			g.syncOnce()
		}
	}
}

func (g *Gossip) syncOnce() {
	members := slices.Collect(maps.Keys(g.others()))
	for _, id := range pick(members, 1) {
		_ = g.syncWith(g.ctx, id) // a failure is in Stats; the next round asks another
	}
}

// fewOwners is the number of owners that closeGaps asks directly. For the rest it asks a random member, which has
// their records soon enough.
const fewOwners = 4

// closeGaps pulls the missing writes of the owners: for the first fewOwners that are live members from themselves, or
// early on from their relays; for the rest from a random neighbor.
func (g *Gossip) closeGaps(owners []string, early func(owner string) bool) {
	members := g.others()
	if len(owners) == 0 || len(members) == 0 {
		return
	}
	var rest []string
	hinted := map[string]endpoint.Position{}
	for i, owner := range owners {
		hinted[owner] = g.table.HintedPosition(owner)
		_, live := members[owner]
		source := owner
		if early(owner) {
			source = g.sourceOf(owner)
		}
		if !live || i >= fewOwners || g.pull(g.ctx, source, []string{owner}) != nil {
			rest = append(rest, owner)
		} else if source == owner {
			g.table.DropHints(owner, hinted[owner])
		}
	}
	if len(rest) == 0 {
		return
	}
	for _, id := range pick(g.neighbors(), 1) {
		err := g.pull(g.ctx, id, rest)
		g.stats.notePull(id, err)
		for _, owner := range rest {
			if _, live := members[owner]; err == nil && !live { // every member has all that a dead owner ever wrote
				g.table.DropHints(owner, hinted[owner])
			}
		}
	}
}

// syncWith makes this node's and a member's table equal. If they are equal already, that costs one small request.
func (g *Gossip) syncWith(ctx context.Context, id string) error {
	sum := binary.BigEndian.AppendUint64(nil, g.table.Digest().Sum())
	kind, _, err := g.call(ctx, id, kindSum, sum)
	if err == nil && kind == kindDiffers {
		err = g.pull(ctx, id, nil)
	}
	g.stats.notePull(id, err)
	if err == nil {
		g.comparedOnce.Do(func() { close(g.compared) })
	}
	return err
}

// Compared returns a channel that is closed after the first full comparison with another member's table. Until then
// the table may lack any number of records, although recent events have arrived.
func (g *Gossip) Compared() <-chan struct{} { return g.compared }

// pull exchanges missing records with a member, in both directions, about the given owners or, if none is given,
// about all.
func (g *Gossip) pull(ctx context.Context, id string, owners []string) error {
	for range roundsMax {
		req := digestRequest{Whole: len(owners) == 0}
		if req.Whole {
			req.Digest = g.table.Digest()
		} else {
			req.Digest = g.table.DigestOf(owners...)
		}
		kind, body, err := g.call(ctx, id, kindDigest, req.encode())
		if err == nil && kind != kindSets {
			err = fmt.Errorf("%w: unexpected frame type %d in the reply to a pull", errFrame, kind)
		}
		if err != nil {
			return err
		}
		a, err := decodeSetsAnswer(body)
		if err != nil {
			return fmt.Errorf("pull endpoint records from node %s: %w", id, err)
		}
		g.stats.pulls.Add(1)
		g.mergeSets(id, a.Sets)
		if err := g.push(ctx, id, a.PullRequests); err != nil {
			return err
		}
		if !a.More {
			return nil
		}
	}
	return fmt.Errorf("synchronize with node %s: not finished after %d rounds", id, roundsMax)
}

// mergeSets merges another node's sets. Nodes of the previous version have no signed states. If such a node has newer
// writes of an owner that signs, mergeSets hints at them, so that gapLoop asks the owner.
func (g *Gossip) mergeSets(from string, sets []endpoint.Set) {
	sets = admitted(g.admission, sets, func(s endpoint.Set) string { return s.Owner })
	news, refused := g.table.MergeSets(sets)
	if !g.table.Signs(from) {
		refused = slices.DeleteFunc(refused, func(r endpoint.Rejected) bool {
			at := slices.IndexFunc(sets, func(s endpoint.Set) bool { return s.Owner == r.Owner })
			unsigned := errors.Is(r.Err, endpoint.ErrUnsigned)
			if unsigned && at >= 0 {
				g.hint(r.Owner, endpoint.Position{Epoch: sets[at].Epoch, Seq: sets[at].Done})
			}
			return unsigned
		})
	}
	g.stats.noteRefused(from, refused)
	g.merged(news)
}

// push sends a member the sets that it asked for.
func (g *Gossip) push(ctx context.Context, id string, pulls []endpoint.PullRequest) error {
	for len(pulls) > 0 {
		sets, more := g.table.SetsFor(pulls, pushBytes)
		if len(sets) == 0 {
			return nil
		}
		kind, _, err := g.call(ctx, id, kindPush, setsAnswer{Sets: sets}.encode())
		if err != nil {
			return err
		}
		if kind != kindMerged {
			return fmt.Errorf("%w: unexpected frame type %d in the reply to a push", errFrame, kind)
		}
		if !more {
			return nil
		}
		last := sets[len(sets)-1].Owner
		i := slices.IndexFunc(pulls, func(w endpoint.PullRequest) bool { return w.Owner == last })
		pulls = pulls[i+1:]
	}
	return nil
}

var errNotAlive = errors.New("the node is not a live gossip member")

func (g *Gossip) call(ctx context.Context, id string, kind byte, body []byte) (byte, []byte, error) {
	addr, err := g.liveAddr(id)
	if err != nil {
		return 0, nil, fmt.Errorf("query node %s: %w", id, err)
	}
	ctx, cancel := context.WithTimeout(ctx, g.net.streamTimeoutTo(addr))
	defer cancel()
	return g.peers.call(ctx, id, addr, kind, body, func() {})
}

// Dial opens a connection to a live member for one of the protocols in Config.Handlers. It verifies that the other side
// is that node.
func (g *Gossip) Dial(ctx context.Context, id, protocol string) (net.Conn, error) {
	addr, err := g.liveAddr(id)
	if err != nil {
		return nil, fmt.Errorf("connect to node %s: %w", id, err)
	}
	ctx, cancel := context.WithTimeout(ctx, g.net.streamTimeoutTo(addr))
	defer cancel()
	return g.net.dial(ctx, protocol, id, addr)
}

// liveAddr returns the address of a live member that is not refused.
func (g *Gossip) liveAddr(id string) (string, error) {
	if err := g.admission.refusal(id); err != nil {
		return "", err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	addr, ok := g.alive[id]
	if !ok {
		return "", errNotAlive
	}
	return addr, nil
}

func (g *Gossip) after(d time.Duration) <-chan time.Time { return time.After(d) }

// jitter returns 0.75 to 1.25 times d, so that nodes do not act at the same moment.
func jitter(d time.Duration) time.Duration {
	return time.Duration(float64(d) * (0.75 + rand.Float64()/2))
}
