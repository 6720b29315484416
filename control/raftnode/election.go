package raftnode

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Raft replaces a leader after a fixed silence. That time must be long: a manager without processor time for half a
// second is not dead, and an election adds load to machines that are busy already. To replace a dead leader sooner,
// followers compare its silence with the usual one, ask the other managers, and stand for election when a majority of
// the managers misses the leader.

// looksPerElection is how many times per election timeout a follower checks when it last heard from the leader.
const looksPerElection = 6

// leaderMonitor records how long the leader has been silent. Until the first contact, the silence counts from
// startedAt, when this member started.
type leaderMonitor struct {
	mu sync.Mutex
	failureDetector
	leader    string
	startedAt time.Time
	// Until yieldUntil, this member leaves the election to another one. Until campaignUntil, it stands for election
	// without waiting for its own suspicion: another member misses the leader as well and found that this one comes
	// first.
	yieldUntil, campaignUntil time.Time
}

// SuspicionRequest asks a manager whether it misses the leader too. Leader and Candidate are ids. LastIndex is the
// index of the newest entry in the log of the candidate, which is about to stand for election.
type SuspicionRequest struct {
	Leader    string `json:"leader,omitempty"`
	Candidate string `json:"candidate"`
	LastIndex uint64 `json:"last"`
}

// SuspicionReply reports whether the manager misses the leader too, and whether it comes before the candidate and
// stands for election itself.
type SuspicionReply struct {
	Suspects  bool `json:"misses,omitempty"`
	Campaigns bool `json:"first,omitempty"`
}

// lastHeard returns when this member last heard from its leader, or when it started if that is later.
func (n *Node) lastHeard() time.Time {
	if at := n.raft.LastContact(); at.After(n.leaderMonitor.startedAt) {
		return at
	}
	return n.leaderMonitor.startedAt
}

// SuspectsLeader answers another manager's question. This member misses a leader after two thirds of the silence after
// which it stands for election itself. If both managers miss the leader, the one with the longer log comes first, since
// the other would not be elected; between equal logs the lower id decides.
func (n *Node) SuspectsLeader(q SuspicionRequest) SuspicionReply {
	leader, _ := n.Leader()
	if n.IsLeader() || leader != "" && leader != q.Leader {
		return SuspicionReply{}
	}
	l, now := &n.leaderMonitor, time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if leader != "" && now.Sub(n.lastHeard()) <= l.timeout()*2/3 {
		return SuspicionReply{}
	}
	last := n.raft.LastIndex()
	follows := n.raft.State() == raft.Follower
	if last > q.LastIndex || last == q.LastIndex && follows && n.cfg.ID < q.Candidate {
		// A candidate cannot stand again before Raft's long timeout. The other one's attempt makes it a follower.
		l.campaignUntil, l.yieldUntil = now.Add(n.cfg.ElectionTimeout), time.Time{}
		return SuspicionReply{Suspects: true, Campaigns: follows}
	}
	l.yieldUntil = now.Add(n.cfg.ElectionTimeout)
	return SuspicionReply{Suspects: true}
}

// monitorLeader watches the leader until ctx ends. It stands for election when the leader has been silent for
// suspiciously long and a majority of the managers misses it. While this member is the leader, it sends heartbeats.
func (n *Node) monitorLeader(ctx context.Context) {
	pause := n.cfg.ElectionTimeout / looksPerElection
	tick := time.NewTicker(pause)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		heard := n.lastHeard()
		n.probeLeader(ctx, heard, pause/2)
		if leader, overdue := n.checkLeader(heard, pause); overdue && n.majoritySuspects(ctx, leader) &&
			n.lastHeard().Equal(heard) {
			n.campaign(leader)
		}
		if changed := n.peers.changed(); n.IsLeader() {
			tick.Stop()
			n.checkLeader(heard, pause) // the time as the leader must not count as a delay of this process
			n.sendHeartbeats(ctx, changed)
			tick.Reset(pause)
		}
	}
}

// probeAfter returns the silence after which a leader that was last heard at heard is probed. The kernel closes the
// connections of a process that ends. While they are open, the leader is probed only when a heartbeat is overdue.
func (n *Node) probeAfter(heard time.Time) time.Duration {
	silence := n.cfg.ElectionTimeout / endedFactor
	if at := n.streams.disconnected.Load(); at != nil && at.After(heard) {
		return silence
	}
	return n.cfg.heartbeatInterval() + silence
}

// probeLeader finds out whether the process of a silent leader has ended.
func (n *Node) probeLeader(ctx context.Context, heard time.Time, maxWait time.Duration) {
	_, addr := n.Leader()
	l, ended := &n.leaderMonitor, false
	if addr != "" && !n.IsLeader() && time.Since(heard) > n.probeAfter(heard) {
		ctx, cancel := context.WithTimeout(ctx, maxWait)
		defer cancel()
		ended = n.cfg.Refuses(ctx, addr)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended = ended
}

// checkLeader records the leader's silence. It returns the leader's id, and whether this member should try to replace
// it.
func (n *Node) checkLeader(heard time.Time, pause time.Duration) (leader string, overdue bool) {
	leader, _ = n.Leader()
	l, now := &n.leaderMonitor, time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if leader == "" { // an election without a winner has ended its term: this member tries next
		leader = l.leader
	}
	if leader != l.leader || n.raft.State() != raft.Follower {
		l.leader, l.checkedAt = leader, time.Time{}
		return leader, false
	}
	l.observe(now, heard, pause)
	return leader, now.After(l.yieldUntil) && (now.Before(l.campaignUntil) || l.silentFor() >= l.timeout())
}

// majoritySuspects reports whether a majority of the managers, this one included, misses the leader and none of them
// comes before this one.
func (n *Node) majoritySuspects(ctx context.Context, leader string) bool {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.ElectionTimeout)
	defer cancel()
	question := SuspicionRequest{Leader: leader, Candidate: n.cfg.ID, LastIndex: n.raft.LastIndex()}
	servers := n.servers()
	answers := make(chan SuspicionReply, len(servers))
	voters, asked, miss := 0, 0, 0 // miss counts this member if it has a vote
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		switch string(s.ID) {
		case leader:
		case n.cfg.ID:
			miss++
		default:
			asked++
			go func() { answers <- n.cfg.AskSuspicion(ctx, string(s.Address), question) }()
		}
	}
	if miss == 0 {
		return false
	}
	for ; asked > 0; asked-- {
		answer := <-answers
		if answer.Campaigns {
			return false
		}
		if answer.Suspects {
			miss++
		}
	}
	return miss >= Quorum(voters)
}

// campaign makes this member stand for election at once. Raft does so only on a TimeoutNow request, which a leader
// sends when it hands over. Raft accepts that request from any peer, so this member sends it to itself.
func (n *Node) campaign(leader string) {
	n.cfg.Logger.Info("starting a leader election", "silent", n.cfg.Name(leader))
	addr := raft.ServerAddress(n.cfg.AdvertiseAddr)
	now := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.cfg.ID),
		Addr: n.transport.EncodePeer(raft.ServerID(n.cfg.ID), addr),
	}}
	send := func() error {
		return n.transport.TimeoutNow(raft.ServerID(n.cfg.ID), addr, now, &raft.TimeoutNowResponse{})
	}
	if err := redial(send); err != nil {
		n.cfg.Logger.Warn("failed to start a leader election", "error", err)
	}
}

const (
	// suspicionFactor is how many times as long as usual a silence must be to be suspicious.
	suspicionFactor = 4
	// maxTimeoutFactor bounds that: a silence of so many times the minimum is always suspicious.
	maxTimeoutFactor = 4
	// endedFactor is how many times shorter than the minimum the silence of a leader is whose process has ended.
	endedFactor = 4
	// usualFades is how long it takes to forget a long silence.
	usualFades = 30 * time.Second
)

// failureDetector decides whether the leader has been silent for so long that it must be dead. That depends on how
// punctual the leader and this process have been lately: it takes the minimum on idle machines, and up to four times as
// long where processes get too little processor time.
type failureDetector struct {
	minTimeout time.Duration
	// usualDelay is the longest recent delay: a silence that the leader ended itself, or a time in which this process
	// did not run.
	usualDelay time.Duration
	// checkedAt is when observe was called last, contactAt is when the leader had last been heard by then.
	checkedAt, contactAt time.Time
	// ended is set while nothing listens at the leader's address: then it is not merely busy.
	ended bool
}

// observe records at the time now that the leader was last heard at heard. pause is the planned time between two calls;
// whatever passed beyond it counts as time in which this process did not run.
func (s *failureDetector) observe(now, heard time.Time, pause time.Duration) {
	if s.checkedAt.IsZero() {
		s.checkedAt, s.contactAt = now, heard
		return
	}
	passed := now.Sub(s.checkedAt)
	s.usualDelay -= time.Duration(float64(s.usualDelay) * min(1, float64(passed)/float64(usualFades)))
	s.usualDelay = max(s.usualDelay, passed-pause)
	if heard.After(s.contactAt) {
		// The leader was heard since the last look. Only its newest contact is known, so the silence before counts up
		// to that look. One pause is subtracted, so that punctual heartbeats do not raise the timeout.
		s.usualDelay = max(s.usualDelay, s.checkedAt.Sub(s.contactAt)-pause)
	}
	s.checkedAt, s.contactAt = now, heard
}

// timeout returns the silence after which the leader counts as dead.
func (s *failureDetector) timeout() time.Duration {
	if s.ended {
		return s.minTimeout / endedFactor
	}
	return min(max(s.minTimeout, suspicionFactor*s.usualDelay), maxTimeoutFactor*s.minTimeout)
}

// silentFor returns how long the leader had been silent at the last look.
func (s *failureDetector) silentFor() time.Duration { return s.checkedAt.Sub(s.contactAt) }
