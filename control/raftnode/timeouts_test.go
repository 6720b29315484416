package raftnode

import (
	"math/rand/v2"
	"net"
	"regexp"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// silenceOf simulates the checks of a follower whose leader was heard at heard and is then silent. The leader's kernel
// accepts connections if listens is set. silenceOf returns the silence after which a timeout expired, or 0.
func silenceOf(n *Node, heard time.Time, silence time.Duration, listens bool) time.Duration {
	l := &n.leaderMonitor
	for now := heard; now.Sub(heard) < silence; now = n.nextCheck(now, heard) {
		if listens && now.Sub(heard) >= n.probeAfter(heard) {
			l.probe = probeResult{contactAt: heard, listens: true}
		}
		l.addDelay(now, 0)
		l.observe(now, heard)
		if l.silentFor() >= min(l.timeout(), n.cfg.raftTimeout()+l.raftTimeouts(false).follower) {
			return l.silentFor()
		}
	}
	return 0
}

// TestTimeoutsFollowDelays generates overloads in which each silence of the leader is at most four times as long as an
// earlier one. No timeout may expire. The timeouts must be bounded, and must return to their minimum afterwards.
func TestTimeoutsFollowDelays(t *testing.T) {
	const ms = time.Millisecond
	for seed := range uint64(200) {
		r, now := rand.New(rand.NewPCG(seed, 0)), time.Unix(1000, 0)
		n := &Node{cfg: Config{ElectionTimeout: defaultElection}, streams: &streams{}}
		n.leaderMonitor.minTimeout = defaultElection
		survive := func(silence time.Duration) {
			if after := silenceOf(n, now, silence, true); after != 0 {
				t.Fatalf("seed %d: a timeout expired after %s of a silence of %s", seed, after, silence)
			}
			now = now.Add(silence)
		}
		previous := 290 * ms
		survive(previous)
		for range r.IntN(10) {
			for range r.IntN(20) {
				survive(100 * ms)
			}
			previous = min(time.Duration(float64(previous)*(1+3*r.Float64())), 7*time.Second)
			survive(previous)
		}
		limit, listens := 1200*ms, r.IntN(2) == 0
		if listens {
			limit = 8 * time.Second
		}
		if r.IntN(2) == 0 {
			for range 2 * time.Minute / (100 * ms) {
				survive(100 * ms)
			}
			limit = defaultElection
		}
		if after := silenceOf(n, now, time.Minute, listens); after == 0 || after > limit {
			t.Fatalf("seed %d: a dead leader was suspected after %s, want at most %s", seed, after, limit)
		}
		if !listens && n.leaderMonitor.raftTimeouts(false) != (raftTimeouts{}) {
			t.Fatalf("seed %d: the library's timeouts are still extended after the leader's death", seed)
		}
	}
}

// TestLeaseFollowsDelays checks that the library uses the longer lease, and that the leader still steps down.
func TestLeaseFollowsDelays(t *testing.T) {
	g := newGroup(t, Config{}, "a", "b", "c")
	n := g.leader()
	n.stopListening()
	n.watches.Wait()
	n.leaderMonitor.recordDelay(50 * time.Millisecond)
	n.adaptTimeouts()
	if err := n.applySettings(swarm.RaftConfig{}); err != nil { // it must keep the lease
		t.Fatal(err)
	}
	if got := n.raft.ReloadableConfig().HeartbeatTimeout; n.IsLeader() && got != n.cfg.raftTimeout() {
		t.Errorf("the leader would try to reach a restarted manager only every %s", got/2)
	}
	logged := len(g.log.String())
	led := n.IsLeader() && n.timeouts.lease > 0 // false only if the machine has stalled
	for id := range g.nodes {
		if id != n.cfg.ID {
			g.stop(id)
		}
	}
	g.until("the leader steps down", func() bool { return !n.IsLeader() })
	for _, match := range regexp.MustCompile(`failed to contact" .* time=(\S+)`).
		FindAllStringSubmatch(g.log.String()[logged:], -1) {
		if silence, err := time.ParseDuration(match[1]); led && (err != nil || silence < 2*n.cfg.raftTimeout()) {
			t.Errorf("the lease ended after %s", match[1])
		}
	}
}

type deadlineRecorder struct {
	net.Conn
	deadline *time.Time
}

func (r deadlineRecorder) SetDeadline(at time.Time) error {
	*r.deadline = at
	return nil
}

func TestRequestDeadlineFollowsDelays(t *testing.T) {
	var got time.Time
	conn, at := dialedConn{deadlineRecorder{deadline: &got}, &streams{}}, time.Unix(1000, 0)
	conn.of.extension.Store(int64(time.Second))
	for set, want := range map[time.Time]time.Time{at: at.Add(time.Second), {}: {}} {
		if err := conn.SetDeadline(set); err != nil || !got.Equal(want) {
			t.Errorf("the deadline %v became %v (%v), want %v", set, got, err, want)
		}
	}
}
