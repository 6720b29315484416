package raftnode

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Raft assumes that a member never forgets an entry. But a manager that is promoted again, or joins again at its former
// address, starts with an empty log. A manager that was down in the meantime still counts it as a voter. Together they
// could elect a leader that overwrites committed entries. So a member that starts with an empty log takes no part in
// elections until it has the entries that were committed when a leader first contacted it. They include its removal.

// voteIndexKey is the key of voteGate's index in the stable store. Members from before protocol version 7 lack it.
var voteIndexKey = []byte("ShoalVoteIndex")

// errCatchingUp prevents a new member's own election. The first part of the log may list it as a voter.
var errCatchingUp = errors.New("this manager has not received the whole Raft log yet")

// voteGate records the index that a member's log must reach before the member may vote or be elected.
type voteGate struct {
	stable raft.StableStore
	index  atomic.Uint64
}

func (g *voteGate) load(stable raft.StableStore) error {
	index, err := stable.GetUint64(voteIndexKey)
	if err != nil {
		return fmt.Errorf("read the Raft index that is required for a vote: %w", err)
	}
	g.stable = stable
	g.index.Store(index)
	return nil
}

func (g *voteGate) require(index uint64) error {
	if index == g.index.Load() {
		return nil
	}
	if err := g.stable.SetUint64(voteIndexKey, index); err != nil {
		return fmt.Errorf("write the Raft index that is required for a vote: %w", err)
	}
	g.index.Store(index)
	return nil
}

// allows reports whether a member whose log ends at last may take part in elections.
func (g *voteGate) allows(last uint64) bool { return last > 0 && last >= g.index.Load() }

// observe records a leader's commit index, before a log that ends at last receives the leader's entries.
func (g *voteGate) observe(committed, last uint64) error {
	committed = cmp.Or(committed, math.MaxUint64) // a leader that has just started does not know it yet
	if last > 0 && committed >= g.index.Load() {
		return nil
	}
	return g.require(committed)
}

// MayVote reports whether this member has received enough of the log to take part in elections.
func (n *Node) MayVote() bool { return n.votes.allows(n.raft.LastIndex()) }

// intercept responds to a request that the library must not receive, and reports whether it did.
func (n *Node) intercept(request raft.RPC) bool {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.cfg.ID)}
	switch q := request.Command.(type) {
	case *raft.AppendEntriesRequest:
		if isHeartbeat(q) {
			return false
		}
		if err := n.votes.observe(q.LeaderCommitIndex, n.raft.LastIndex()); err != nil {
			request.Respond(nil, err)
			return true
		}
	case *raft.RequestPreVoteRequest:
		if !n.MayVote() {
			request.Respond(&raft.RequestPreVoteResponse{RPCHeader: header}, nil)
			return true
		}
	case *raft.RequestVoteRequest:
		if !n.MayVote() {
			request.Respond(&raft.RequestVoteResponse{RPCHeader: header}, nil)
			return true
		}
	}
	return false
}
