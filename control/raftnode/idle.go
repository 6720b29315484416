package raftnode

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// The library sends every follower the commit index once per CommitTimeout, even if the follower already knows it. A
// longer CommitTimeout would delay writes through a follower, and the catch-up of a follower that has restarted. So the
// transport holds back the messages that contain nothing new, and the leader sends regular heartbeats instead.

const (
	// heartbeatsPerElection is how many heartbeats a leader sends to each follower per election timeout.
	heartbeatsPerElection = 3
	// maxHold is the longest time for which a message that contains nothing new is held back.
	maxHold = 5 * time.Second
)

// heartbeatInterval returns the time between two heartbeats of the leader.
func (c Config) heartbeatInterval() time.Duration { return c.ElectionTimeout / heartbeatsPerElection }

// sendHeartbeats sends heartbeats to all followers until changed is closed or ctx ends. The library's own heartbeats
// are too rare and too irregular for the followers' failure detectors. VerifyLeader makes the library send them
// immediately, and makes the leader step down if a follower has a newer term.
func (n *Node) sendHeartbeats(ctx context.Context, changed <-chan struct{}) {
	var due <-chan time.Time
	if len(n.servers()) > 1 {
		tick := time.NewTicker(n.cfg.heartbeatInterval())
		defer tick.Stop()
		due = tick.C
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-changed:
			return
		case at := <-due:
			n.leaderMonitor.recordDelay(time.Since(at))
			n.adaptTimeouts()
			n.raft.VerifyLeader() // the library reports a loss of leadership by itself
			n.followers.releaseIfSilent(n.cfg.heartbeatInterval() * 3 / 2)
		}
	}
}

// followers records which followers have the whole log and know that it is committed.
type followers struct {
	// log is the leader's log.
	log *logCache
	// recent is the time for which a response shows that a follower is reachable.
	recent time.Duration

	mu       sync.Mutex
	upToDate map[raft.ServerID]acknowledgment
	// release is closed and replaced to send the messages that are held back.
	release chan struct{}
}

// acknowledgment records that a follower has accepted index as the end of the log and as the commit index.
type acknowledgment struct {
	term, index uint64
	// lastResponse is when the follower last responded, also to a heartbeat.
	lastResponse time.Time
}

func newFollowers(log *logCache, recent time.Duration) *followers {
	return &followers{log: log, recent: recent, upToDate: map[raft.ServerID]acknowledgment{},
		release: make(chan struct{})}
}

// releaseIfSilent sends the messages that are held back if a follower has not responded for longer than limit. The
// library does not process VerifyLeader while it waits for the disk. The released messages then serve as heartbeats.
func (f *followers) releaseIfSilent(limit time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, ack := range f.upToDate {
		if time.Since(ack.lastResponse) > limit {
			close(f.release)
			f.release = make(chan struct{})
			return
		}
	}
}

func (f *followers) released() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.release
}

// commitsAll reports whether a message only says that the whole log is committed.
func commitsAll(q *raft.AppendEntriesRequest) bool {
	return len(q.Entries) == 0 && q.LeaderCommitIndex > 0 && q.LeaderCommitIndex == q.PrevLogEntry
}

// record notes the outcome of a message. After any failure the follower may have restarted, which resets its commit
// index.
func (f *followers) record(id raft.ServerID, q *raft.AppendEntriesRequest, accepted bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	ack, known := f.upToDate[id]
	switch {
	case accepted && commitsAll(q):
		f.upToDate[id] = acknowledgment{q.Term, q.LeaderCommitIndex, time.Now()}
	case accepted && known && isHeartbeat(q):
		ack.lastResponse = time.Now()
		f.upToDate[id] = ack
	default:
		delete(f.upToDate, id)
	}
}

// redundant reports whether the follower has recently responded, and has already accepted the same message.
func (f *followers) redundant(id raft.ServerID, q *raft.AppendEntriesRequest) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	ack := f.upToDate[id]
	return commitsAll(q) && ack.term == q.Term && ack.index == q.LeaderCommitIndex &&
		time.Since(ack.lastResponse) < f.recent
}

// hold delays a redundant message until the log grows, the members change, heartbeats stall, or maxHold has passed. It
// reports whether the message must be dropped, because it would delay new entries by a round trip. The library counts a
// dropped message as contact with the follower, so hold drops only messages for followers that have just responded.
func (t transport) hold(id raft.ServerID, q *raft.AppendEntriesRequest) (drop bool) {
	changed, released := t.peers.changed(), t.followers.released()
	if !t.followers.redundant(id, q) {
		return false
	}
	select {
	case <-t.followers.log.grownBeyond(q.PrevLogEntry):
		return t.followers.redundant(id, q)
	case <-changed:
	case <-released:
	case <-t.closing:
	case <-time.After(maxHold):
	}
	return false
}
