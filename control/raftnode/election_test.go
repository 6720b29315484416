package raftnode

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// TestSilence simulates a look every 50 ms at a leader that is heard regularly until it falls silent for good.
func TestSilence(t *testing.T) {
	const ms = time.Millisecond
	for _, tt := range []struct {
		name string
		// every is how often the leader is heard, stall how long this process once does not run, a second before the
		// end.
		every, stall time.Duration
		// after and before bound the silence that counts as suspicious.
		after, before time.Duration
	}{
		{"a leader under load", 50 * ms, 0, 300 * ms, 350 * ms},
		{"an idle leader", 100 * ms, 0, 300 * ms, 350 * ms},
		{"an idle leader that is a little late", 150 * ms, 0, 300 * ms, 350 * ms},
		{"a busy one", 250 * ms, 0, 600 * ms, 900 * ms},
		{"a process that stood still", 50 * ms, 500 * ms, 1200 * ms, 1300 * ms},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := failureDetector{minTimeout: 300 * ms}
			began := time.Unix(1000, 0)
			last := began.Add(10 * time.Second)
			heard := began
			for now := began; now.Sub(began) < time.Minute; now = now.Add(50 * ms) {
				if now.Equal(began.Add(9 * time.Second)) {
					now = now.Add(tt.stall)
					s.addDelay(now, tt.stall)
				}
				if now.Sub(heard) >= tt.every && !now.After(last) {
					heard = now
				}
				s.addDelay(now, 0)
				s.observe(now, heard)
				if s.silentFor() < s.timeout() {
					continue
				}
				if at := now.Sub(heard); heard.Before(last.Add(-tt.every)) || at < tt.after || at > tt.before {
					t.Errorf("suspicious after %v, %v before the end; want between %v and %v", at, last.Sub(heard),
						tt.after,
						tt.before)
				}
				return
			}
			t.Error("never suspicious")
		})
	}
}

// TestADeadLeaderIsSucceeded: the followers replace a dead leader sooner than Raft, which allows for a busy one.
func TestADeadLeaderIsSucceeded(t *testing.T) {
	g := newGroup(t, Config{}, "a", "b", "c")
	old := g.leader()
	for _, n := range g.nodes {
		conf := n.raft.ReloadableConfig()
		conf.HeartbeatTimeout, conf.ElectionTimeout = time.Minute, time.Minute
		if err := n.raft.ReloadConfig(conf); err != nil {
			t.Fatal(err)
		}
	}
	g.propose(old, 1)
	stands := `msg="starting a leader election" silent=host-` + old.cfg.ID
	g.stop(old.cfg.ID)
	g.propose(g.leader(), 2)
	if !g.log.has(stands) {
		t.Error("nobody stood for election before Raft did")
	}
}

// TestMostMustMissALeader: a manager that does not hear the leader replaces it only if a majority does not hear it
// either.
func TestMostMustMissALeader(t *testing.T) {
	g := newGroup(t, Config{}, "a", "b", "c")
	n := g.follower()
	leader, _ := n.Leader()
	n.stopListening()
	n.watches.Wait()
	for _, tt := range []struct {
		says SuspicionReply
		want bool
	}{{SuspicionReply{}, false}, {SuspicionReply{Suspects: true}, true},
		{SuspicionReply{Suspects: true, Campaigns: true}, false}} {
		asked := ""
		n.cfg.AskSuspicion = func(_ context.Context, addr string, _ SuspicionRequest) SuspicionReply {
			asked += addr
			return tt.says
		}
		if got := n.majoritySuspects(g.ctx(), leader); got != tt.want || asked == "" || asked == g.addrs[leader] {
			t.Errorf("the other manager says %+v, this one concludes %v (asked %s)", tt.says, got, asked)
		}
	}
}

// TestOneStandsForElection: of two managers that miss the leader exactly one comes first, whichever of them asks.
func TestOneStandsForElection(t *testing.T) {
	g := newGroup(t, Config{}, "a", "b", "c")
	old := g.leader()
	question := SuspicionRequest{Leader: old.cfg.ID, Candidate: "aa", LastIndex: old.raft.LastIndex() + 1}
	if got := old.SuspectsLeader(question); got != (SuspicionReply{}) {
		t.Errorf("the leader misses itself: %+v", got)
	}
	n := g.follower()
	n.stopListening()
	n.watches.Wait()
	n.leaderMonitor.minTimeout = 0 // it misses the leader at once
	last := n.raft.LastIndex()
	for _, tt := range []struct {
		name  string
		q     SuspicionRequest
		first bool
	}{
		{"a longer log", SuspicionRequest{old.cfg.ID, "0", last + 100}, false},
		{"a shorter log", SuspicionRequest{old.cfg.ID, "0", 0}, true},
	} {
		g.until(tt.name, func() bool {
			return n.SuspectsLeader(tt.q) == SuspicionReply{Suspects: true, Campaigns: tt.first}
		})
	}
}

// TestAnEndedLeaderIsNotWaitedFor: where nothing listens, the leader's silence need not be long, however busy it was.
func TestAnEndedLeaderIsNotWaitedFor(t *testing.T) {
	g := newGroup(t, Config{}, "a", "b", "c")
	n := g.follower()
	n.stopListening()
	n.watches.Wait()
	l := &n.leaderMonitor
	for _, err := range []error{syscall.ECONNREFUSED, nil, errors.ErrUnsupported} {
		n.cfg.Connect = func(context.Context, string) error { return err }
		g.until("the leader is probed", func() bool {
			l.usualDelay, l.contactAt = time.Second, time.Now().Add(-time.Minute)
			n.probeLeader(g.ctx(), l.contactAt)
			return l.timeout() < n.cfg.ElectionTimeout == errors.Is(err, syscall.ECONNREFUSED)
		})
	}
	n.cfg.Connect = func(context.Context, string) error { return syscall.ECONNREFUSED }
	l.contactAt = time.Now().Add(time.Minute)
	if n.probeLeader(g.ctx(), l.contactAt); l.timeout() < n.cfg.ElectionTimeout {
		t.Error("a leader that is heard counts as ended")
	}
}

// TestConcurrentSuspicionsYieldOneCandidate lets the followers miss the leader one after another, and interleaves their
// queries and campaigns at random. Only a longer log justifies a further candidate.
func TestConcurrentSuspicionsYieldOneCandidate(t *testing.T) {
	type follower struct {
		leaderMonitor
		own                        SuspicionRequest
		toAsk                      []int
		suspects, preceded, stands bool
	}
	for seed := range uint64(5000) {
		r, now := rand.New(rand.NewPCG(seed, 0)), time.Unix(1000, 0)
		followers := make([]follower, 2+r.IntN(5))
		var turns []int
		for i := range followers {
			f := &followers[i]
			f.minTimeout, f.toAsk = defaultElection, r.Perm(len(followers))
			f.own = SuspicionRequest{Candidate: fmt.Sprint(i), LastIndex: r.Uint64N(2)}
			for range len(followers) + 1 {
				turns = append(turns, i)
			}
		}
		r.Shuffle(len(turns), func(i, j int) { turns[i], turns[j] = turns[j], turns[i] })
		longest := -1 // of the candidates' logs
		for _, i := range turns {
			f := &followers[i]
			f.suspects = true
			if len(f.toAsk) > 0 {
				if other := &followers[f.toAsk[0]]; other != f && other.suspects {
					f.preceded = other.reply(now, other.own, !other.stands, f.own).Campaigns || f.preceded
				}
				f.toAsk = f.toAsk[1:]
			} else if !f.preceded && f.beginCampaign(now) {
				if int(f.own.LastIndex) <= longest {
					t.Fatalf("seed %d: follower %d splits the vote", seed, i)
				}
				f.stands, longest = true, int(f.own.LastIndex)
			}
		}
		if longest < 0 {
			t.Fatalf("seed %d: no follower stands for election", seed)
		}
	}
}

// TestNoCampaignDuringAVote checks that a campaign does not depose the candidate for which this member is voting.
func TestNoCampaignDuringAVote(t *testing.T) {
	g := newGroup(t, Config{}, "a", "b", "c")
	n := g.follower()
	n.stopListening()
	n.watches.Wait()
	if err := n.setTimeouts(raftTimeouts{follower: time.Minute}); err != nil {
		t.Fatal(err)
	}
	candidate := ""
	for id := range g.nodes {
		if id != n.cfg.ID {
			candidate = id
			g.stop(id)
		}
	}
	term, voting, done := n.raft.CurrentTerm(), make(chan struct{}), make(chan struct{})
	n.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if vote, ok := o.Data.(raft.RequestVoteRequest); ok && vote.Term == term+100 {
			close(voting)
			time.Sleep(20 * time.Millisecond) // a slow disk
		}
		return false
	}))
	go func() {
		defer close(done)
		n.request(t.Context(), &raft.RequestVoteRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(candidate)},
			Term:      term + 100, LastLogTerm: term + 99, LeadershipTransfer: true,
		})
	}()
	<-voting
	n.leaderMonitor.yieldUntil = time.Time{}
	n.campaign(g.ctx(), "the old leader", n.lastHeard(), term)
	<-done
	if g.log.has("the old leader") {
		t.Error("the member stood for election after its vote")
	}
}

// TestTheLongerLogDoesNotYield: a manager with the longer log comes first also while it is a candidate that has lost.
func TestTheLongerLogDoesNotYield(t *testing.T) {
	g := newGroup(t, Config{}, "a", "b", "c")
	n := g.follower()
	for _, id := range []string{"a", "b", "c"} {
		if id != n.cfg.ID {
			g.stop(id)
		}
	}
	g.until("it is a candidate", func() bool { return n.raft.State() == raft.Candidate })
	if got := n.SuspectsLeader(SuspicionRequest{Candidate: "0"}); got != (SuspicionReply{Suspects: true}) {
		t.Errorf("it answers %+v", got)
	}
	n.leaderMonitor.mu.Lock()
	defer n.leaderMonitor.mu.Unlock()
	if l := &n.leaderMonitor; !l.yieldUntil.IsZero() || l.campaignUntil.IsZero() {
		t.Errorf("it yields until %v, and stands until %v", l.yieldUntil, l.campaignUntil)
	}
}
