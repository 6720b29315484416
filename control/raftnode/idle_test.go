package raftnode

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// memoryLog is a logStore in memory.
type memoryLog struct{ *raft.InmemStore }

func (memoryLog) IsMonotonic() bool { return true }

// TestHold checks which messages the leader holds back, for how long, and which it drops.
func TestHold(t *testing.T) {
	const recent, soon = 300 * time.Millisecond, 200 * time.Millisecond
	notice := raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 7, PrevLogTerm: 2, LeaderCommitIndex: 7}
	heartbeat := &raft.AppendEntriesRequest{Term: 2}
	grow := func(tr transport) error { return tr.followers.log.StoreLog(&raft.Log{Index: 8}) }
	for name, tt := range map[string]struct {
		change func(*raft.AppendEntriesRequest)
		// before runs before the message is sent, and later runs while the message is held.
		before, later func(transport) error
		held          time.Duration
		drop          bool
	}{
		"nothing new":      {held: maxHold},
		"a new entry":      {later: grow, held: soon, drop: true},
		"an earlier entry": {before: grow, drop: true},
		"a new term":       {change: func(q *raft.AppendEntriesRequest) { q.Term++ }},
		"a new commit index": {change: func(q *raft.AppendEntriesRequest) {
			q.PrevLogEntry, q.LeaderCommitIndex = 8, 8
		}},
		"entries":     {change: func(q *raft.AppendEntriesRequest) { q.Entries = []*raft.Log{{Index: 8}} }},
		"a heartbeat": {change: func(q *raft.AppendEntriesRequest) { *q = *heartbeat }},
		"a follower that may have restarted": {before: func(tr transport) error {
			tr.followers.record("b", heartbeat, false)
			tr.followers.record("b", heartbeat, true)
			return nil
		}},
		"a silent follower": {held: soon + recent, later: func(tr transport) error {
			time.Sleep(recent)
			return grow(tr)
		}},
		"a follower that responds to heartbeats": {held: soon + recent, drop: true, later: func(tr transport) error {
			time.Sleep(recent)
			tr.followers.record("b", heartbeat, true)
			return grow(tr)
		}},
		"stalled heartbeats": {held: soon, later: func(tr transport) error {
			tr.followers.releaseIfSilent(soon / 2)
			return nil
		}},
		"punctual heartbeats": {held: maxHold, later: func(tr transport) error {
			tr.followers.record("b", heartbeat, true)
			tr.followers.releaseIfSilent(soon / 2)
			return nil
		}},
		"lost leadership": {held: soon, later: func(tr transport) error {
			tr.peers.observe(&raft.Observation{Data: raft.Follower})
			return nil
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := &logCache{logStore: memoryLog{raft.NewInmemStore()}}
				tr, q := transport{peers: newPeers(), followers: newFollowers(log, recent)}, notice
				err, done := log.StoreLog(&raft.Log{Index: 7}), make(chan error, 1)
				tr.followers.record("b", &notice, true)
				if tt.change != nil {
					tt.change(&q)
				}
				if tt.before != nil {
					err = errors.Join(err, tt.before(tr))
				}
				if tt.later != nil {
					time.AfterFunc(soon, func() { done <- tt.later(tr) })
				} else {
					done <- nil
				}
				began := time.Now()
				if drop := tr.hold("b", &q); drop != tt.drop || time.Since(began) != tt.held {
					t.Errorf("held for %s, dropped %v; want %s, %v", time.Since(began), drop, tt.held, tt.drop)
				}
				if err := errors.Join(err, <-done); err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}

// TestRestartedFollowerLearnsTheCommitIndex checks that a follower of an idle leader applies its log after a restart.
func TestRestartedFollowerLearnsTheCommitIndex(t *testing.T) {
	g := newGroup(t, Config{}, "a", "b", "c")
	index, n := g.propose(g.leader(), 1), g.follower()
	if err := n.WaitApplied(g.ctx(), index); err != nil {
		t.Fatal(err)
	}
	g.stop(n.cfg.ID)
	if err := g.start(n.cfg.ID).WaitApplied(g.ctx(), index); err != nil {
		t.Fatal(err)
	}
}

// TestLeaderIsProbedAfterADisconnect checks that a follower does not connect to its leader between two heartbeats,
// unless a connection has closed.
func TestLeaderIsProbedAfterADisconnect(t *testing.T) {
	n := &Node{cfg: Config{ElectionTimeout: defaultElection}, streams: &streams{}}
	heard := time.Now()
	if got := n.probeAfter(heard); got <= n.cfg.heartbeatInterval() {
		t.Errorf("a connected leader is probed after %s", got)
	}
	n.streams.disconnected.Store(new(heard.Add(time.Millisecond)))
	if got := n.probeAfter(heard); got != defaultElection/endedFactor {
		t.Errorf("a disconnected leader is probed after %s", got)
	}
}
