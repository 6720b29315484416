package raftnode

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"shoal/internal/wait"
)

// Raft itself replaces a leader after a silence that must be long: a manager without CPU time for half a
// second is not dead, and an election adds load to machines that are busy already. To replace a dead leader sooner,
// followers compare its silence with the usual one, ask the other managers, and stand for election when a majority of
// the managers misses the leader.

// looksPerElection is how many times per election timeout a follower checks a leader whose heartbeat is overdue.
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
	// invitedAt is when campaignUntil was set. Any later contact cancels it.
	invitedAt time.Time
	// standsUntil is the time until which the campaign that this member has begun takes precedence.
	standsUntil time.Time
	// wake makes monitorLeader check the leader immediately.
	wake chan struct{}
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
	own := SuspicionRequest{Candidate: n.cfg.ID, LastIndex: n.raft.LastIndex()}
	return l.reply(now, own, n.raft.State() == raft.Follower, q)
}

// reply decides whether this member, which own describes, or the candidate of q stands for election. Together with
// beginCampaign, it ensures that they do not both stand: a split vote is repeated only after Raft's long timeout. The
// caller holds mu.
func (l *leaderMonitor) reply(now time.Time, own SuspicionRequest, follows bool, q SuspicionRequest) SuspicionReply {
	switch {
	case now.Before(l.standsUntil) && own.LastIndex >= q.LastIndex:
		return SuspicionReply{Suspects: true, Campaigns: true}
	case own.LastIndex > q.LastIndex, own.LastIndex == q.LastIndex && follows && own.Candidate < q.Candidate:
		// A candidate cannot stand again before Raft's long timeout. The other one's attempt makes it a follower.
		l.invitedAt, l.campaignUntil = now, now.Add(l.responseTimeout())
		wait.Wake(l.wake)
		return SuspicionReply{Suspects: true, Campaigns: follows}
	}
	l.yieldUntil = now.Add(l.responseTimeout())
	return SuspicionReply{Suspects: true}
}

// beginCampaign reports whether this member may stand for election. It may have yielded while it queried the others.
func (l *leaderMonitor) beginCampaign(now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Before(l.yieldUntil) {
		return false
	}
	l.standsUntil = now.Add(l.responseTimeout())
	return true
}

// monitorLeader watches the leader until ctx ends. It stands for election when the leader has been silent for
// suspiciously long and a majority of the managers misses it. While this member is the leader, it sends heartbeats.
func (n *Node) monitorLeader(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for due := time.Now(); ctx.Err() == nil; {
		changed := n.peers.changed()
		n.leaderMonitor.recordDelay(time.Since(due))
		if n.IsLeader() {
			n.checkLeader(n.lastHeard()) // the time as the leader must not count as a silence
			n.adaptTimeouts()
			n.sendHeartbeats(ctx, changed)
			due = time.Now()
			continue
		}
		n.probeLeader(ctx, n.lastHeard())
		heard, term := n.lastHeard(), n.raft.CurrentTerm()
		leader, overdue := n.checkLeader(heard)
		n.adaptTimeouts()
		if overdue && n.majoritySuspects(ctx, leader) {
			n.campaign(ctx, leader, heard, term)
		}
		due = n.nextCheck(time.Now(), heard)
		timer.Reset(time.Until(due))
		select {
		case <-ctx.Done():
		case <-changed:
		case <-n.leaderMonitor.wake:
		case <-timer.C:
		}
	}
}

// nextCheck returns when to check a leader that was last heard at heard. A punctual leader requires one check per
// heartbeat.
func (n *Node) nextCheck(now, heard time.Time) time.Time {
	if probe := heard.Add(n.probeAfter(heard)); probe.After(now) {
		return probe
	}
	next := now.Add(n.leaderMonitor.pause())
	if overdue := heard.Add(n.leaderMonitor.snapshot().timeout()); overdue.After(now) && overdue.Before(next) {
		return overdue
	}
	return next
}

// snapshot returns a copy of the detector.
func (l *leaderMonitor) snapshot() *failureDetector {
	l.mu.Lock()
	defer l.mu.Unlock()
	return new(l.failureDetector)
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

// probeLeader finds out whether the process of a silent leader has ended, or is only late. A probe without a response
// leaves the result of the previous probe.
func (n *Node) probeLeader(ctx context.Context, heard time.Time) {
	_, addr := n.Leader()
	if addr == "" || time.Since(heard) < n.probeAfter(heard) {
		return
	}
	l := &n.leaderMonitor
	deadline := time.Now().Add(l.pause()/2 + min(l.snapshot().usualDelay, n.cfg.ElectionTimeout))
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	err := n.cfg.Connect(ctx, addr)
	ended := errors.Is(err, syscall.ECONNREFUSED)
	stalled := time.Since(deadline) > n.cfg.ElectionTimeout // this process may have missed the response
	if err == nil || ended || stalled {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.probe = probeResult{contactAt: heard, listens: !ended, ended: ended}
	}
}

// checkLeader records the leader's silence. It returns the leader's id, and whether this member should try to replace
// it.
func (n *Node) checkLeader(heard time.Time) (leader string, overdue bool) {
	leader, _ = n.Leader()
	l, now := &n.leaderMonitor, time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if leader == "" { // an election without a winner has ended its term: this member tries next
		leader, l.checkedAt = l.leader, time.Time{} // a vote counts as contact, but the silence was no delay
	}
	if leader != l.leader || n.raft.State() != raft.Follower {
		l.leader, l.checkedAt, l.contactAt = leader, time.Time{}, heard
		return leader, false
	}
	l.observe(now, heard)
	invited := now.Before(l.campaignUntil) && heard.Before(l.invitedAt)
	return leader, now.After(l.yieldUntil) && (invited || l.silentFor() >= l.timeout())
}

// majoritySuspects reports whether a majority of the managers, this one included, misses the leader and none of them
// comes before this one.
func (n *Node) majoritySuspects(ctx context.Context, leader string) bool {
	ctx, cancel := context.WithTimeout(ctx, n.leaderMonitor.snapshot().responseTimeout())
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

// campaign makes this member stand for election immediately, unless it has heard from a leader or has taken part in an
// election since the check at which it read heard and term. A late campaign would depose the new leader. Raft campaigns
// only on a TimeoutNow request, which a leader sends when it hands over, so this member passes one to its own library.
func (n *Node) campaign(ctx context.Context, leader string, heard time.Time, term uint64) {
	select {
	case n.forwarding <- struct{}{}:
		defer func() { <-n.forwarding }()
	case <-ctx.Done():
		return
	}
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.cfg.ID)}
	// The library ignores a request of term 0. Its response shows that it has finished any vote that was in progress.
	if !n.request(ctx, &raft.AppendEntriesRequest{RPCHeader: header}) {
		return
	}
	unchanged := n.raft.State() == raft.Follower && n.raft.CurrentTerm() == term && n.lastHeard().Equal(heard)
	if unchanged && n.leaderMonitor.beginCampaign(time.Now()) {
		n.cfg.Logger.Info("starting a leader election", "silent", n.cfg.Name(leader))
		n.request(ctx, &raft.TimeoutNowRequest{RPCHeader: header})
	}
}

// request passes a command to this member's library, and reports whether the library processed it before ctx ended.
func (n *Node) request(ctx context.Context, command any) bool {
	response := make(chan raft.RPCResponse, 1)
	select {
	case n.requests <- raft.RPC{Command: command, RespChan: response}:
		return (<-response).Error == nil
	case <-ctx.Done():
		return false
	}
}

const (
	// suspicionFactor is how many times as long as usual a silence must be to be suspicious.
	suspicionFactor = 4
	// maxTimeoutFactor bounds that, in multiples of the minimum, for a leader whose machine does not respond.
	maxTimeoutFactor = 4
	// endedFactor is how many times shorter than the minimum the silence of a leader is whose process has ended.
	endedFactor = 4
)

// failureDetector decides whether the leader has been silent for so long that it must be dead. That depends on how
// punctual the leader and this process have been lately: it takes the minimum on idle machines, and longer where
// processes wait for a CPU.
type failureDetector struct {
	minTimeout time.Duration
	// usualDelay is the longest recent delay: a silence that the leader ended itself, or a time in which this process
	// did not run.
	usualDelay time.Duration
	fadedAt    time.Time
	// checkedAt is when observe was called last, contactAt is when the leader had last been heard by then.
	checkedAt, contactAt time.Time
	probe                probeResult
}

// probeResult is the response of the leader's kernel during the silence that began at contactAt.
type probeResult struct {
	contactAt time.Time
	// listens means that the leader's process exists, and ended means that it does not.
	listens, ended bool
}

// pause returns the time between two checks of a leader whose heartbeat is overdue.
func (s *failureDetector) pause() time.Duration { return s.minTimeout / looksPerElection }

// observe records at the time now that the leader was last heard at heard.
func (s *failureDetector) observe(now, heard time.Time) {
	if silence := s.silentFor(); !s.checkedAt.IsZero() && heard.After(s.contactAt) && silence > s.minTimeout/2 {
		// The leader has ended a silence in which a heartbeat was overdue. Only its newest contact is known, so the
		// silence counts up to the previous check.
		s.addDelay(now, silence-s.pause())
	}
	s.checkedAt, s.contactAt = now, heard
}

// currentProbe returns the zero value if the leader has been heard since the last probe.
func (s *failureDetector) currentProbe() probeResult {
	if !s.probe.contactAt.Equal(s.contactAt) {
		return probeResult{}
	}
	return s.probe
}

// timeout returns the silence after which the leader counts as dead.
func (s *failureDetector) timeout() time.Duration {
	switch probe := s.currentProbe(); {
	case probe.ended:
		return s.minTimeout / endedFactor
	case probe.listens:
		return max(s.responseTimeout(), s.extension())
	}
	return min(s.responseTimeout(), maxTimeoutFactor*s.minTimeout)
}

// responseTimeout returns the time within which a running manager is expected to respond.
func (s *failureDetector) responseTimeout() time.Duration {
	return max(s.minTimeout, suspicionFactor*s.usualDelay)
}

// silentFor returns how long the leader had been silent at the last look.
func (s *failureDetector) silentFor() time.Duration { return s.checkedAt.Sub(s.contactAt) }
